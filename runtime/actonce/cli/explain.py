"""`actonce explain`: a task's story for a person, or its whole history for a program or an expert."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from actonce.cli import show
from actonce.cli.attributes import attribute_texts
from actonce.cli.client import Client, part
from actonce.cli.lines import cell, print_json, print_lines
from actonce.cli.options import cell_option, client_options
from actonce.cli.token_usage import usage_lines
from actonce.core.times import moment


@click.command(epilog="Example: actonce explain reply/message-1")
@click.argument("task")
@click.option("--internals", is_flag=True, help="Show every entry, with claims, epochs and votes, as a pipe gets them.")
@cell_option
@client_options
def explain(task: str, internals: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show the history of a task and why it waits.

    On a terminal, it tells the task's story: its steps, waits, posts, effects and children, and its failures, retries
    and failovers. Long repetitions are counted instead of listed, but the first and last three calls to each sink or
    effect always stay. A compaction of the journal may remove earlier retries and failed attempts from the story.

    It also shows the tokens that all attempts of the task have used, which --json has under `usage`. For every
    provider, the input is the whole prompt, and the cached tokens are the part of it that came from a cache. The output
    includes the model's reasoning.
    """
    client = Client(at, secret_file)
    facts: Any
    if show.on_terminal() and not internals and not as_json:
        facts = client.get(f"/explain/{part(task)}", {"plain": "1"})
    else:
        facts = client.explain(task)
    if as_json:
        print_json(facts)
    elif "plain_story" in facts:
        print_lines(_story_page(facts))
    else:
        print_lines(_internals_page(facts))


def _story_page(facts: dict[str, Any]) -> Iterator[str]:
    result = facts["result"]
    error_lines = result.splitlines() if facts["state"] == "failed" and isinstance(result, str) else []
    if len(error_lines) > 1:  # as that of `StepsChanged`, which goes on with two side effects and the commands
        yield from _summary(facts | {"result": error_lines[0]})
        yield from (f"         {line}" for line in error_lines[1:])
    else:
        yield from _summary(facts)
    yield from _wait_reasons(facts)
    yield from _attributes(facts)
    yield from usage_lines(facts)
    yield ""
    name_width = max((len(line["replica"] or "") for line in facts["plain_story"]), default=0)
    for line in facts["plain_story"]:
        time = moment(line["at_unix_s"])
        if line["replica"] is None:
            time = " " * len(time)
        yield f"{time}  {line['replica'] or '':{name_width}}  {line['text']}"
    yield from _traceback(facts)
    yield ""
    yield "Add --internals to see every entry, with claims, epochs and votes."


def _internals_page(facts: dict[str, Any]) -> Iterator[str]:
    """Scripts read this page, so its words must stay."""
    yield from _summary(facts)
    if facts["rank"]:  # a follower knows no rank
        ranking = " > ".join(facts["rank"])
        yield f"rank     {ranking} (the first live replica with a handler owns it; now {facts['owner_now']})"
    yield from _wait_reasons(facts)
    yield from (f"view     {view}" for view in facts["views"])
    yield from facts["guard"]
    yield from _attributes(facts)
    yield ""
    yield from facts["story"]
    if facts["notes"]:
        yield ""
        yield from (f"{note} (noted here)" for note in facts["notes"])
    yield from _traceback(facts)


def _summary(facts: dict[str, Any]) -> Iterator[str]:
    yield f"{facts['task']} is {facts['state']}"
    yield f"payload  {cell(facts['payload'])}"
    yield f"result   {cell(facts['result'])}"


def _wait_reasons(facts: dict[str, Any]) -> Iterator[str]:
    if facts["held"]:
        yield f"held     it {facts['held']}"
    if facts["waits"]:
        yield f"waits    {facts['waits']}"
    for effect in facts["takes_result"]:
        command = f"actonce doubts resolve {shlex.quote(effect)} --posted --result JSON"
        yield f"advice   if it has failed for lack of the right result, run `{command}`, and retry it"


def _attributes(facts: dict[str, Any]) -> Iterator[str]:
    for text in attribute_texts(facts["attributes"]):
        yield f"has      {text}"


def _traceback(facts: dict[str, Any]) -> Iterator[str]:
    if facts["traceback"]:
        yield ""
        yield from facts["traceback"].splitlines()

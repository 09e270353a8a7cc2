"""`actonce pause`, `resume`, `drain` and `stop`: control commands for the agent, one task kind, or one replica."""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from pathlib import Path
from typing import Any

import click

from actonce.cli.client import Client, Refused
from actonce.cli.durations import DurationRange
from actonce.cli.failure import Failure
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines
from actonce.cli.target import one_address
from actonce.core.control_commands import Mode
from actonce.core.http_protocol import CONFIRM_S, CONFIRM_S_MAX
from actonce_crdt import AGENT, kind_target

WORDS = {
    "run": "is resumed",
    "drain": "is draining",
    "pause": "is paused",
    "stop": "is stopping",
    "halt": "has stopped",
}


def control_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that all control commands share."""
    options = (
        click.option("--kind", metavar="KIND", help="Apply only to tasks of this kind."),
        click.option("--replica", metavar="NAME", help="Apply only to this replica; the others take over its work."),
        click.option("--reason", default="", metavar="TEXT", help="A note that status and explain show."),
        client_options,
    )
    return reduce(lambda made, option: option(made), reversed(options), command)


@click.command(epilog='Example: actonce pause --kind reply --reason "wrong prompt"')
@control_options
def pause(kind: str | None, replica: str | None, reason: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Start no new tasks; let running ones finish.

    New tasks are accepted and wait, as do retries. Schedule occurrences count as missed. The command reaches every
    replica, including those that return later. `actonce resume` ends it.
    """
    _issue("pause", kind=kind, replica=replica, reason=reason, at=at, secret_file=secret_file, as_json=as_json)


@click.command(epilog="Example: actonce resume --kind reply")
@control_options
def resume(
    kind: str | None, replica: str | None, reason: str, at: str, secret_file: Path | None, as_json: bool
) -> None:
    """End a pause, drain or stop.

    Give the same target as before. Waiting tasks start, and interrupted tasks continue from their saved results.

    Only the commands that the contacted replica knows of are ended. One issued on the other side of a partition
    stays in force and is shown: resume again once the partition has healed.
    """
    _issue("run", kind=kind, replica=replica, reason=reason, at=at, secret_file=secret_file, as_json=as_json)


@click.command(epilog="Example: actonce drain --replica b")
@control_options
def drain(kind: str | None, replica: str | None, reason: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Accept no new tasks; finish the existing ones.

    For the agent or a kind, new tasks are refused, schedules start no occurrence, and all accepted tasks run. A
    drained replica starts nothing and finishes what it is running; the others take its tasks. "open" in the output
    counts the remaining tasks, which `actonce tasks` lists. It leaves out those in a long sleep or wait.

    Draining a kind does not hold back a source of another name that feeds it. For that, drain the agent, or pass
    `--kind poll:NAME`.

    A paused or stopped target cannot be drained, because that would run the tasks being held back. Run `actonce
    resume` first. The contacted replica checks that, so without --replica, --at takes one address. The Python and HTTP
    APIs make no such check.
    """
    if replica is None:
        _refuse_held(kind, Client(one_address(at, "drain without --replica"), secret_file))
    _issue("drain", kind=kind, replica=replica, reason=reason, at=at, secret_file=secret_file, as_json=as_json)


@click.command(epilog='Example: actonce stop --now --reason "posts nonsense"')
@click.option(
    "--now",
    is_flag=True,
    help="Emergency stop: cancel immediately, block all effects, and wait for every replica to confirm.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DurationRange(0, CONFIRM_S_MAX),
    default=CONFIRM_S,
    show_default=True,
    metavar="DURATION",
    help="How long --now waits for the confirmations.",
)
@control_options
def stop(
    now: bool,
    timeout_s: float,
    kind: str | None,
    replica: str | None,
    reason: str,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Start no new tasks and cancel running ones.

    Running tasks are cancelled after 30 s, or immediately with --now. No task is lost: all continue where they were
    after `actonce resume`.

    With --now, each replica closes the gate through which effects leave, and confirms. Exit status 0 means that
    every live replica has confirmed: no effect leaves any of them until a resume. Exit status 1 names those that did
    not confirm in time. The command stays in force, and they obey it once they read it. A partitioned replica keeps
    acting until then, and is named.
    """
    _issue(
        "halt" if now else "stop",
        kind=kind,
        replica=replica,
        reason=reason,
        at=at,
        secret_file=secret_file,
        as_json=as_json,
        timeout_s=timeout_s,
    )


def _refuse_held(kind: str | None, client: Client) -> None:
    """Refuse to drain a paused or stopped target. The user may not know that its tasks are being held back, for
    example for a wrong prompt, and a drain would run them all.
    """
    target = AGENT if kind is None else kind_target(kind)
    for order in client.get("/control"):
        if order["target"] == target and order["mode"] in ("pause", "stop"):
            raise Failure(
                f"{order['sentence']}: a drain would run the held tasks. If you mean that, run `actonce resume` first."
            )


def _issue(
    mode: Mode,
    *,
    kind: str | None,
    replica: str | None,
    reason: str,
    at: str,
    secret_file: Path | None,
    as_json: bool,
    timeout_s: float = CONFIRM_S,
) -> None:
    if kind is not None and replica is not None:
        raise click.UsageError("give --kind or --replica, not both")
    client = Client(at, secret_file)
    try:
        client.control(mode, kind=kind, replica=replica, reason=reason, timeout_s=timeout_s)
    except Refused as refused:
        refused.answer.pop("switch", None)  # internal to the Python API
        if as_json and "missing" in refused.answer:
            print_json(refused.answer)
        raise
    answer = {key: value for key, value in client.answer.items() if key != "switch"}
    if as_json:
        print_json(answer)
        return
    sort, _, name = str(answer["target"]).partition(":")
    lines = [f"{f'{sort} {name}' if name else 'the agent'} {WORDS[mode]}"]
    if mode == "halt":
        lines[0] += f": confirmed by {', '.join(answer['confirmed']) or 'nobody: no replica is affected'}"
    if mode == "drain":
        lines[0] += f": {answer['open']} open"
    lines += [
        f"not reached: {one} is partitioned or dead. If it is up, it acts until it reconnects."
        for one in answer["beyond"]
    ]
    lines += [f"also: {sentence}" for sentence in answer["also"]]
    print_lines(lines)

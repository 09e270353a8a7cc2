"""`actonce demo`: a mesh under faults on this machine, in less than a minute."""

from __future__ import annotations

import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import anyio
import click
from click.core import ParameterSource
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn
from rich.text import Text

from actonce.cli import show
from actonce.cli.console import make_console
from actonce.cli.failure import Failure
from actonce.core.errors import ConfigError
from actonce.lab.demo.chat.driver import run_chat_demo
from actonce.lab.demo.chat.models import RemoteModel, ScriptedModel
from actonce.lab.demo.chat.script import as_chats, scripted_chats
from actonce.lab.demo.driver import Narrator, fresh_seed, run_demo
from actonce.lab.demo.messages import bundled, load
from actonce.lab.demo.report import Report
from actonce.lab.demo.ui.driver import run_ui_demo

REPLICAS_MAX = 16
CHATS = 12
CHATS_WITH_MODEL = 3
"""Fewer, since a real model costs time or money."""
CHATS_MAX = 1_000
RATE = "20/s"
CHAT_S = 12.0
"""By default the scripted chats are spread over this time, which covers the faults."""
UI_PORT = 7400


@click.command(epilog="Example: actonce demo --chat --model-url http://127.0.0.1:11434/v1 --model llama3.2")
@click.option(
    "--chat", is_flag=True, help="Run conversations with tool calls and approvals, in place of single messages."
)
@click.option("--ui", is_flag=True, help="Keep running, and serve the dashboard with buttons that inject faults.")
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    metavar="N",
    help=f"With --ui: the dashboard's port on 127.0.0.1; 0 takes a free one.  [default: {UI_PORT}]",
)
@click.option(
    "--chats",
    type=click.IntRange(1, CHATS_MAX),
    metavar="N",
    help=f"With --chat: conversations, of 8 turns each.  [default: {CHATS}; {CHATS_WITH_MODEL} with --model-url]",
)
@click.option(
    "--model-url",
    metavar="URL",
    help="With --chat: an OpenAI-compatible API, in place of the scripted model. Its key is read from $MODEL_KEY.",
)
@click.option(
    "--model", "model_name", envvar="MODEL", show_envvar=True, metavar="NAME", help="The model at --model-url."
)
@click.option(
    "--messages",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE.jsonl",
    help='Messages to send: one JSON object a line, with the strings "id" and "text".  [default: 150 bundled ones]',
)
@click.option("--rate", metavar="N/s", help=f"Messages a second.  [default: {RATE}; scripted chats take {CHAT_S:g} s]")
@click.option(
    "--replicas",
    type=click.IntRange(2, REPLICAS_MAX),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of replicas.",
)
@click.option("--seed", type=int, metavar="N", help="Seed that decides which replica is killed, and when.")
@click.option(
    "--keep", is_flag=True, help="Keep journals and logs, and print their folder. A failed run always keeps them."
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print the result as one line of JSON on stdout; progress goes to stderr."
)
def demo(
    chat: bool,
    ui: bool,
    port: int | None,
    chats: int | None,
    model_url: str | None,
    model_name: str | None,
    file: Path | None,
    rate: str | None,
    replicas: int,
    seed: int | None,
    keep: bool,
    as_json: bool,
) -> None:
    """Run a local mesh under faults and count the results.

    The replicas are real processes, and each message is delivered to all of them. While they answer, one is killed and
    restarted, one is frozen for 3 s, and one is cut off from the others for 0.7 s. The answers go to a feed that keeps
    duplicates. Exit status 1 if an answer is missing or arrived twice. On a terminal, the report explains its counts.

    With --chat, the agent is a support bot that keeps a history, calls tools, and waits for an approval before a
    refund. Each message is delivered twice. The run also fails if a turn is out of order, a finished step runs again,
    or a refund is wrong. In a file of --messages, "chat" or "channel" names the conversation. The model is a script, so
    the demo needs no key or network.

    With --ui, a shop's agent runs until Ctrl-C, and you inject the faults yourself, in the browser. Kill a replica, and
    watch another continue its `research` task. Partition one, and click its name to see its view: it waits for a
    majority, while the others go on. On the Chat page, ask where your order is, or ask to cancel it, which needs your
    approval.

    All these agents have the default options. With --replicas 2, only the first replica votes, so tasks wait while it
    is down.
    """
    if ui:
        if chat or any(option is not None for option in (chats, model_url, file, rate)):
            raise click.UsageError(
                "--ui has its own agent and traffic: leave out --chat, --chats, --model-url, --messages and --rate."
            )
        _serve_ui(replicas=replicas, port=UI_PORT if port is None else port, seed=seed, keep=keep, as_json=as_json)
        return
    if port is not None:
        raise click.UsageError("--port needs --ui.")
    if not chat and (chats is not None or model_url is not None):
        raise click.UsageError("--chats and --model-url need --chat.")
    if (
        model_url is None
        and click.get_current_context().get_parameter_source("model_name") is ParameterSource.COMMANDLINE
    ):
        raise click.UsageError("--model needs --model-url.")
    per_s = read_rate(RATE if rate is None else rate)
    seed = fresh_seed() if seed is None else seed
    messages = (
        bundled(seed) if file is None else load(file, lambda sentence: click.echo(f"actonce: {sentence}", err=True))
    )
    model = None
    if chat:
        chats = chats or (CHATS if model_url is None else CHATS_WITH_MODEL)
        messages = scripted_chats(chats, seed) if file is None else as_chats(messages, chats)
        if rate is None and file is None:
            per_s = min(per_s, len(messages) / CHAT_S)
        key = os.environ.get("MODEL_KEY")
        model = ScriptedModel(seed) if model_url is None else RemoteModel(model_url, name=model_name, key=key)
    folder = Path(tempfile.mkdtemp(prefix="actonce-demo-"))
    report: Report | None = None

    async def main() -> Report:
        with make_narrator(as_json) as narrator:
            run = run_demo if model is None else partial(run_chat_demo, model=model)
            return await run(folder, messages, rate=per_s, replicas=replicas, seed=seed, narrator=narrator)

    try:
        report = anyio.run(main)
    finally:
        if any(folder.iterdir()) and (keep or report is None or not report.ok):
            click.echo(f"journals and logs are in {folder}", err=True)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    show.print_facts(report.as_json(), report.rows(), as_json)
    if show.on_terminal() and not as_json:
        click.echo("\nWhat the counts mean:")
        show.print_rendered(show.table(("", ""), report.meanings()))
    if not report.ok:
        raise Failure(f"{report.fault}: seed {seed}, see {folder}")


def _serve_ui(*, replicas: int, port: int, seed: int | None, keep: bool, as_json: bool) -> None:
    def ready(address: str) -> None:
        sentence = f"Open {address} and kill, pause or partition a replica. Ctrl-C ends the demo."
        click.echo(json.dumps({"dashboard": address}) if as_json else sentence)

    seed = fresh_seed() if seed is None else seed
    folder = Path(tempfile.mkdtemp(prefix="actonce-demo-"))
    has_ended_well = False
    click.echo(f"Starting {replicas} replicas...", err=as_json)
    try:
        anyio.run(partial(run_ui_demo, folder, replicas=replicas, port=port, seed=seed, ready=ready))
        has_ended_well = True
    finally:
        if any(folder.iterdir()) and (keep or not has_ended_well):
            click.echo(f"journals and logs are in {folder}", err=True)
        else:
            shutil.rmtree(folder, ignore_errors=True)


def read_rate(text: str) -> float:
    """Parse --rate into messages a second. Raises ConfigError."""
    try:
        rate = float(text.strip().removesuffix("/s"))
    except ValueError:
        rate = 0.0
    if not 0 < rate <= 100_000:
        raise ConfigError(f"--rate {text}: write messages a second, as 20/s or 300")
    return rate


@contextmanager
def make_narrator(as_json: bool, counted: str = "messages taken in") -> Iterator[Narrator]:
    """Sentences above a progress bar on a terminal, plain lines elsewhere; on stderr when stdout is for JSON.

    `counted` is what the bar counts.
    """
    console = make_console(stderr=as_json)
    if not console.is_terminal:
        yield _Lines(as_json)
        return
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        yield _Bar(progress, counted)


class _Lines:
    def __init__(self, err: bool) -> None:
        self._err = err

    def say(self, sentence: str) -> None:
        click.echo(sentence, err=self._err)

    def progress(self, done: int, of: int) -> None:
        pass


class _Bar:
    def __init__(self, progress: Progress, counted: str) -> None:
        self._progress = progress
        self._task = progress.add_task(counted, total=None)

    def say(self, sentence: str) -> None:
        self._progress.console.print(Text(sentence))

    def progress(self, done: int, of: int) -> None:
        self._progress.update(self._task, completed=done, total=of)

"""`actonce stream`: print the events of a task as it emits them."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import click

from actonce.cli.client import Client, part
from actonce.cli.failure import Failure
from actonce.cli.options import cell_option, client_options
from actonce.client.streaming import StreamEnd, StreamReader
from actonce.core.controls import escape_controls
from actonce.core.streams import StreamReset
from actonce.core.values.typed import json_default


@click.command(epilog="Example: actonce stream reply/message-1 --text")
@click.argument("task")
@click.option("--text", "as_text", is_flag=True, help="Join events that are text, such as tokens, without line breaks.")
@click.option("--allow-gaps", is_flag=True, help="Skip events that are no longer kept, in place of failing.")
@cell_option
@client_options
def stream(task: str, as_text: bool, allow_gaps: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print the events that TASK emits, until it ends.

    Each event is one line of JSON. If the stream starts again, as after a failover, stderr says so. With --json each
    line is {"event": "message", "reset" or "end", "data": ...}, so a program sees resets in their place.

    Exit status 1: the task failed, or some of its events are no longer kept.
    """
    if as_text and as_json:
        raise click.UsageError("--text does not go with --json")
    client = Client(at, secret_file)
    reader = StreamReader(
        client.router, f"/stream/{part(task)}", allow_gaps=allow_gaps, task_exists=False, query=client.in_cell
    )
    if not client.run(_print_all(reader, _Printer(as_text=as_text, as_json=as_json))):
        raise Failure(f"task {task} failed: see `actonce explain {shlex.quote(task)}`")


class _Printer:
    def __init__(self, *, as_text: bool, as_json: bool) -> None:
        self._as_text = as_text
        self._as_json = as_json
        self._is_mid_line = False

    def show(self, event: Any) -> None:
        match event:
            case StreamReset(attempt) if self._as_json:
                self._line({"event": "reset", "data": {"attempt": attempt}})
            case StreamReset(attempt):
                self.end_line()
                click.echo(f"actonce: the stream starts again, in attempt {attempt}: discard what is above", err=True)
            case StreamEnd(ok):
                if self._as_json:
                    self._line({"event": "end", "data": {"ok": ok}})
            case str() if self._as_text:
                if text := escape_controls(event):
                    click.echo(text, nl=False)
                    self._is_mid_line = not text.endswith("\n")
            case _:
                self._line({"event": "message", "data": event} if self._as_json else event)

    def end_line(self) -> None:
        if self._is_mid_line:
            click.echo()
            self._is_mid_line = False

    def _line(self, value: object) -> None:
        self.end_line()
        click.echo(escape_controls(json.dumps(value, ensure_ascii=False, default=json_default)))


async def _print_all(reader: StreamReader, printer: _Printer) -> bool:
    """Whether the task succeeded."""
    try:
        while True:
            event = await reader.next()
            printer.show(event)
            if isinstance(event, StreamEnd):
                return event.ok
    finally:
        printer.end_line()
        await reader.close()

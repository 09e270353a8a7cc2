"""`actonce signal`: send a value to a task that waits for it."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import Client
from actonce.cli.options import cell_option, client_options, parse_json
from actonce.cli.show import print_json


@click.command(epilog="Example: actonce signal refund/order-7 approval true")
@click.argument("task")
@click.argument("name")
@click.argument("value", default="null")
@click.option("--key", metavar="KEY", help="Signals with the same NAME and KEY are one, however often they are sent.")
@cell_option
@client_options
def signal(task: str, name: str, value: str, key: str | None, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Send a signal to a task.

    `ctx.wait_for(NAME)` in the task's handler returns VALUE, which is JSON and defaults to null. A signal that comes
    early is kept until the handler waits for it. `actonce tasks --waiting-for signal` lists the tasks that wait.

    Without --key, a signal that equals the previous one is a repeat, unless the task is waiting for NAME again.
    """
    parsed = parse_json(value, "VALUE")
    is_new = Client(at, secret_file).signal(task, name, parsed, key=key)
    if as_json:
        print_json({"task": task, "name": name, "new": is_new})
    elif is_new:
        click.echo(f"sent {name!r} to {task}")
    else:
        click.echo(f"{task} has this signal already; to send another, give a new --key")

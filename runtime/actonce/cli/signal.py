"""`actonce signal`: send a value to a task that waits for it."""

from __future__ import annotations

import json
from pathlib import Path

import click

from actonce.cli.client import Client
from actonce.cli.options import cell_option, client_options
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
    try:
        parsed = json.loads(value)
    except (ValueError, RecursionError) as error:
        raise click.BadParameter(f"not JSON ({error}). Quote text, as in '\"yes\"'.", param_hint="VALUE") from None
    body = {"task": task, "name": name, "value": parsed, "key": key}
    client = Client(at, secret_file)
    if key is None and len(client.addresses) > 1:  # a second replica must recognise it
        body["request_id"] = client.router.network.new_key()
    answer = client.post("/signal", body, repeatable=True)
    if as_json:
        print_json(answer)
    elif answer["new"]:
        click.echo(f"sent {name!r} to {answer['task']}")
    else:
        click.echo(f"{answer['task']} has this signal already; to send another, give a new --key")

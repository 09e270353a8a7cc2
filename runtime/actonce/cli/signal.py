"""`actonce signal`: send a value to a task that waits for it."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import BrokenOff, Client, Refused
from actonce.cli.failure import Failure
from actonce.cli.options import cell_option, client_options, parse_json
from actonce.cli.show import print_json
from actonce.core.errors import ActonceError
from actonce.core.signal_names import GENERATED


@click.command(epilog="Example: actonce signal refund/order-7 approval true")
@click.argument("task")
@click.argument("name")
@click.argument("value", default="null")
@click.option("--key", metavar="KEY", help="Signals with the same NAME and KEY are one, however often they are sent.")
@click.option("--question", metavar="ID", help="Answer only the wait with this id, which `actonce tasks` shows.")
@cell_option
@client_options
def signal(
    task: str,
    name: str,
    value: str,
    key: str | None,
    question: str | None,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Send a signal to a task.

    `ctx.wait_for(NAME)` in the task's handler returns VALUE, which is JSON and defaults to null. A signal that comes
    early is kept until the handler waits for it, and a dead letter keeps one for its retry, unless it answers a
    question. `actonce tasks --waiting-for signal` lists the tasks that wait. If the task is waiting for another name,
    a notice on stderr says so.

    Without --key, each command sends a new signal. If it is unknown whether that has arrived, the error names the
    --key with which to repeat it.

    An approval takes true or false. Unless it is the task's first question of that name, it also needs --question.
    """
    parsed = parse_json(value, "VALUE")
    client = Client(at, secret_file)
    awaited = awaited_names(client, task, "signal")  # first, because this signal may move the task to its next wait
    is_new = _send(client, task, name, parsed, key=key, question=question)
    if as_json:
        print_json({"task": task, "name": name, "new": is_new})
    elif is_new:
        click.echo(f"sent {name!r} to {task}")
    elif question is not None:
        click.echo(f"{task} has this answer already")
    else:
        click.echo(f"{task} has this signal already; to send another, give a new --key")
    if awaited and name not in awaited:
        names = " and ".join(map(repr, awaited))
        click.echo(
            f"notice: {task} is waiting for {names}, not for {name!r}. "
            f"This signal is kept, and counts only if the handler waits for {name!r} later.",
            err=True,
        )


def _send(client: Client, task: str, name: str, value: object, *, key: str | None, question: str | None) -> bool:
    """Return whether the signal is new."""
    if key is not None or question is not None:
        return client.signal(task, name, value, key=key, question=question)
    key = GENERATED + client.router.network.new_key()
    try:
        client.signal(task, name, value, key=key)
    except (BrokenOff, Refused) as error:
        if isinstance(error, BrokenOff) or error.in_doubt:
            raise Failure(f"{error}. The signal may have arrived: repeat it with --key {key}") from None
        raise
    return True


def awaited_names(client: Client, task: str, wait_type: str) -> list[str]:
    """The names of the signals or calls that the task waits for now, if we can learn them."""
    try:
        facts = client.explain(task)
    except ActonceError:  # a token may be allowed to send signals but not to read, and other errors recur in the send
        return []
    waits = facts["waiting_for"] if facts else ()
    return list(dict.fromkeys(wait["name"] for wait in waits if wait["type"] == wait_type))

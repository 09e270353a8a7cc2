"""`actonce call`: send a value to a task, and print its answer."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from actonce.cli.all_cells import explaining_refusals
from actonce.cli.attributes import visible_json
from actonce.cli.client import BrokenOff, Client, NoAnswer, Refused
from actonce.cli.durations import DurationRange
from actonce.cli.failure import Failure
from actonce.cli.lines import cell, print_json
from actonce.cli.options import cell_option, client_options, parse_json
from actonce.cli.signal import awaited_names
from actonce.core.errors import CallRefused, WrongState
from actonce.core.signal_names import AWAITS_CALL


class StillOpen(Failure):
    """The call may yet be served. Repeating it with another key would make a second call."""

    exit_code = 3


class RefusedByHandler(Failure):
    """The handler has refused the call."""

    exit_code = 5


class NeverAnswered(Failure):
    """The task has ended without an answer, or takes no more calls."""

    exit_code = 6


@click.command(epilog="Example: actonce call cart/ada add 3 --timeout 30s")
@click.argument("task")
@click.argument("name")
@click.argument("value", default="null")
@click.option("--key", metavar="KEY", help="Calls with the same NAME and KEY are one, and get the same answer.")
@click.option(
    "--timeout",
    "timeout_s",
    type=DurationRange(min=0),
    metavar="DURATION",
    help="Wait at most this long. By default, wait for as long as the task is open.",
)
@cell_option
@client_options
def call(
    task: str,
    name: str,
    value: str,
    key: str | None,
    timeout_s: float | None,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Call a task, and print its answer.

    `ctx.next_call(NAME)` in the task's handler receives VALUE, which is JSON and defaults to null. The answer is
    printed as JSON too. A call that comes early is kept until the handler waits for it. Without --key, each call is a
    new one.

    Exit status 3: no answer has come, and the handler may still serve the call. The message names the --key with which
    to repeat it.

    Exit status 5: the handler has refused the call.

    Exit status 6: the task has ended without an answer, or has reached its limit of signals and calls.
    """
    parsed = parse_json(value, "VALUE")
    client = Client(at, secret_file)
    _warn_of_other_names(client, task, name)
    if key is None:
        key = client.router.network.new_key()
    facts = {"task": task, "name": name, "key": key}
    try:
        result = _await_answer(client, task, name, parsed, key=key, timeout_s=timeout_s)
    except StillOpen:
        if as_json:
            print_json({**facts, "answered": False, "result": None})
        raise
    if as_json:
        print_json({**facts, "answered": True, "result": result})
    else:
        click.echo(visible_json(result))


def _warn_of_other_names(client: Client, task: str, name: str) -> None:
    """A misspelt name would otherwise wait in silence until the task ends."""
    awaited = awaited_names(client, task, AWAITS_CALL)
    if awaited and name not in awaited:
        names = " and ".join(map(repr, awaited))
        click.echo(f"notice: {task} is waiting for call {names}, not for {name!r}", err=True)


def _await_answer(client: Client, task: str, name: str, value: object, *, key: str, timeout_s: float | None) -> object:
    """Return the answer, or raise the `Failure` that tells a script what has become of the call."""
    advice = f"The handler may still serve the call: repeat it with --key {shlex.quote(key)}"
    client.answer = None  # it is set once a replica has stored the call
    with explaining_refusals():
        try:
            return client.handle(task).call(name, value, key=key, timeout_s=timeout_s)
        except TimeoutError:
            raise StillOpen(f"{task} has not answered within {timeout_s:g} s. {advice}") from None
        except KeyboardInterrupt:
            click.echo(f"actonce: interrupted. {advice}", err=True)
            raise
        except NoAnswer as error:
            if isinstance(error, BrokenOff) or client.answer is not None:
                raise StillOpen(f"{error}. {advice}") from None
            raise
        except Refused as refused:
            if isinstance(refused.error, CallRefused):
                raise RefusedByHandler(f"{task} refused the call: {cell(str(refused.error))}") from None
            if isinstance(refused.error, WrongState):
                raise NeverAnswered(cell(str(refused))) from None
            if refused.in_doubt or client.answer is not None:
                raise StillOpen(f"{refused}. {advice}") from None
            raise

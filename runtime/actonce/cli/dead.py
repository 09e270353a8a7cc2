"""`actonce cancel`, and `actonce dead`: tasks that failed, were set aside or called off, and what to do with them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from actonce.cli.client import Client, Refused, part
from actonce.cli.failure import Failure
from actonce.cli.options import asking
from actonce.cli.show import limit_option, print_json, print_rows
from actonce.server.http.api import ROWS_MAX

NAMED_ONLY = ("cancelled", "late")
"""Nobody wants these any more, or they may have been done and forgotten: `retry --all` leaves them out."""

all_option = click.option("--all", "everything", is_flag=True, help="The newest 10,000 of `actonce dead list`.")
tasks_argument = click.argument("tasks", nargs=-1, metavar="[TASK]...")


@click.command(epilog="Example: actonce cancel reply/message-1")
@click.argument("task")
@asking
def cancel(task: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Call a task off: no further attempt, and none of its effects leaves once its replica has read this."""
    answer = Client(at, secret_file).post(f"/cancel/{part(task)}", {})
    if as_json:
        print_json(answer)
    else:
        click.echo(f"{answer['task']} is {answer['state']}")


@click.group(epilog="Example: actonce dead list")
def dead() -> None:
    """Tasks that failed, were set aside or called off: list them, try them again, forget them.

    The same list on every replica; an order given at one reaches all.
    """


@dead.command("list", epilog="Example: actonce dead list --json")
@limit_option
@asking
def list_dead(limit: int, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List dead tasks, newest first: why they ended, and which of their effects were not posted."""
    rows = Client(at, secret_file).get("/dead", {"limit": str(limit)})
    print_rows(rows, ("task", "state", "ended", "retries", "deaths", "error", "not_posted"), as_json)


@dead.command(epilog="Example: actonce dead retry reply/message-1")
@tasks_argument
@all_option
@asking
def retry(tasks: tuple[str, ...], everything: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Give each TASK all its attempts again. What it posted is not posted again.

    --all leaves out what was cancelled, and what came late and may have been done: name those.
    """
    _order("retry", tasks, everything, Client(at, secret_file), as_json)


@dead.command(epilog="Example: actonce dead drop reply/message-1")
@tasks_argument
@all_option
@asking
def drop(tasks: tuple[str, ...], everything: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Take each TASK off the list. It stays what it is: failed; `actonce dead retry` still works."""
    _order("drop", tasks, everything, Client(at, secret_file), as_json)


def _order(order: str, tasks: tuple[str, ...], everything: bool, client: Client, as_json: bool) -> None:
    if bool(tasks) == everything:
        raise click.UsageError("name tasks, or say --all")
    rows: list[dict[str, Any]] = client.get("/dead", {"limit": str(ROWS_MAX)}) if everything else []
    meant = [row for row in rows if order != "retry" or row["state"] not in NAMED_ONLY]
    if everything:
        meant.reverse()  # what failed because of another comes after that one, or it would fail again
        tasks = tuple(row["task"] for row in sorted(meant, key=lambda row: str(row["ended"])))
    answers, refused = list[dict[str, str]](), False
    try:
        for task in tasks:
            try:
                answers.append(client.post(f"/{order}/{part(task)}", {}))
            except Refused as error:
                if repr(task) not in str(error):  # not about this task: the rest would be refused, too
                    raise
                Failure(str(error)).show()
                refused = True
                continue
            if not as_json:
                click.echo(f"{answers[-1]['task']} was {answers[-1]['state']}")
    finally:  # what was done is known, whatever became of the replica that was asked
        if as_json:
            print_json(answers)
    if len(meant) < len(rows):
        left_out = len(rows) - len(meant)
        click.echo(f"left out {left_out:,} that were cancelled or came late: name those that are to run", err=True)
    if len(rows) == ROWS_MAX:
        rest = "say it again for the rest" if meant else "`actonce dead drop --all` makes room for older ones"
        click.echo(f"these were the newest {ROWS_MAX:,}: {rest}", err=True)
    if refused:
        raise click.exceptions.Exit(1)

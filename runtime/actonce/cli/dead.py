"""`actonce cancel` and `actonce dead`: tasks that failed, were quarantined or were cancelled."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from actonce.cli.all_cells import all_rows
from actonce.cli.client import Client, Refused, part
from actonce.cli.confirmation import confirm
from actonce.cli.failure import Failure
from actonce.cli.filters import filter_options, filter_query
from actonce.cli.options import cell_option, client_options
from actonce.cli.show import print_json, print_rows
from actonce.core.http_protocol import ROWS_MAX
from actonce.engine.status.states import DEAD

NAMED_ONLY = ("cancelled", "late")
"""`retry --all` skips these: they are no longer wanted, or may have run and been forgotten."""

all_option = click.option(
    "--all", "everything", is_flag=True, help="Apply to the newest 10,000 tasks of `actonce dead list`."
)
tasks_argument = click.argument("tasks", nargs=-1, metavar="[TASK]...")


@click.command(epilog="Example: actonce cancel reply/message-1")
@click.argument("task")
@cell_option
@client_options
def cancel(task: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Cancel a task.

    It gets no further attempt, and none of its effects leaves once its replica has read the cancellation.
    """
    state = Client(at, secret_file).cancel(task)
    if as_json:
        print_json({"task": task, "state": state})
    else:
        click.echo(f"{task} is {state}")


@click.group(epilog="Example: actonce dead list")
def dead() -> None:
    """List, retry or drop failed tasks.

    Dead tasks are those that failed, were quarantined ("set aside"), were cancelled or arrived late. A stopped turn
    of a chat is none. Every replica has the same list, and a command given to one reaches all.
    """


@dead.command("list", epilog="Example: actonce dead list --json")
@click.option("--state", type=click.Choice(DEAD), help="Only tasks that ended this way.")
@filter_options
@cell_option
@client_options
def list_dead(
    state: str | None,
    kind: str | None,
    since: float | None,
    until: float | None,
    limit: int,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """List dead tasks, newest first.

    Each row shows why the task ended and which of its effects were not posted.
    """
    query = filter_query(kind=kind, state=state, since=since, until=until)
    rows = all_rows(Client(at, secret_file), "/dead", query, limit=limit)
    print_rows(rows, ("task", "state", "ended", "retries", "deaths", "error", "not_posted"), as_json)


@dead.command(epilog="Example: actonce dead retry reply/message-1")
@tasks_argument
@all_option
@click.option("--from", "step", metavar="STEP", help="Run this finished step again, and all that finished after it.")
@click.option(
    "--void-answers", is_flag=True, help="With --from: ask again the questions behind the step, and void their answers."
)
@click.option("--repeat", multiple=True, metavar="EFFECT", help="Make this effect or child again. Repeatable.")
@click.option(
    "--accept-differences",
    is_flag=True,
    help="For an exact agent: go on although finished actions had other input, or are left out.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cell_option
@client_options
def retry(
    tasks: tuple[str, ...],
    everything: bool,
    step: str | None,
    void_answers: bool,
    repeat: tuple[str, ...],
    accept_differences: bool,
    yes: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Run dead or held tasks again.

    Each TASK gets all its attempts back. Effects that it posted are not posted again. --all skips held and cancelled
    tasks, and late ones, which may have run already: name those explicitly.

    --from and --repeat take one TASK. They first list the effects and children that are concerned, and ask.
    """
    if void_answers and step is None:
        raise click.UsageError("--void-answers needs --from")
    accepting = {"accept_differences": True} if accept_differences else {}
    if step is None and not repeat:
        _apply("retry", tasks, everything, Client(at, secret_file), as_json, accepting)
        return
    if everything or len(tasks) != 1:
        raise click.UsageError("--from and --repeat take exactly one task")
    body = {"step": step, "void_answers": void_answers, "repeat": list(repeat), **accepting}
    _rewind(tasks[0], body, Client(at, secret_file), yes=yes, as_json=as_json)


def _rewind(task: str, body: dict[str, Any], client: Client, *, yes: bool, as_json: bool) -> None:
    path = f"/rewind/{part(task)}"
    plan = client.post(path, {**body, "dry_run": True}, repeatable=True)
    lines = [f"step {label!r} runs again" for label in plan["steps"]]
    lines += [f"{label!r} waits again, and its answer is void" for label in plan["questions"]]
    for one in plan["behind"]:
        fate = "is MADE AGAIN" if one["repeats"] else "stays as it was made, even if the steps now give other content"
        lines.append(f"{one['id']!r} ({one['target']!r}) {fate}")
    if (plan["behind"] or plan["questions"]) and not yes:
        confirm(risk=lines, question=f"Run {task!r} again?")
    else:
        click.echo("\n".join(lines), err=True)
    answer = client.post(path, body)
    if as_json:
        print_json([answer])
    else:
        click.echo(f"{answer['task']} was {answer['state']}")


@dead.command(epilog="Example: actonce dead drop reply/message-1")
@tasks_argument
@all_option
@cell_option
@client_options
def drop(tasks: tuple[str, ...], everything: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Remove tasks from the list.

    Each TASK still counts as failed, and `actonce dead retry` still works.
    """
    _apply("drop", tasks, everything, Client(at, secret_file), as_json)


def _apply(
    action: str,
    tasks: tuple[str, ...],
    everything: bool,
    client: Client,
    as_json: bool,
    options: dict[str, bool] | None = None,
) -> None:
    route = "rewind" if options else action
    if bool(tasks) == everything:
        raise click.UsageError("name tasks, or give --all")
    rows = all_rows(client, "/dead", {}, limit=ROWS_MAX) if everything else []
    selected = [row for row in rows if action != "retry" or row["state"] not in NAMED_ONLY]
    targets: list[tuple[str, str | None]] = [(task, None) for task in tasks]
    if everything:
        selected.reverse()  # oldest first: a task that failed because of another would otherwise fail again
        targets = [(row["task"], row.get("cell")) for row in sorted(selected, key=lambda row: str(row["ended"]))]
    answers = list[dict[str, str]]()
    refused = False
    try:
        for task, cell in targets:
            try:
                answers.append(client.post(f"/{route}/{part(task)}", options or {}, cell=cell))
            except Refused as error:
                if repr(task) not in str(error):  # not about this task: the rest would be refused, too
                    raise
                Failure(str(error)).show()
                refused = True
                continue
            if not as_json:
                click.echo(f"{answers[-1]['task']} was {answers[-1]['state']}")
    finally:  # report what was done, even if the replica stopped answering
        if as_json:
            print_json(answers)
    if len(selected) < len(rows):
        left_out = len(rows) - len(selected)
        click.echo(f"left out {left_out:,} that were cancelled or came late: name those that are to run", err=True)
    if len(rows) == ROWS_MAX:
        rest = (
            "run the command again for the rest" if selected else "`actonce dead drop --all` makes room for older ones"
        )
        click.echo(f"these were the newest {ROWS_MAX:,}: {rest}", err=True)
    if refused:
        raise click.exceptions.Exit(1)

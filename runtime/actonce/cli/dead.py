"""`actonce cancel` and `actonce dead`: tasks that failed, were quarantined or were cancelled."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from actonce.cli.all_cells import all_rows
from actonce.cli.bulk import all_option, apply_to_selected, check_choice, dry_run_option
from actonce.cli.client import Client, Refused, part
from actonce.cli.failure import Failure
from actonce.cli.filters import filter_options, rows_option
from actonce.cli.options import cell_option, client_options
from actonce.cli.repairs import rewind, show_dry_runs
from actonce.cli.show import on_terminal, print_json, print_tasks
from actonce.core.filters import without_actions
from actonce.facade.status.states import DEAD, OPEN_STATES

STATE_HELP = "Only tasks that ended this way."

dead_filters = filter_options(DEAD, STATE_HELP, acts=True)
tasks_argument = click.argument("tasks", nargs=-1, metavar="[TASK]...")


@click.command(epilog="Example: actonce cancel reply/message-1")
@click.argument("task", required=False)
@all_option
@filter_options(OPEN_STATES, "Only tasks in this state.", acts=True)
@dry_run_option
@cell_option
@client_options
def cancel(
    task: str | None,
    everything: bool,
    query: dict[str, str],
    dry_run: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Cancel a task, or those that pass filters.

    It gets no further attempt, and none of its effects leaves once its replica has read the cancellation.
    """
    check_choice([] if task is None else [task], query, everything=everything, dry_run=dry_run)
    client = Client(at, secret_file)
    if task is None:
        apply_to_selected(client, "cancel", query, everything=everything, as_json=as_json, dry_run=dry_run)
    elif as_json:
        print_json({"task": task, "state": client.cancel(task)})
    else:
        click.echo(f"{task} is {client.cancel(task)}")


@click.group(epilog="Example: actonce dead list")
def dead() -> None:
    """List, retry or drop failed tasks.

    Dead tasks are those that failed, were quarantined ("set aside"), were cancelled or arrived late. A stopped turn
    of a chat is none. Every replica has the same list, and a command given to one reaches all.

    A crash uses up no attempt, but a task that keeps killing its process is quarantined. Its error names its last
    finished step, and the tasks that died with it continue. Finding that task costs three processes or more, so run the
    replicas under a supervisor that restarts them.

    The same filters list, retry and drop tasks in all cells, and `actonce cancel` takes them too. A command first
    selects its tasks, and then changes each once, oldest first. If it is interrupted, repeat it. It then selects anew,
    so a repeated retry also retries what has failed again.
    """


@dead.command("list", epilog="Example: actonce dead list --json")
@filter_options(DEAD, STATE_HELP)
@rows_option
@cell_option
@client_options
def list_dead(query: dict[str, str], limit: int, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List dead tasks, newest first.

    Each row shows why the task ended and the state of each effect that is not known to be posted. Unless that is
    "refused", the effect may have been sent: see `actonce doubts list`.
    """
    rows = all_rows(Client(at, secret_file), "/dead", query, limit=limit)
    effects_column = "not_posted"  # scripts read this name
    if on_terminal() and not as_json:
        effects_column = "effects"
        for row in rows:
            row["effects"] = _describe_effects(row["not_posted"])
            if isinstance(row["error"], str):  # a column is too narrow for a stop's commands, which `explain` shows
                row["error"] = without_actions(row["error"])
    print_tasks(rows, ("task", "state", "ended", "retries", "deaths", "error", effects_column), as_json)


def _describe_effects(states: dict[str, str]) -> str:
    """Say what is known of each effect without a receipt. Only a refusal proves that it has not happened."""
    return ", ".join(
        f"{effect} was not sent" if state == "refused" else f"{effect} may have been sent"
        for effect, state in states.items()
    )


@dead.command(epilog="Example: actonce dead retry reply/message-1")
@tasks_argument
@all_option
@dead_filters
@click.option("--skip-continued", is_flag=True, help="Skip a turn whose chat has gone on since it failed.")
@click.option(
    "--dry-run", is_flag=True, help="List what TASK has done so far, or the tasks that --all or the filters select."
)
@click.option("--from", "step", metavar="STEP", help="Run this finished step again, and all that finished after it.")
@click.option(
    "--void-answers", is_flag=True, help="With --from: ask again the questions behind the step, and void their answers."
)
@click.option("--repeat", multiple=True, metavar="EFFECT", help="Make this effect or child again. Repeatable.")
@click.option(
    "--accept-differences",
    is_flag=True,
    help="Continue although finished side effects had other input or are left out, or a failure hook has acted.",
)
@click.option(
    "--same",
    multiple=True,
    metavar="FINISHED",
    help="Let this finished side effect stand in place of the new one. Repeatable.",
)
@click.option(
    "--unrelated",
    multiple=True,
    metavar="FINISHED",
    help="Send the new side effect, since it does not repeat this finished one. Repeatable.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cell_option
@client_options
def retry(
    tasks: tuple[str, ...],
    everything: bool,
    query: dict[str, str],
    skip_continued: bool,
    dry_run: bool,
    step: str | None,
    void_answers: bool,
    repeat: tuple[str, ...],
    accept_differences: bool,
    same: tuple[str, ...],
    unrelated: tuple[str, ...],
    yes: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Run dead or held tasks again.

    Each TASK gets all its attempts back, and keeps the records of its finished steps and side effects. --all and
    filters retry the oldest failure first. They skip turns that a user has replaced, held and cancelled tasks, and late
    ones, which may have run already: name those explicitly. If you name tasks, retry a failed child before its parent,
    and a task before those that have it in `after=`.

    A task fails before it sends anything that could replace a finished side effect, and its error gives the commands
    that go on.

    FINISHED is the id of a side effect, or the name of a sink, an effect or a kind. An id answers for the new side
    effect that the error has shown. A name answers for all finished side effects of that name.

    --from and --repeat take one TASK. They first list the effects and children that are concerned, and ask.
    """
    if void_answers and step is None:
        raise click.UsageError("--void-answers needs --from")
    answers = {"accept_differences": accept_differences, "same": list(same), "unrelated": list(unrelated)}
    body: dict[str, Any] = {name: answer for name, answer in answers.items() if answer}
    is_rewind = step is not None or bool(repeat)
    if is_rewind and (everything or len(tasks) != 1):
        raise click.UsageError("--from and --repeat take exactly one task")
    check_choice(tasks, query, everything=everything, skip_continued=skip_continued)
    client = Client(at, secret_file)
    if is_rewind:
        body |= {"step": step, "void_answers": void_answers, "repeat": list(repeat)}
    if not tasks:
        body |= {"dry_run": dry_run, "skip_continued": skip_continued}
        apply_to_selected(client, "retry", query, everything=everything, as_json=as_json, **body)
    elif dry_run:
        show_dry_runs(tasks, body, client, as_json=as_json)
    elif is_rewind:
        rewind(tasks[0], body, client, yes=yes, as_json=as_json)
    else:
        _apply_to_named("rewind" if body else "retry", tasks, body, client, as_json)


@dead.command(epilog="Example: actonce dead drop reply/message-1")
@tasks_argument
@all_option
@dead_filters
@dry_run_option
@cell_option
@client_options
def drop(
    tasks: tuple[str, ...],
    everything: bool,
    query: dict[str, str],
    dry_run: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Remove tasks from the list.

    Each TASK still counts as failed, and `actonce dead retry` still works.
    """
    check_choice(tasks, query, everything=everything, dry_run=dry_run)
    client = Client(at, secret_file)
    if tasks:
        _apply_to_named("drop", tasks, {}, client, as_json)
    else:
        apply_to_selected(client, "drop", query, everything=everything, as_json=as_json, dry_run=dry_run)


def _apply_to_named(route: str, tasks: tuple[str, ...], body: dict[str, Any], client: Client, as_json: bool) -> None:
    answers = list[dict[str, str]]()
    refused = False
    try:
        for task in tasks:
            try:
                answers.append(client.post(f"/{route}/{part(task)}", body))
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
    if refused:
        raise click.exceptions.Exit(1)

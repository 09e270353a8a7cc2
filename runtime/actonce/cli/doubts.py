"""`actonce doubts`: list and resolve in-doubt and skipped effects."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from actonce.cli.all_cells import all_rows
from actonce.cli.bulk_answers import ANSWERED, resolve_selected
from actonce.cli.client import Client, part
from actonce.cli.failure import Failure
from actonce.cli.options import cell_option, client_options, parse_json
from actonce.cli.show import cell, limit_option, on_terminal, print_json, print_lines, print_rows
from actonce.client.bulk import given_names
from actonce.core.http_protocol import ROWS_MAX

DETAILS = ("user", "error", "short_key")


@click.group(epilog="Example: actonce doubts list")
def doubts() -> None:
    """List and resolve in-doubt effects.

    An effect is in doubt when an error or a crash has left its outcome unknown, and the service cannot tell whether it
    arrived. Its task then waits for your decision, unless a lookup or a safe resend resolves it. With on_doubt="skip",
    the effect is skipped instead, and you can still resend it. With on_doubt="repeat", it is sent again until the
    service answers.
    """


@doubts.command("list", epilog="Example: actonce doubts list --all --json")
@click.option("--all", "settled", is_flag=True, help="Include resolved effects, with their resolution.")
@click.option("--skipped", is_flag=True, help="List the skipped effects that nobody has resolved instead.")
@limit_option
@cell_option
@client_options
def list_doubts(settled: bool, skipped: bool, limit: int, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List in-doubt effects.

    Each row shows the effect, what it waits for, its sink, when it was sent, and its body. A terminal and --json also
    show its user, its error, and the short form of its key.
    """
    if settled and skipped:
        raise click.UsageError("give --all or --skipped, not both")
    query = {"skipped": "1"} if skipped else {"all": str(int(settled))}
    rows = all_rows(Client(at, secret_file), "/doubts", query, limit=limit)
    state = ("settled",) if skipped else ("waits", "settled") if settled else ("waits",)
    columns = ("effect", *state, "sink", "since", "sent_by", "body")
    if rows and on_terminal() and not as_json:
        _print_blocks(rows, (*columns, *DETAILS, "cell"))
        return
    has_errors = any(row.get("paused_by_error") for row in rows)
    if has_errors and "cell" not in rows[0]:  # scripts find the cell by its position from either end
        columns = (*columns, *DETAILS)
    print_rows(rows, columns, as_json)


def _print_blocks(rows: list[dict[str, Any]], names: tuple[str, ...]) -> None:
    """Print each field on a line of its own, since a table of so many columns would fold the ids."""
    for row in rows:
        print_lines(f"{name.replace('_', ' '):<11}{cell(row[name])}" for name in names if row.get(name) is not None)
        click.echo()


@doubts.command(epilog="Example: actonce doubts resolve 'pay/order-7/#1' --posted")
@click.argument("effect", required=False)
@click.option("--posted", is_flag=True, help="It happened. The handler continues.")
@click.option("--result", metavar="JSON", help="With --posted: what the call returns to the handler, as its receipt.")
@click.option("--resend", is_flag=True, help="It did not happen, or a duplicate is harmless. Send it once more.")
@click.option("--skip", is_flag=True, help="Give it up. If a handler waits for it, the call raises EffectFailed.")
@click.option("--effect", "name", metavar="NAME", help="Apply to all in-doubt calls of `ctx.effect` with this name.")
@click.option("--sink", metavar="NAME", help="Apply to all in-doubt posts to this sink.")
@click.option(
    "--all-skipped",
    is_flag=True,
    help="Apply to the effects of `doubts list --skipped` instead. --effect or --sink narrows them down.",
)
@click.option("--dry-run", is_flag=True, help="List the effects that --effect, --sink or --all-skipped would resolve.")
@click.option("--yes", is_flag=True, help="With --effect or --sink: do not ask for confirmation.")
@cell_option
@client_options
def resolve(
    effect: str | None,
    posted: bool,
    result: str | None,
    resend: bool,
    skip: bool,
    name: str | None,
    sink: str | None,
    all_skipped: bool,
    dry_run: bool,
    yes: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Record what happened to an in-doubt or skipped effect.

    Any replica takes the answer for EFFECT. An answer covers one send: if that also ends in doubt, you are asked again.
    A skipped effect is resent with its recorded body and key, also after its task has finished.

    In place of EFFECT, --effect or --sink answers all doubts of one name, in all cells. The command lists and counts
    them, and asks. It then answers only those: it leaves a doubt that has arisen since, and one that somebody else has
    answered, also if that resend has ended in doubt again.

    Without --result, the handler gets a result that raises if it is used. If the task fails on that, run this command
    again with --result, and then `actonce dead retry`.
    Add --from STEP to the retry if a finished step has made the call. You can correct a wrong result in the same way,
    unless the handler has since finished a step or made a side effect.

    If the result does not fit the dataclass or model that the function returns, the command fails, and the effect stays
    in doubt. If no handler checks the result within 5 s, the command succeeds, and a result that does not fit later
    puts the effect in doubt again.

    If two operators give conflicting answers, the one that sends nothing wins, unless the resend has already begun. The
    other command fails with WrongState (HTTP 409), and says what has happened instead. With guard="available", each
    side of a partition confirms its own answer.
    """
    answers = [name for name, is_given in (("posted", posted), ("resend", resend), ("skip", skip)) if is_given]
    if len(answers) != 1:
        raise click.UsageError("give one of --posted, --resend, --skip" + (", not several" if answers else ""))
    [answer] = answers
    query = given_names(effect=name, sink=sink)
    if (effect is not None) == (all_skipped or bool(query)) or len(query) > 1:
        raise click.UsageError("name one effect by its id, or select many with --effect, --sink or --all-skipped")
    if effect is not None and dry_run:
        raise click.UsageError("--dry-run needs --effect, --sink or --all-skipped in place of an id")
    body: dict[str, Any] = {"answer": answer}
    if result is not None:
        if answer != "posted" or effect is None:
            raise click.UsageError("--result belongs to one effect that has happened: name it, and give --posted")
        body["result"] = parse_json(result, "--result")
    client = Client(at, secret_file)
    if effect is None:
        resolve_selected(client, answer, query, skipped=all_skipped, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    resolution = client.post(f"/doubts/{part(effect)}", body, cell=_cell_of(client, effect))
    if as_json:
        print_json(resolution)
    else:
        print_lines([f"{resolution['effect']} {ANSWERED[resolution['answer']]}"])


def _cell_of(client: Client, effect: str) -> str | None:
    """An effect's id does not show it."""
    client.get("/doubts", {"limit": "0"})  # its answer shows whether there are cells
    if not client.spans_cells():
        return None
    rows = all_rows(client, "/doubts", {}, limit=ROWS_MAX)
    rows += all_rows(client, "/doubts", {"skipped": "1"}, limit=ROWS_MAX)
    cells: set[str] = {row["cell"] for row in rows if row["effect"] == effect}
    if len(cells) != 1:
        raise Failure(f"{len(cells)} cells list {effect!r} as unresolved: check the id, or add --cell NAME")
    return cells.pop()

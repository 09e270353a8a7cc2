"""What `actonce cancel`, `dead retry` and `dead drop` share when filters select their tasks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import click

from actonce.cli.all_cells import explaining_refusals
from actonce.cli.client import Client
from actonce.cli.failure import Failure
from actonce.cli.show import cell, print_json
from actonce.client import bulk
from actonce.core.filters import BATCH_MAX, DONE
from actonce.rows import BulkRow

NOT_WANTED = "that were cancelled or came late: name those that are to run"
LEFT_OUT = {
    "cancelled": NOT_WANTED,
    "late": NOT_WANTED,
    "replaced": "that their users have replaced",
    "continued": "whose chats have gone on",
    "changed": "that have changed since the command began",
    "internal": "that belong to the runtime, such as polled sources",
}

all_option = click.option("--all", "everything", is_flag=True, help="Apply to every task. Needed without a filter.")
dry_run_option = click.option("--dry-run", is_flag=True, help="Show what --all or the filters would change.")


def check_choice(named: Sequence[str], query: dict[str, str], *, everything: bool, **flags: bool) -> None:
    """Refuse a command unless it either names its tasks or selects them. `flags` apply only to a selection."""
    if bool(named) == (everything or bool(query)):
        raise click.UsageError("name tasks, or give --all or filters" + (", but not both" if named else ""))
    for flag, is_given in flags.items():
        if named and is_given:
            raise click.UsageError(f"--{flag.replace('_', '-')} needs --all or a filter in place of named tasks")


def apply_to_selected(
    client: Client, action: str, query: dict[str, str], *, everything: bool, as_json: bool, **options: object
) -> None:
    """Print each changed task on stdout, and the progress and what was left out on stderr."""
    rows: list[BulkRow] = []
    verb = "would be" if options["dry_run"] else "was"

    def show(batch: list[BulkRow], total: int) -> None:
        rows.extend(batch)
        for row in batch:
            if row["state"] == "refused":
                Failure(cell(_refusal(row))).show()
            elif row["state"] == DONE[action] and not as_json:
                click.echo(cell(f"{row['task']} {verb} {row['state']}{_where(row) if options['dry_run'] else ''}"))
        if total > BATCH_MAX:
            click.echo(f"{len(rows):,} of {total:,}", err=True)

    with explaining_refusals():
        refs = client.run(
            bulk.select_refs(client.session, action, query, all=everything, warn_of_damage=client.warn_of_damage)
        )
    try:
        client.run(bulk.apply(client.session, action, refs, show, **options))
    finally:  # report what was done, even if the replica stopped answering
        changed = [row for row in rows if row["state"] == DONE[action]]
        if as_json:
            keys = ("task", "state", "conversation", "continued") if options["dry_run"] else ("task", "state")
            print_json([{key: row.get(key) for key in keys} for row in changed])
        if len(rows) < len(refs):
            click.echo(f"stopped after {len(rows):,} of {len(refs):,}: repeat the command for the rest", err=True)
    _summarize(rows, changed)
    if options["dry_run"]:
        click.echo(f"dry run: {len(changed):,} would be {DONE[action]}", err=True)
    elif query and not refs:
        click.echo("no task passes the filters", err=True)
    if any(row["state"] == "refused" for row in rows):
        raise click.exceptions.Exit(1)


def _refusal(row: BulkRow) -> str:
    """Most reasons name their task. That for an unknown ending does not."""
    reason = row["reason"] or ""
    if repr(row["task"]) in reason:
        return reason
    return f"{row['task']}: {reason}"


def _where(row: BulkRow) -> str:
    if row["conversation"] is None:
        return ""
    return f", in {row['conversation']}" + (", which has gone on" if row["continued"] else "")


def _summarize(rows: list[BulkRow], changed: list[BulkRow]) -> None:
    skipped = [row["reason"] or "" for row in rows if row["state"] == "skipped"]
    reasons = Counter(LEFT_OUT.get(reason, reason) for reason in skipped)
    for reason, count in reasons.items():
        click.echo(f"left out {count:,} {reason}", err=True)
    if continued := sum(row["continued"] for row in changed):
        click.echo(f"for {continued:,} of them the chat has gone on: --skip-continued leaves those out", err=True)

"""`actonce doubts resolve` for all in-doubt or skipped effects of one name."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import click

from actonce.cli.all_cells import explaining_refusals
from actonce.cli.client import Client
from actonce.cli.confirmation import confirm
from actonce.cli.failure import Failure
from actonce.cli.show import cell, print_json
from actonce.client import bulk
from actonce.core.filters import ANSWERS, BATCH_MAX, RESOLVED, error_group
from actonce.rows import BulkRow, ListedDoubt

ANSWERED = {
    "posted": "counts as posted",
    "skipped": "is skipped",
    "resend": "is sent again, once: now, or with the retry if it was still in doubt when its task failed",
}
"""What an operator is told, by the stored resolution."""
RISKS = {
    "posted": "Each counts as posted, and is never sent. A handler that uses its result fails: answer those singly.",
    "resend": "Each is sent again. One that did arrive, or is still on its way, may then happen twice.",
    "skip": "Each is given up. A handler that waits for it gets EffectFailed, even if it has happened.",
}
LEFT_OUT = {
    "answered": "that somebody else has answered since the command began",
    "asked again": "that are in doubt anew, as after a resend: check them again",
    "changed": "that have changed since the command began",
}
ERRORS_SHOWN_MAX = 5


def resolve_selected(
    client: Client, answer: str, query: dict[str, str], *, skipped: bool, dry_run: bool, yes: bool, as_json: bool
) -> None:
    """Print each resolved effect on stdout, and the question, the progress and what was left out on stderr."""
    purpose = "skipped" if skipped else "doubts"
    with explaining_refusals():
        selected = client.run(bulk.select(client.session, purpose, query, warn_of_damage=client.warn_of_damage))
    if not selected:
        nothing = "no skipped effect is unresolved" if skipped else "no effect is in doubt"
        click.echo(nothing + "".join(f" for {option} {name!r}" for option, name in query.items()), err=True)
    elif not (skipped or dry_run or yes):  # scripts answer skipped effects, for which no handler waits
        confirm(risk=[*_preview(selected), RISKS[answer]], question=f"Answer --{answer} for these {len(selected):,}?")
    rows = _send(client, answer, bulk.refs_of(selected), dry_run=dry_run, as_json=as_json)
    if selected:
        done = sum(row["state"] == RESOLVED for row in rows)
        total = f"{done:,} of {len(selected):,}"
        click.echo(f"dry run: {total} would be resolved" if dry_run else f"resolved {total}", err=True)
    for reason, count in Counter(row["reason"] or "" for row in rows if row["state"] == "skipped").items():
        click.echo(f"left out {count:,} {LEFT_OUT.get(reason, reason)}", err=True)
    if any(row["state"] == "refused" for row in rows):
        raise click.exceptions.Exit(1)


def _preview(selected: list[ListedDoubt]) -> Iterator[str]:
    """Each effect, oldest first, and then how many there are, and their most common errors."""
    for row in reversed(selected):
        yield cell(f"{row['since']}  {row['effect']}")
    times = [row["since"] for row in selected]
    yield f"{len(selected):,} in doubt, sent from {min(times)} to {max(times)}:"
    # A replica of 0.9.0 lists no sends.
    resend_times = [row["sends"][-1]["at"] for row in selected if len(row.get("sends", ())) > 1]
    if resend_times:
        yield f"  {len(resend_times):,} already sent again, the last at {max(resend_times)}"
    errors = [row["error"] or "no error is recorded, as after a crash" for row in selected]
    examples = {error_group(error): error for error in errors}
    groups = Counter(map(error_group, errors))
    for group, count in groups.most_common(ERRORS_SHOWN_MAX):
        yield cell(f"  {count:,} like this: {examples[group]}")
    if len(groups) > ERRORS_SHOWN_MAX:
        yield "  and some with other errors"


def _send(client: Client, answer: str, refs: list[str], *, dry_run: bool, as_json: bool) -> list[BulkRow]:
    rows: list[BulkRow] = []
    outcome = "would be resolved" if dry_run else ANSWERED[ANSWERS[answer]]

    def show(batch: list[BulkRow], total: int) -> None:
        rows.extend(batch)
        for row in batch:
            if row["state"] == "refused":
                Failure(cell(row["reason"])).show()
            elif row["state"] == RESOLVED and not as_json:
                click.echo(cell(f"{row['effect']} {outcome}"))
        if total > BATCH_MAX:
            click.echo(f"{len(rows):,} of {total:,}", err=True)

    try:
        client.run(bulk.apply(client.session, answer, refs, show, dry_run=dry_run))
    finally:  # report what was done, even if the replica stopped answering
        if as_json:
            resolved = [row["effect"] for row in rows if row["state"] == RESOLVED]
            print_json([{"effect": effect, "answer": ANSWERS[answer]} for effect in resolved])
        if len(rows) < len(refs):
            advice = "Some of the others may be answered too. Check what is in doubt now, and repeat the command"
            click.echo(f"stopped after {len(rows):,} of {len(refs):,}. {advice}", err=True)
    return rows

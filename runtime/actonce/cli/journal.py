"""`actonce journal`: maintenance of one replica's journal, on its own disk."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from actonce.cli.options import json_option
from actonce.cli.show import print_json, print_lines
from actonce.storage.sqlite import maintenance
from actonce.storage.sqlite.maintenance import Facts

FILE = click.Path(path_type=Path)

data_option = click.option(
    "--data",
    required=True,
    type=FILE,
    metavar="DIR",
    help="The journal folder, as given to `actonce run`, whose default is actonce-data/NAME.",
)

skip_option = click.option(
    "--skip-lost-blobs",
    is_flag=True,
    help="Leave out large values that are missing or damaged, instead of failing. Use it if no replica has them.",
)


@click.group(epilog="Example: actonce journal check --data actonce-data/a")
def journal() -> None:
    """Check, repair, back up or restore a journal.

    The journal is the folder in which a replica stores its state. A replica verifies its document at every start,
    and its archive in the background. If the journal is damaged and there are other replicas (--join), the replica
    quarantines it, copies what is readable into a new one, and acts again once it has fetched the rest from a peer.
    That is automatic. These commands are for inspection, for backups, and for when there is no other replica.
    """


def _show(facts: Facts, as_json: bool, sentences: Sequence[str], status: int = 0) -> None:
    if as_json:
        print_json(facts)
    else:
        print_lines(sentences)
    if status:
        raise click.exceptions.Exit(status)


@journal.command(epilog="Example: actonce journal check --data actonce-data/a")
@data_option
@json_option
def check(data: Path, as_json: bool) -> None:
    """Verify every row, index and blob, changing nothing.

    Exit status 0: the journal is intact, up to the last row that reached the disk. Exit status 1: it is damaged or
    lacks data, and that is named. The replica must be stopped. For a running one, `actonce journal backup` verifies
    every row and blob.
    """
    facts = maintenance.check(data)
    if facts["damage"]:
        lines = [
            f"the journal in {data} is damaged: {facts['damage']}",
            f"lost: {facts['lost'] or 'no row that is known of'}; {facts['updates']} updates are readable",
            "start the replica with --join to let it refetch the rest; without another one: actonce journal repair",
        ]
    else:
        lines = [
            f"the journal in {data} is whole: {facts['rows']} rows, {facts['bytes']} bytes",
            f"replica {facts['replica']} of agent {facts['agent']}, journal {facts['journal']}, "
            f"{facts['entries']} entries, digest {facts['digest']}",
        ]
        if facts["archived"] or facts["blobs"]:
            lines.append(f"{facts['archived']} archived rows, {facts['blobs']} blobs")
    gaps = _gaps(facts)
    if gaps:
        lines[0] = f"the journal in {data} lacks data: {'; '.join(gaps)}"
        lines.append("start the replica with --join to let it fetch that from a peer")
    lines += [f"a damaged journal is kept in {folder}" for folder in facts["set_aside"]]
    _show(facts, as_json, lines, 1 if facts["damage"] or gaps else 0)


def _gaps(facts: Facts) -> list[str]:
    """What an intact database needs from a peer."""
    counts = {
        "archived rows wait for a repair": facts["archived_incomplete"],
        "blobs are damaged": facts["blobs_damaged"],
        "blobs are missing": facts["blobs_missing"],
    }
    gaps = [f"{count} {what}" for what, count in counts.items() if count]
    return gaps if facts["archive_complete"] else [*gaps, "its archive was not refilled since a repair"]


@journal.command(epilog="Example: actonce journal repair --data actonce-data/a")
@data_option
@click.option("--agent", metavar="NAME", help="Name of the agent; needed only if the damage hides it.")
@click.option("--name", metavar="NAME", help="Name of the replica; needed only if the damage hides it.")
@click.option(
    "--accept-loss",
    is_flag=True,
    help="No other replica has the lost data: allow the next start with --new. What only the lost rows recorded is "
    "forgotten, so tasks that they marked as done run again.",
)
@json_option
def repair(data: Path, agent: str | None, name: str | None, accept_loss: bool, as_json: bool) -> None:
    """Rebuild a damaged journal from its readable rows.

    The damaged journal is kept beside the new one. The new journal has a new id, because the replica may have
    forgotten its promises. If it was a voter, run `actonce roster remove`; it can then be added as a new voter. Its
    quota permits stay with the old id. It does not act until it has synced with a replica that has the lost data.
    `actonce run --join ...` does the same repair automatically.

    An intact journal is left unchanged, with one exception: if it still waits for a peer to repair it or some of its
    archived rows, --accept-loss ends the wait and drops those rows.
    """
    facts = maintenance.repair(data, agent=agent, replica=name, alone=accept_loss)
    if not facts["damage"]:
        gaps = _gaps(facts)
        verdict = f"needs a peer ({'; '.join(gaps)})" if gaps else "is whole"
        lines = [f"the journal in {data} {verdict}: nothing was changed"]
    else:
        then = (
            "start the replica with --new"
            if accept_loss
            else "start the replica with --join and the address of another one; it acts once it has synced"
        )
        lines = [f"repaired: {facts['damage']}"]
        if facts["archived"] or facts["archived_lost"]:
            lines.append(f"archived rows: {facts['archived']} kept, {facts['archived_lost']} damaged or gone")
        lines.append(then)
    _show(facts, as_json, lines)


@journal.command(epilog="Example: actonce journal export state.actonce --data actonce-data/a")
@click.argument("file", type=FILE)
@data_option
@skip_option
@json_option
def export(file: Path, data: Path, skip_lost_blobs: bool, as_json: bool) -> None:
    """Write the state of a stopped replica to a file.

    The file holds what all replicas share, as this one knows it: tasks, effects, steps, memory and quotas, with the
    archive and large values. To move one replica to another disk, stop it and move its folder instead, so that it
    keeps its votes and permits.
    """
    facts = maintenance.export(data, file, skip_lost_blobs=skip_lost_blobs)
    _show(facts, as_json, _summary(facts, file))


@journal.command(epilog="Example: actonce journal backup backup-$(date +%F).actonce --data actonce-data/a")
@click.argument("file", type=FILE)
@data_option
@skip_option
@json_option
def backup(file: Path, data: Path, skip_lost_blobs: bool, as_json: bool) -> None:
    """Write the state of a running replica to a file.

    The file is the same as from `export`: a snapshot of one moment, with every row verified. Backups cover the loss
    of all replicas at once; the other replicas cover the loss of some. An import forgets everything after the
    backup: effects sent since then are sent again, unless their sink refuses the key.
    """
    facts = maintenance.backup(data, file, skip_lost_blobs=skip_lost_blobs)
    _show(facts, as_json, _summary(facts, file))


def _summary(facts: Facts, place: Path) -> list[str]:
    lines = [f"{facts['entries']} entries of agent {facts['agent']} are in {place}, digest {facts['digest']}"]
    if facts["archived"] or facts["blobs"]:
        lines.append(f"with {facts['archived']} archived rows and {facts['blobs']} blobs")
    if facts["blobs_lost"]:
        lines.append(f"{facts['blobs_lost']} blobs were missing or damaged, and are left out")
    return lines


@journal.command(epilog="Example: actonce journal vacuum --data actonce-data/a")
@data_option
@json_option
def vacuum(data: Path, as_json: bool) -> None:
    """Shrink the journal file of a stopped replica.

    A journal reuses its free space, but a large one does not return it to the file system. This rewrites the file,
    which needs free disk space of up to twice its content. The replica keeps its votes and permits.
    """
    facts = maintenance.vacuum(data)
    _show(facts, as_json, [f"the journal in {data} went from {facts['bytes_before']} to {facts['bytes']} bytes"])


@journal.command(
    name="import", epilog="Example: actonce journal import state.actonce --data disk/a --agent bot --name a"
)
@click.argument("file", type=FILE)
@data_option
@click.option("--agent", required=True, metavar="NAME", help="Name of the agent, as in Agent(NAME).")
@click.option("--name", required=True, metavar="NAME", help="Name of the replica that will use this folder.")
@click.option(
    "--renew",
    is_flag=True,
    help="Discard data that otherwise only grows: ids of past processes, memory places of removed values, and the "
    "edit history of texts. `actonce status` warns when this is needed.",
)
@json_option
def import_(file: Path, data: Path, agent: str, name: str, renew: bool, as_json: bool) -> None:
    """Restore from a file after all replicas are lost.

    FILE comes from `export` or `backup`. Import it on one replica and start that one with --new. Start the others
    with --join, on empty folders. The file is verified first. A file of another agent or version, a corrupt file,
    and a folder that already holds a journal are refused, and nothing changes.

    The replica started with --new is the first voter of a new roster. It also gets all quota permits after one
    window, and those of a calendar budget in the next period.
    """
    facts: dict[str, Any] = maintenance.import_(data, file, agent=agent, replica=name, renew=renew)
    lines = [
        *_summary(facts, data),
        f"start it: actonce run ... --name {name} --data {data} --new, and all others with --join, on empty folders",
    ]
    _show(facts, as_json, lines)

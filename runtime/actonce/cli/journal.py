"""`actonce journal`: maintenance of one replica's journal, on its own disk."""

from __future__ import annotations

import io
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, BinaryIO

import click

from actonce.cli.failure import Failure
from actonce.cli.lines import print_json, print_lines
from actonce.cli.options import json_option
from actonce.cli.target import check_at
from actonce.model.loading import load_agent
from actonce.storage.sqlite import maintenance
from actonce.storage.sqlite.export_file import ExportReader
from actonce.storage.sqlite.maintenance import Facts
lazy from actonce.cli.client import Client

FILE = click.Path(path_type=Path)
PIPE = Path("-")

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

    Damage to the document is found only at the next start or backup. Damage to the archive is found when a row is read,
    or by a check that runs every six hours. A journal that a power loss has truncated looks like an incomplete last
    write, which the replica discards.

    Reading or copying the folder does not harm a running replica on Linux. No other program may write to its files.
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
@click.option(
    "--if-ready",
    metavar="HOST:PORT",
    help="The replica's address. Fail unless it is ready: one that is stopped or cut off may be far behind.",
)
@json_option
def backup(file: Path, data: Path, skip_lost_blobs: bool, if_ready: str | None, as_json: bool) -> None:
    """Write the state of a running replica to a file.

    The file is the same as from `export`: a snapshot of one moment, with every row verified. Backups cover the loss
    of all replicas at once; the other replicas cover the loss of some. An import forgets everything after the
    backup: effects sent since then may be sent again, unless a lookup finds them or their sink refuses the key.

    The file is about a third larger than the data, and an existing file is never overwritten. If some data is damaged
    or has not arrived yet, the command fails and writes no file. Repeat it later, or on another replica.

    If FILE is -, the backup goes to standard output, by way of a temporary file.
    """
    if file == PIPE and (as_json or sys.stdout.isatty()):
        raise click.UsageError("with -, the backup is the output: redirect it to a file, and leave --json out")
    if if_ready is not None:
        if len(check_at(if_ready, "--if-ready")) > 1:
            raise click.UsageError("--if-ready takes one address: that of the replica that uses --data")
        if not Client(if_ready, None).ready()[0]:
            raise Failure(f"the replica at {if_ready} is not ready, so it may be far behind: back up another one")
    if file == PIPE:
        with _temporary_file("stdout") as copy:
            maintenance.backup(data, copy, skip_lost_blobs=skip_lost_blobs)
            with copy.open("rb") as content:
                shutil.copyfileobj(content, sys.stdout.buffer)
            sys.stdout.buffer.flush()
    else:
        facts = maintenance.backup(data, file, skip_lost_blobs=skip_lost_blobs)
        _show(facts, as_json, _summary(facts, file))


@contextmanager
def _temporary_file(stream: str) -> Iterator[Path]:
    """Give the path of a file in which a backup is verified on its way through a stream."""
    try:
        with TemporaryDirectory() as folder:
            yield Path(folder, stream)
    except OSError as error:
        raise Failure(f"the backup cannot pass through {stream}: {error.strerror}") from None


class _CopiedStdin(io.RawIOBase):
    """Reads standard input, and writes all that it reads to a file."""

    def __init__(self, copy: BinaryIO) -> None:
        self._copy = copy

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = sys.stdin.buffer.read(len(buffer))
        try:
            self._copy.write(data)
        except OSError as error:
            raise Failure(f"the backup cannot pass through stdin: {error.strerror}") from None
        buffer[: len(data)] = data
        return len(data)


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
@click.option("--agent", metavar="NAME", help="Name of the agent, as in Agent(NAME). Required without --hold-back.")
@click.option("--name", required=True, metavar="NAME", help="Name of the replica that will use this folder.")
@click.option(
    "--renew",
    is_flag=True,
    help="Discard data that otherwise only grows: ids of past processes, memory places of removed values, and the "
    "edit history of texts. `actonce status` warns when this is needed.",
)
@click.option(
    "--hold-back",
    metavar="MODULE:AGENT",
    help="Cancel this agent's tasks and pause its reminders that may have run since the backup, and print the command "
    "that runs each. This bootstraps the mesh, so no replica needs --new. Not for cells.",
)
@json_option
def import_(
    file: Path, data: Path, agent: str | None, name: str, renew: bool, hold_back: str | None, as_json: bool
) -> None:
    """Restore from a file after all replicas are lost.

    FILE comes from `export` or `backup`. Import it on one replica and start that one with --new. Start the others
    with --join, on empty folders. The file is verified first. A file of another agent or version, a corrupt file,
    and a folder that already holds a journal are refused, and nothing changes. If FILE is -, standard input is read.

    The replica started with --new is the first voter of a new roster. It also gets all quota permits after one
    window, and those of a calendar budget in the next period.
    """
    with ExitStack() as stack:
        source = file
        if file == PIPE:
            source = stack.enter_context(_temporary_file("stdin"))
            with source.open("wb") as copy:  # verified as it arrives, so that other input cannot fill the disk
                ExportReader(Path("stdin"), io.BufferedReader(_CopiedStdin(copy))).finish()
        if hold_back is not None:
            from actonce.cli.hold_back import import_held_back  # the other commands need no engine

            with redirect_stdout(sys.stderr):
                program = load_agent(hold_back)
            if agent not in (None, program.name):
                raise click.UsageError(f"{hold_back} is the agent {program.name!r}, not {agent!r}")
            facts = import_held_back(data, source, agent=program, replica=name, renew=renew)
        elif agent is not None:
            facts = maintenance.import_(data, source, agent=agent, replica=name, renew=renew)
        else:
            raise click.UsageError("Missing option '--agent'.")
    lines = _summary(facts, data)
    for held in facts.get("held_back", ()):
        lines += [f"{held['what']}. It may have run since the backup. To run it:", f"  {held['command']}"]
    start = f"actonce run ... --name {name} --data {data}{'' if hold_back else ' --new'}"
    lines.append(f"start it: {start}, and all others with --join, on empty folders")
    _show(facts | {"file": str(file)}, as_json, lines)

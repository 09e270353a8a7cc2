"""`actonce check`: what new code would make of the open tasks of a mesh, or of its backup."""

from __future__ import annotations

import gc
import logging
import signal
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from dataclasses import asdict
from functools import partial
from pathlib import Path
from types import FrameType

import anyio
import click
from click.core import ParameterSource

from actonce.cli.all_cells import layout_of
from actonce.cli.check_backups import CoveredCells, import_backup
from actonce.cli.check_cells import CellCheck
from actonce.cli.client import Client, is_outdated
from actonce.cli.durations import DurationRange
from actonce.cli.failure import Failure
from actonce.cli.options import at_option, json_option, read_secret, secret_option
from actonce.cli.show import cell, print_json
from actonce.cli.stopping import INTERRUPTED
from actonce.cli.tls_options import client_tls_options, given_tls
from actonce.client.exchange import Request
from actonce.core.cells import SLOTS
from actonce.engine.context import current_context
from actonce.engine.dry_run.findings import PROBLEMS, Verdict
from actonce.engine.dry_run.runs import Interrupted
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.model.loading import load_agent
from actonce.model.reclaim import RECLAIM
from actonce.server.dry_run import Checked, check_imported, check_mesh
from actonce.server.process_exit import end_within

TASKS_NAMED = 3
"""Of those with one finding."""
THREADS_S = 1.0
"""How long the threads of handlers may continue after the check."""
GC_THRESHOLD = 100_000
"""At the default, collections over the copy of the data take a fifth of the time."""
SAMPLES = 10
"""A handler that runs at so many samples in a row, spread over its time limit, blocks the event loop."""
MEANINGS = {
    Verdict.DIVERGES: "the task would fail, be held or restart, because the code does not fit its saved calls.",
    Verdict.MISFITS: "its payload or a saved value does not fit the declared type.",
    Verdict.RAISES: "the handler raises a new error outside a step.",
    Verdict.UNHANDLED: "the code has no handler for its kind.",
    Verdict.HANGS: "its replay exceeds --timeout.",
    Verdict.UNSURE: "it would do something new before it reaches all saved calls, or has passed a changed approval.",
    Verdict.ADAPTS: 'it runs a new step under on_changed="adapt". What follows that step is not checked.',
    Verdict.ASKS: "it asks for its approval again after a yes.",
    Verdict.DIFFERS: "it continues with a saved call that other code has made, or fails as its last attempt did.",
    Verdict.HEALS: "it is held because it does not fit the running code, and it fits this code.",
    Verdict.FITS: "it continues.",
}


@click.command(epilog="Example: actonce check bot.py:agent --at 127.0.0.1:7421")
@click.argument("target", metavar="MODULE:AGENT|FILE.py:AGENT", envvar="ACTONCE_AGENT")
@click.option(
    "--backup",
    "backups",
    multiple=True,
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Check this file in place of a running mesh. It comes from `actonce journal backup` or `export` of any "
    "release. With cells, repeat the option for the backup of each cell.",
)
@click.option("--kind", "kinds", multiple=True, metavar="KIND", help="Check only tasks of this kind. Repeatable.")
@click.option(
    "--timeout",
    "limit_s",
    type=DurationRange(0.1, 86_400),
    default="10s",
    show_default=True,
    metavar="DURATION",
    help="Time limit for the replay of one task.",
)
@click.option(
    "--cells",
    type=click.IntRange(1, SLOTS),
    metavar="COUNT",
    help="Also list all that would be refused in so many cells, with its cure. Any of it makes the exit status 1.",
)
@click.option("--per-cell-limits", is_flag=True, help="With --cells: the replicas will run with this option.")
@at_option
@secret_option
@client_tls_options
@json_option
def check(
    target: str,
    backups: tuple[Path, ...],
    kinds: tuple[str, ...],
    limit_s: float,
    cells: int | None,
    per_cell_limits: bool,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Replay the open tasks against new code, before a deploy.

    Each task gets a verdict, and on a terminal the report explains those that occur. The exit status is 1 for the
    verdicts diverges, misfits, raises, unhandled, hangs and unsure, and 0 for adapts, asks, differs, heals and fits.
    It is also 1 if the code lacks a kind that schedules need. --json lists those kinds in `unhandled_schedules`, and
    --kind turns that check off.

    No step or effect runs, nothing is sent to a sink, and nothing is written to the mesh. But YOUR CODE OUTSIDE STEPS
    DOES RUN, once for each task that has a history, and without quotas. A replay stops at the first operation without
    a record, so what comes after that is not checked.

    The mesh's data is copied to a temporary folder, as by a follower. That needs the secret, not a token. With
    --backup, the file is imported there instead, which needs neither a secret nor a running replica.
    """
    if per_cell_limits and cells is None:
        raise click.UsageError("--per-cell-limits needs --cells")
    if backups and click.get_current_context().get_parameter_source("at") is ParameterSource.COMMANDLINE:
        raise click.UsageError("--backup takes the place of --at: give only one of them")
    logging.getLogger("actonce").setLevel(logging.ERROR)  # what a replay has to say is in the findings
    with redirect_stdout(sys.stderr):
        agent = load_agent(target)
    for kind in kinds:
        if kind not in agent.tasks:
            known = ", ".join(sorted(agent.tasks.keys() - {RECLAIM})) or "none"
            raise click.UsageError(f"--kind {kind}: the agent has only {known}")
    addresses = [] if backups else _find_replicas(agent, at, secret_file)
    as_cells = CellCheck(agent, cells, per_cell_limits) if cells else None
    if as_cells is not None:
        as_cells.run(addresses, at, secret_file)
        if backups:
            as_cells.unchecked.append("some uses are known only to the replica that ran them: also check with --at")
    output = sys.stdout
    gc.set_threshold(GC_THRESHOLD)
    missing_kinds: set[str] = set()
    covered = CoveredCells(backups)
    cleanup = ExitStack()

    def read_data(engine: Engine) -> None:
        if not kinds:
            missing_kinds.update(Queries(engine).scheduled_kinds() - agent.tasks.keys())
        if as_cells is not None:
            as_cells.read_data(engine)

    def read_backup(file: Path, engine: Engine) -> None:
        covered.add(file, engine)
        read_data(engine)

    async def run(folders: list[Path]) -> int:
        status = 1
        try:
            checked: list[Checked] = []
            for address in addresses:
                checked += await check_mesh(
                    agent,
                    at=address,
                    secret=read_secret(secret_file),
                    tls=given_tls(),
                    limit_s=limit_s,
                    kinds=kinds,
                    inspect=read_data,
                )
            for file, folder in zip(backups, folders, strict=True):
                inspect = partial(read_backup, file)
                checked += await check_imported(agent, folder=folder, limit_s=limit_s, kinds=kinds, inspect=inspect)
            covered.warn_of_others()
            with redirect_stdout(output):
                (_print_json if as_json else _print_text)(checked, missing_kinds, as_cells)
            status = int(not _is_ok(checked, missing_kinds, as_cells))
            return status
        except anyio.get_cancelled_exc_class():
            status = INTERRUPTED
            raise
        finally:
            cleanup.close()  # first, since the process may be forced to end
            end_within(THREADS_S, status)

    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # so that the copy is removed
    with cleanup:
        # This comes before the event loop starts, where Ctrl-C could not interrupt a long import.
        folders = [import_backup(file, agent=agent.name, cleanup=cleanup) for file in backups]
        with redirect_stdout(sys.stderr), _interrupting_blockers(limit_s):
            raise click.exceptions.Exit(anyio.run(run, folders))


def _find_replicas(agent: Agent, at: str, secret_file: Path | None) -> list[str]:
    """The address of one replica of the mesh, or of one in each of its cells."""
    client = Client(at, secret_file)
    address = _find_replica(agent, client)
    if not client.spans_cells():
        return [address]
    layout = layout_of(client)
    clients = [Client(",".join(layout.cells[name].values()), secret_file) for name in sorted(set(layout.owners))]
    return [_find_replica(agent, one) for one in clients]


def _find_replica(agent: Agent, client: Client) -> str:
    """The address of a replica that has the mesh's data."""
    answer = client.send(Request(path="/status"))
    status = answer.value
    if status["agent"] != agent.name:
        raise Failure(f"{answer.address} runs agent {status['agent']!r}, not {agent.name!r}")
    if is_outdated(status):
        raise Failure(
            f"{answer.address} runs a release before 0.9.0, whose mesh this release cannot join. Check a backup:\n"
            "  with the old release, on the replica's host: actonce journal backup FILE --data DIR\n"
            "  with this release: actonce check MODULE:AGENT --backup FILE"
        )
    if status["settled"] is None:
        raise Failure(f"{answer.address} is a follower, or has not caught up with its mesh: give a member with --at")
    return str(answer.address)


@contextmanager
def _interrupting_blockers(limit_s: float) -> Iterator[None]:
    """End an async handler that blocks the event loop, where no timer can. Call it in the main thread."""
    last: object = None
    samples = 0

    def sample(number: int, frame: FrameType | None) -> None:
        nonlocal last, samples
        running = current_context()
        samples = samples + 1 if running is not None and running is last else 0
        last = running
        if samples >= SAMPLES:
            raise Interrupted

    before = signal.signal(signal.SIGALRM, sample)
    signal.setitimer(signal.ITIMER_REAL, limit_s / SAMPLES, limit_s / SAMPLES)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def _counts(checked: list[Checked]) -> dict[str, int]:
    counts = Counter(one.finding.verdict for one in checked)
    return {verdict.value: counts[verdict] for verdict in Verdict}


def _is_ok(checked: list[Checked], missing_kinds: set[str], as_cells: CellCheck | None) -> bool:
    has_problem = any(one.finding.verdict in PROBLEMS for one in checked)
    return not (has_problem or missing_kinds or (as_cells and as_cells.refusals))


def _print_json(checked: list[Checked], missing_kinds: set[str], as_cells: CellCheck | None) -> None:
    rows = [
        {
            "task": one.task,
            "kind": one.kind,
            "verdict": one.finding.verdict.value,
            "why": one.finding.why,
            "where": one.finding.where or None,
        }
        for one in checked
        if one.finding.verdict is not Verdict.FITS
    ]
    facts = {
        "ok": _is_ok(checked, missing_kinds, as_cells),
        "checked": len(checked),
        "counts": _counts(checked),
        "findings": rows,
    }
    if missing_kinds:
        facts["unhandled_schedules"] = sorted(missing_kinds)
    if as_cells is not None:
        facts |= {"refused": [asdict(one) for one in as_cells.refusals], "unchecked": as_cells.unchecked}
    print_json(facts)


def _print_legend(checked: list[Checked]) -> None:
    """Say what each verdict of this report means. Scripts read the piped report, so only a terminal gets this."""
    if sys.stdout.isatty():
        found = {one.finding.verdict for one in checked}
        for verdict, meaning in MEANINGS.items():
            if verdict in found:
                click.echo(f"  {verdict}: {meaning}")


def _print_text(checked: list[Checked], missing_kinds: set[str], as_cells: CellCheck | None) -> None:
    """Tasks whose findings differ only in the task's id share a paragraph."""
    groups: dict[tuple[Verdict, str, str, str], list[Checked]] = defaultdict(list)
    for one in checked:
        finding = one.finding
        if finding.verdict is not Verdict.FITS:
            groups[finding.verdict, one.kind, finding.where, finding.why.replace(one.task, "")].append(one)
    for (verdict, _, where, _), alike in sorted(groups.items(), key=lambda item: list(Verdict).index(item[0][0])):
        more = f" and {len(alike) - TASKS_NAMED:,} more" if len(alike) > TASKS_NAMED else ""
        click.echo(f"{verdict}: {', '.join(cell(one.task) for one in alike[:TASKS_NAMED])}{more}")
        click.echo(f"  {where}{': ' if where else ''}{cell(alike[0].finding.why)}")
    for kind in sorted(missing_kinds):
        click.echo(f"{Verdict.UNHANDLED}: the schedules of kind {kind!r}")
        click.echo("  they would not fire. Keep a handler for that kind, or delete them: see `actonce schedules list`")
    counts = ", ".join(f"{verdict} {count:,}" for verdict, count in _counts(checked).items() if count)
    click.echo(f"open tasks: {len(checked):,}" + (f" ({counts})" if counts else ""))
    _print_legend(checked)
    if as_cells is not None:
        for refusal in as_cells.refusals:
            click.echo(f"refused: {cell(refusal.what)}\n  {cell(refusal.cure)}")
        for text in as_cells.unchecked:
            click.echo(f"unchecked: {cell(text)}")
        click.echo(f"refused in cells: {len(as_cells.refusals)}")

"""Finds the health warnings that need an operator, such as a partition, a duplicate name or a wrong clock. Read-only.

`troubles` collects them. Each other generator checks one subject, and yields nothing while all is well. A warning gives
the fact, the consequence and the action. docs/operations/runbook.md has those that need more.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from actonce.core.problems import Problem
from actonce.engine.census import OVERDUE_S
from actonce.engine.engine import Engine
from actonce.facade.status import (
    absences,
    archive,
    availability,
    blobs,
    code,
    copies,
    elections,
    encryption,
    findings,
    versions,
)
from actonce.facade.status.effects import cause_of
from actonce.facade.status.findings import Findings
from actonce.facade.status.steps import finish
from actonce.features.cells import errands
from actonce.features.effects.supplied import RESULT_HINT
from actonce.features.memory.service import Memory
from actonce.features.schedules.scheduler import MISSED_AFTER_S, mesh_wall
from actonce.mesh.condition import Condition
from actonce.mesh.membership import Membership
from actonce.mesh.views import Views
from actonce.model.agent import Agent
from actonce.model.schedule import occurrence_text
from actonce.model.sources import POLLER
from actonce.storage.dormant import KEPT_MAX
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.contenders import declared
from actonce.tasks.intake.admission import Limit
from actonce_crdt import State, stamp_wall_s

NEARLY = 0.8
"""Warn at this share of a resource that is never freed: client ids, memory places, text edits. For client ids that
leaves years of restarts.
"""
RENEW = (
    "stop all replicas, run `actonce journal export` on one and `actonce journal import --renew` into an empty "
    "folder, start that one with --new, and start the others with --join on empty folders."
)

BYTES_SHARE = 0.5
"""Warn at this share of the largest document that can be transferred."""

SLOW_DISK_SHARE = 1 / 40
"""Warn if most commits take this share of `disk_stall_s`: 100 ms by default."""

DENIAL_S = 10.0
"""How long a refusal counts: well over the longest pause between two dial attempts."""


def troubles(engine: Engine, found: Findings | None = None) -> Iterator[Problem]:
    """All current warnings of this module, of sinks and of sources. Without `found`, that is read in this turn."""
    found = found or finish(findings.read(engine))
    if missing := availability.warning(engine):
        yield Problem(absences.MISSING, missing, implies=absences.keys(engine))
    yield from journals(engine)
    yield from disk(engine)
    yield from engine.cell.warnings()
    yield from errands.warnings(engine.services.for_cells)
    yield from archive.warnings(engine.ledger.archive, engine.archive_sync.progress)
    yield from names(engine.views, engine.world.now())
    yield from versions.warnings(engine.ledger, engine.membership, engine.versions)
    yield from encryption.warnings(engine.world.transport)
    yield from doubts(engine, found.undecided)
    yield from skipped(found.skipped)
    yield from engine.services.endpoints.backing_off()
    yield from engine.services.endpoints.rejecting()
    yield from clocks(engine)
    yield from schedules(engine)
    yield from engine.scheduler.standstills.warnings(found.blockers)
    yield from placements(engine.agent, engine.membership)
    yield from code.warnings(engine)
    yield from handlers(engine)
    yield from held(found.held)
    yield from deadlocks(engine)
    yield from engine.engine_stalls.warnings()
    yield from engine.stall_holds.warnings()
    yield from engine.listeners.warnings()
    yield from engine.services.polls.warnings()
    yield from blobs.warnings(engine)
    yield from copies.warnings(engine)
    yield from late(engine.ledger.state)
    yield from held_floor(engine.ledger)
    yield from ids(engine.ledger)
    yield from memory(engine.memory)
    yield from size(engine.ledger)
    if not engine.follow:
        yield from engine.admission.warnings()
        if engine.admission.gauges[Limit.DISK].is_near:
            yield from archive.lasting_warnings(engine.ledger)


def journals(engine: Engine) -> Iterator[Problem]:
    """Warn if this replica's journal was damaged, or is an older copy of itself, which only peers can reveal."""
    if engine.damage:
        yield Problem(
            "damaged journal",
            f"{engine.damage}. This replica acts only once it has synced with a replica that has the lost "
            "entries. Keep one reachable, and check the disk.",
        )
    elif engine.ledger.forgotten and not engine.begins:
        yield Problem(
            "rolled back journal",
            f"peers hold {engine.ledger.forgotten} entries of this replica that its journal had lost. Its "
            "disk was rolled back, so it may have forgotten votes and permits. Stop it, move its --data "
            "folder aside, and start it with --join.",
        )


def disk(engine: Engine) -> Iterator[Problem]:
    """Warn of a disk that is slow, but not so slow that `conditions.py` reports it as stalled."""
    slow_s = SLOW_DISK_SHARE * engine.settings.disk_stall_s
    if engine.world.journal.commits.typical_s >= slow_s and Condition.DISK_STALLED not in engine.membership.condition:
        yield Problem(
            "slow disk",
            f"replica {engine.me.name} has a slow disk: most commits take over {slow_s * 1000:.0f} ms. Steps, posts "
            "and votes wait for them. Check the host's load, or move its --data folder to a faster disk.",
        )


def late(state: State) -> Iterator[Problem]:
    """Warn of tasks from a replica that was absent for longer than outcomes are retained.

    They may have run already, so an operator decides whether they run.
    """
    tasks = state.late
    if tasks:
        by = ", ".join(sorted({task.author for task in tasks.values()}))
        yield Problem(
            "late tasks",
            f"{len(tasks)} tasks arrived after their outcomes may have been forgotten (submitted at {by}, "
            f"such as {min(tasks)}). They may have run already, so they do not start. Run it with `actonce "
            f"dead retry {shlex.quote(min(tasks))}`, or discard it with `actonce dead drop {shlex.quote(min(tasks))}`.",
        )


def held_floor(ledger: Ledger) -> Iterator[Problem]:
    """Warn if the compaction watermark does not rise, because it cannot list all the old tasks that still wait."""
    if ledger.dormant.holds_floor:
        yield Problem(
            "held floor",
            f"more than {KEPT_MAX:,} tasks have waited for longer than forget_after_s. Finished tasks are kept beyond "
            "their retention until fewer do. Watch the free disk space, or cancel the oldest.",
        )


def ids(ledger: Ledger) -> Iterator[Problem]:
    """Warn before the client ids run out. Every process that ever wrote keeps one, and compaction removes none."""
    document = ledger.document
    known = document.client_count
    most = document.limits.known_clients_max
    if known >= NEARLY * most:
        yield Problem(
            "process ids",
            f"the document holds {known:,} of at most {most:,} process ids. At the limit, a restarted replica "
            f"is refused. To free them, {RENEW}",
        )


def memory(service: Memory) -> Iterator[Problem]:
    """Warn before `ctx.memory` runs out of text edits. Removing values frees none."""
    texts = service.texts.document
    if texts.used >= NEARLY:
        yield Problem(
            "text edits",
            f"the edit history of texts in memory is {texts.used:.0%} full. At the limit, edits are refused. To "
            f"free it, {RENEW}",
        )


def size(ledger: Ledger) -> Iterator[Problem]:
    """Warn before the document outgrows one update. It could then neither go to a joining replica nor be read back."""
    most = ledger.document.limits.update_bytes_max
    if ledger.snapshot_bytes >= BYTES_SHARE * most:
        action = "Finish or cancel open tasks. Finished ones leave the document, whatever their retention."
        yield Problem(
            "document size",
            f"the document uses {ledger.snapshot_bytes >> 20} of at most {most >> 20} MiB. Beyond the limit "
            f"it cannot be sent to a joining replica or read back. {action}",
        )


def denials(views: Views, now: float) -> list[tuple[str, str]]:
    """The addresses that refused this replica recently, each with its reason."""
    return [
        (address, reason)
        for address, reason in sorted(views.denials.items())
        if now - views.denied_at.get(address, now) < DENIAL_S
    ]


def refusals(engine: Engine) -> list[Problem]:
    """Why a replica that has not caught up is kept out, and does not start alone either."""
    facts = [_refusal(address, reason) for address, reason in denials(engine.views, engine.world.now())]
    if engine.membership.view.members and engine.world.now() - engine.membership.denied_at < DENIAL_S:
        facts.append(
            Problem(
                "does not start alone",
                "this replica does not start alone while a peer refuses it. That peer may be acting, and tasks "
                "would run twice. If another mesh now uses that address, move one of the two to another "
                "address.",
            )
        )
    return facts


def _refusal(address: str, reason: str) -> Problem:
    return Problem(
        f"refused by: {address}",
        f"{address} refuses this replica: {reason}. They cannot sync. Fix that cause, or correct the --join address.",
    )


def names(views: Views, now: float) -> Iterator[Problem]:
    """Warn if another live replica has this replica's name, or the name of one of its peers."""
    for address, reason in denials(views, now):
        if reason.startswith("name taken"):
            yield Problem(
                f"name taken: {address}",
                f"{address} refuses this replica: {reason}. Only one replica of a name can be a member. Stop "
                "one of the two, or give it another --name and --data.",
            )


def doubts(engine: Engine, undecided: list[str]) -> Iterator[Problem]:
    """Warn of in-doubt effects that wait for a decision, including those that a replica still tries to resolve."""
    if undecided:
        more = f", and {len(undecided) - 1} more" if len(undecided) > 1 else ""
        for_many = " With --effect NAME or --sink NAME in place of the id, it answers all of one name." if more else ""
        yield Problem(
            "doubts",
            f"effect {undecided[0]} is in doubt{more}. Its task waits until a lookup or a safe resend resolves it. "
            "If neither is possible, check at the sink whether it happened, then run "
            f"`actonce doubts resolve {shlex.quote(undecided[0])}` with --posted, --resend or --skip. {RESULT_HINT}"
            f"{for_many}{cause_of(engine, undecided[0])}",
        )


def skipped(count: int) -> Iterator[Problem]:
    """Warn of in-doubt effects that a policy gave up. Their tasks may have succeeded, so nothing else shows them."""
    if count:
        yield Problem(
            "skipped posts",
            f"{count:,} {'post was' if count == 1 else 'posts were'} skipped in doubt and may be missing. List them "
            "with `actonce doubts list --skipped`, check at the sink, then run `actonce doubts resolve "
            "--all-skipped` with --resend, --posted or --skip.",
        )


def clocks(engine: Engine) -> Iterator[Problem]:
    """Warn of stamps from the future, which show that one of two clocks is wrong. Safety does not depend on clocks.

    A replica whose clock the others have outvoted stamps its entries with their time (`mesh/clock_vote.py`). Its wrong
    clock then shows only in its heartbeats.
    """
    world = engine.world
    latest_s = {author: stamp_wall_s(stamp) for author, stamp in engine.ledger.drifted.items()}
    for name, peer in engine.membership.peers.items():
        is_own_clock_outvoted = world.wall_base is not None
        if peer.linked and (peer.has_wrong_clock or is_own_clock_outvoted):
            latest_s[name] = max(latest_s.get(name, 0.0), peer.wall_s)
    for author, time_s in sorted(latest_s.items()):
        ahead_s = time_s - world.host_wall()
        if ahead_s * 1000 <= engine.ledger.clock.drift_max_ms:
            continue  # time has caught up with it
        if author == engine.me.name:
            yield Problem(
                f"clock: {author}",
                f"the local clock is {about(ahead_s)} behind the stamps in this replica's journal. Delays, "
                "schedules and report times may be off. Correct the clock (NTP), unless it was ahead when they "
                "were written.",
            )
        else:
            suspects = (engine.me.name, author)  # either clock may be the wrong one
            advice = elections.restart_advice(engine, "Then restart the replica on that host.", suspects)
            yield Problem(
                f"clock: {author}",
                f"stamps of {author} are {about(ahead_s)} ahead of the local clock. Delays, schedules and "
                f"report times may be off. Correct the wrong clock (NTP). {advice}",
            )


def schedules(engine: Engine) -> Iterator[Problem]:
    """Warn of a schedule whose mark, the time up to which its occurrences are handled, is in the future.

    That happens when a clock was ahead. The mark cannot be moved back: otherwise a slow clock would restart occurrences
    that were done and forgotten.
    """
    wall = mesh_wall(engine.world, engine.membership)
    if engine.follow:
        return
    for name in sorted(engine.agent.schedules):
        mark = engine.ledger.state.marks.get(name)
        if mark is not None and mark.slot > wall + MISSED_AFTER_S:
            yield Problem(
                f"schedule ahead: {name}",
                f"schedule {name!r} is stalled until {occurrence_text(mark.slot)}. A clock was ahead when it "
                "advanced, or the clocks are behind now, so no occurrence starts before then. Correct the "
                "clock (NTP) and wait, or rename the schedule to restart it.",
            )


def placements(agent: Agent, membership: Membership) -> Iterator[Problem]:
    """Warn of a kind whose region has no replica, or whose placement differs between replicas."""
    members = membership.in_play()
    for kind, spec in sorted(agent.tasks.items()):
        found = declared(membership, kind)
        if len(found) > 1:
            placements_text = " and ".join(found)
            yield Problem(
                f"placements differ: {kind}",
                f"replicas disagree on the placement of {kind!r}: {placements_text}. Only tasks that have the "
                "same owner under each placement run. Deploy the same version to all replicas.",
            )
        region = spec.placement.region
        if region and all(member.traits.region != region for member in members):
            yield Problem(
                f"empty region: {kind}",
                f"no replica is in region {region!r}, the home of {kind!r}. Other replicas take its tasks "
                f"after {spec.stand_in_after_s:g} s. Start a replica with --region {region}.",
            )


def handlers(engine: Engine) -> Iterator[Problem]:
    """Warn of open tasks and schedules of a kind that no live replica handles, for example after a rollback."""
    if engine.follow:
        return
    members = engine.membership.in_play()

    def has_live_handler(kind: str) -> bool:
        return any(map(engine.membership.able(kind), members))

    for kind, count in sorted(engine.ledger.tasks.counts().items()):
        if not kind.startswith(POLLER) and not has_live_handler(kind):
            yield Problem(
                f"no handler for tasks: {kind}",
                f"no live replica has a handler for kind {kind!r}. {count} tasks wait for one. Start a replica "
                "that has it, or cancel them.",
            )
    for kind in engine.due_schedules.kinds_without(has_live_handler):
        yield Problem(
            f"no handler for schedules: {kind}",
            f"no live replica has a handler for kind {kind!r}, so its schedules do not fire. Start a replica that has "
            "it, or delete them: see `actonce schedules list`.",
        )


def held(tasks: list[str]) -> Iterator[Problem]:
    """Warn of tasks whose records do not fit the deployed code, and which wait for another deploy."""
    if tasks:
        count = "1 task is" if len(tasks) == 1 else f"{len(tasks):,} tasks are"
        yield Problem(
            "held tasks",
            f"{count} held because the deployed code does not fit what was recorded, such as {min(tasks)}. Roll back "
            "or deploy a fix. `actonce tasks --waiting-for deploy` lists them; `actonce dead retry` runs one anyway.",
        )


def deadlocks(engine: Engine) -> Iterator[Problem]:
    """Warn of tasks that wait for each other, where no gather is refused because a handler might still give up."""
    if cycles := engine.deadlocks.cycles(OVERDUE_S):
        yield Problem(
            "deadlock",
            f"tasks wait for each other: {min(cycles)}. None goes on, unless a handler gives up its gather. Cancel "
            "one of them, and give the children another kind, key or conversation.",
        )


def about(seconds: float) -> str:
    """A duration of at least a minute, rounded for reading."""
    minutes = round(seconds / 60)
    return f"{minutes} minutes" if minutes < 120 else f"{round(minutes / 60)} hours"

"""Builds the answers of `actonce status`, `explain` and `schedules`, and the rows of tasks and effects. Read-only.

The results are JSON-like dictionaries, whose types are in `results.py`. The other modules of this package each supply
one part. Everything is told as this replica knows it. A *follower* (`engine.follow`) only reads, and does not know
which replicas are live. A member is *settled* once it has caught up after its start, and acts only from then on.

`degraded` gives the health warnings, each with its fact, consequence and action. A *wait reason* is a sentence that
says why an open task does not run.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from actonce.core.attributes import attributes_of
from actonce.core.ownership import Member, View, owner
from actonce.core.placement import SPREAD, Placement
from actonce.core.problems import Problem
from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.facade.status import (
    absences,
    archive,
    availability,
    blobs,
    bootstrap,
    conditions,
    control,
    copies,
    counts,
    elections,
    encryption,
    findings,
    followers,
    outages,
    overload,
    pairs,
    versions,
    wait_reasons,
)
from actonce.facade.status import quotas as quota_report
from actonce.facade.status import waits as wait_report
from actonce.facade.status.blobs import show_value
from actonce.facade.status.diagnostics import traceback_at, without_diagnostics
from actonce.facade.status.findings import Findings
from actonce.facade.status.health import refusals, troubles
from actonce.facade.status.overdue import overdue
from actonce.facade.status.previews import turn_preview
from actonce.facade.status.results import (
    AdmissionRow,
    Explanation,
    PostRow,
    ReplicaRow,
    ScheduleRow,
    Status,
    ViewStatus,
)
from actonce.facade.status.states import EFFECT_STATES, TASK_STATES, effect_state, outcome_state
from actonce.facade.status.steps import Steps, finish
from actonce.facade.status.token_usage import usage_by_model
from actonce.features.effects.refusals import Refusals
from actonce.features.effects.supplied import late_results
from actonce.features.replay.recorded import describe_step, is_bookkeeping, moment_of
from actonce.features.schedules.scheduler import mesh_wall
from actonce.mesh.bootstrap import Obstacle
from actonce.mesh.condition import UNFIT
from actonce.mesh.peers import Peer
from actonce.model.outages import error_of
from actonce.model.schedule import occurrence_text
from actonce.rows import TaskRow
from actonce.tasks.readiness import Wait, waits
from actonce.tasks.turns.queues import placement_key
from actonce_crdt import (
    Cancel,
    Claim,
    Cool,
    Cursor,
    Done,
    Doubt,
    EffectState,
    Gift,
    Grant,
    Intent,
    Mark,
    Origin,
    Passed,
    Policy,
    Receipt,
    Record,
    Release,
    Reopen,
    Share,
    Shut,
    Signal,
    Step,
    Switch,
    Task,
    TaskState,
    Ticket,
    Trace,
    Try,
    Turn,
    Unknown,
    Waiting,
    Written,
    stamp_wall_s,
)

DOUBT_WORDS = {"sending": "was about to send again", "open": "is in doubt about", "refused": "could not post"}
"""How `explain` words a `Doubt` entry that resolves nothing, by its field `settled`."""
NOTES_SHOWN = 20
"""`status` shows this many of the engine's latest notes."""


def degraded(engine: Engine) -> list[str]:
    """The texts of all health warnings, read in one turn."""
    return list(map(str, finish(read_problems(engine))))


def read_problems(engine: Engine) -> Steps[list[Problem]]:
    """All health warnings, read in steps."""
    found = yield from findings.read(engine)
    return problems(engine, found)


def problems(engine: Engine, found: Findings) -> list[Problem]:
    """All health warnings; empty when the replica is healthy."""
    membership = engine.membership
    facts = [displacement] if (displacement := engine.world.journal.displacement) else []
    facts += [*overload.warnings(engine), *conditions.warnings(engine)]
    facts += engine.isolation.warnings(advice=overload.advice(engine, (), "Restore it or the network."))
    facts += followers.degraded(engine)
    awaited_upgrades = engine.versions.awaited_upgrades()
    if awaited_upgrades:
        outdated = Problem("outdated mesh", versions.outdated_mesh_warning(awaited_upgrades), implies=["not settled"])
        facts.insert(0, outdated)  # a 503 quotes the first warning
    if engine.follow:
        return [*facts, *troubles(engine, found)]
    if not awaited_upgrades:
        facts += _start_warnings(engine)
    facts += _contact_warnings(engine)
    facts += elections.degraded(engine)
    facts += pairs.degraded(engine)
    if membership.leaving:
        facts.append(
            Problem("leaving", "this replica is leaving. It takes no new work. Wait for its running tasks to finish.")
        )
    return [
        *facts,
        *control.degraded(engine.controls, engine.control),
        *quota_report.warnings(engine),
        *troubles(engine, found),
    ]


def _start_warnings(engine: Engine) -> list[Problem]:
    """Warn if the replica has not joined a mesh since its start: it bootstraps, catches up, or has gone on alone."""
    membership = engine.membership
    if engine.bootstrap.is_active:
        # Each obstacle has another cure, so each is told. None is over before the bootstrap is.
        obstacles = {obstacle: f"bootstrapping: {obstacle.name.lower()}" for obstacle in Obstacle}
        key = obstacles[engine.bootstrap.waiting().obstacle]
        waiting = Problem(key, bootstrap.warning(engine.bootstrap), implies=obstacles.values())
        return [waiting, *refusals(engine), *engine.link_router.unanswered()]
    if membership.settled is None:
        return _unsettled_warnings(engine)
    if membership.settled.name == "ALONE" and not _is_in_a_peers_view(engine):
        action = overload.advice(engine, (), availability.BRING_BACK)
        return [
            Problem(
                "acted alone",
                "this replica has acted alone since its start: the replicas of its last view did not appear. If "
                f"they are still up, unguarded tasks may run twice. {action}",
            )
        ]
    return []


def _is_in_a_peers_view(engine: Engine) -> bool:
    return any(peer.view and engine.me in peer.view.members for peer in engine.membership.peers.values())


def _unsettled_warnings(engine: Engine) -> list[Problem]:
    """Say whom a replica that has not caught up is waiting for, and why it cannot reach them."""
    view = engine.membership.view
    last_peers = sorted(member.name for member in view.members | view.lingering if member.name != engine.me.name)
    peers_text = f"its last view: {', '.join(last_peers)}" if last_peers else "any settled replica"
    refused = refusals(engine)
    unanswered = engine.link_router.unanswered()
    is_every_join_unanswered = 0 < len(engine.link_router.joins) == len(unanswered)
    expects_peers = bool(last_peers or refused) or is_every_join_unanswered
    action = overload.advice(engine, last_peers, "Check that they are up and reachable.")
    if not expects_peers:
        action = followers.begin(engine)
    warning = f"not settled: this replica has not synced with {peers_text}. It does not act until it has. {action}"
    return [Problem("not settled", warning), *refused, *unanswered]


def _contact_warnings(engine: Engine) -> Iterator[Problem]:
    """Warn of members that are silent, or whose promise this replica needs and lacks (see `core/ownership.py`)."""
    membership = engine.membership
    is_settled = membership.settled is not None
    if is_settled:
        for member in sorted(membership.required()):
            if warning := _missing_promise(engine, member):
                yield warning
    for member in sorted(membership.view.lingering):
        action = overload.advice(engine, [member.name], "If this recurs, check its host, its load and the network.")
        yield Problem(
            f"silent: {member.name}",
            f"{_whom(engine, member)} is silent and may be dead. Its tasks wait until the failover timeout ends. "
            f"{action}",
            implies=absences.keys(engine),
        )
    if is_settled and engine.world.now() >= membership.act_until():
        since = engine.world.now() - engine.settings.contact_window_s
        quiet = [peer.member.name for peer in membership.peers.values() if peer.contact <= since]
        awaited = {member.name for member in membership.others_in_play()}.intersection(quiet)
        action = overload.advice(engine, awaited, "If this lasts, check the network and the load of the hosts.")
        yield Problem(
            "no recent contact",
            "contact with the other members is not recent. This replica claims no tasks and sends no effects "
            f"for now. {action}",
        )


def _missing_promise(engine: Engine, member: Member) -> Problem | None:
    """Return a warning if this member has not confirmed that it counts this replica as live."""
    peer = engine.membership.peers.get(member.name)
    if member.name == engine.me.name:
        return Problem(
            "earlier process",
            f"an earlier view lists {_whom(engine, member)}. This replica does not act until that process "
            "is declared dead. Wait a few seconds.",
        )
    if peer is None or not peer.linked:
        action = overload.advice(engine, [member.name], "If this lasts, check the network.")
        return Problem(
            f"no link: {member.name}",
            f"no link to {member.name}. This replica cannot act until the link is back or {member.name} is "
            f"declared dead. {action}",
        )
    if not peer.promises(engine.me):
        return Problem(
            f"no promise: {member.name}",
            f"{member.name} does not list this replica as live. This replica cannot act until it does. If "
            f"this lasts, check the status of {member.name}.",
        )
    return None


def _whom(engine: Engine, member: Member) -> str:
    own = member.name == engine.me.name
    return f"this replica's earlier process (incarnation {member.incarnation})" if own else member.name


def may_act(engine: Engine) -> bool:
    """Whether the replica may claim tasks and send effects now."""
    if engine.gate.shut or engine.world.journal.displacement:
        return False
    return engine.world.now() < engine.membership.act_until()


def status(engine: Engine) -> Status:
    """The overview, read in one turn."""
    return finish(read_status(engine))


def read_status(engine: Engine) -> Steps[Status]:
    """The overview. Durations are in seconds, and ages are relative to now."""
    membership = engine.membership
    ledger = engine.ledger
    tasks = yield from counts.tasks(engine, partial(task_state, engine))
    overdue_rows = yield from overdue(engine)
    effects = yield from counts.effects(ledger, effect_state)
    doubts = yield from counts.doubts(ledger)
    warnings = yield from read_problems(engine)
    return {
        "agent": engine.agent.name,
        "replica": engine.me.name,
        "incarnation": engine.me.incarnation,
        "settled": membership.settled.value if membership.settled else None,
        "acting": may_act(engine),
        "degraded": list(map(str, warnings)),
        "availability": availability.status(engine),
        "notices": list(outages.notices(engine)),
        "view": view_facts(membership.view),
        "replicas": [
            _self_facts(engine),
            *(_peer_facts(engine, peer) for _, peer in sorted(membership.peers.items())),
            *followers.neighbours(engine.dissemination, engine.world.now()),
        ],
        "overlay": followers.facts(engine),
        "encryption": encryption.status(engine.world.transport),
        "tasks": {name: tasks[name] for name in TASK_STATES},
        "effects": {name: effects[name] for name in EFFECT_STATES},
        "doubts": doubts,
        "roster": elections.roster_facts(engine),
        "upgrade": versions.upgrade(ledger, engine.versions),
        "orders": control.in_force(engine.controls, engine.control),
        "slots": {"all": engine.executor.slots.size, "free": engine.executor.free},
        "slot_shortages": [
            engine.executor.slots.shortage(pool, count)
            for pool in engine.executor.slots.pools
            if (count := engine.claims.awaiting_slot(pool))
        ],
        "overdue": overdue_rows,
        "quotas": quota_report.overview(engine),
        "home_uses": [
            {"kind": kind, "what": use.what, "cure": use.cure, "task": task, "name": name}
            for (kind, use), (task, name) in sorted(engine.services.memory.home_uses.copy().items())
        ],
        "document": {"entries": ledger.document.entry_count, "digest": ledger.digest.hex()},
        "admission": limits(engine),
        "blobs": blobs.status(engine),
        "copies": copies.status(engine),
        "archive": archive.status(ledger.archive, engine.archive_sync.progress),
        "locks": pairs.facts(engine),
        "sources": engine.listeners.facts() | engine.services.polls.facts(),
        "ignored": {source: dict(counts) for source, counts in engine.services.for_sources.ignored.items()},
        "stalls": engine.engine_stalls.status(),
        "gossip": dict(sorted(engine.gossip.counts.items())),
        "notes": [f"{moment(at)} {text}" for at, text in list(engine.notes)[-NOTES_SHOWN:]],
    }


def limits(engine: Engine) -> dict[str, AdmissionRow]:
    """The admission limits, as of the last tick."""
    admission = engine.admission
    return {
        limit.value: AdmissionRow(
            used=gauge.used, allowed=gauge.allowed, reached=gauge.reached, refused=admission.refused[limit]
        )
        for limit, gauge in admission.gauges.items()
    }


def _self_facts(engine: Engine) -> ReplicaRow:
    if engine.follow:
        state = "self, only follows"
    elif engine.membership.settled is None:
        state = "self, unsettled"
    else:
        state = "self"
    return {"name": engine.me.name, "incarnation": engine.me.incarnation, "state": state}


def _peer_facts(engine: Engine, peer: Peer) -> ReplicaRow:
    membership = engine.membership
    age = engine.world.now() - peer.contact
    state = "gone"
    if peer.member in membership.view.members:
        state = "member"
    elif peer.member in membership.view.lingering:
        state = "silent"
    elif peer.linked and peer.condition & UNFIT:
        state = "excluded"
    elif peer.linked:  # a process that hangs keeps its links
        state = "joining" if age < engine.settings.contact_window_s else "silent"
    return {
        "name": peer.member.name,
        "incarnation": peer.member.incarnation,
        "state": state,
        "linked": peer.linked,
        "contact_age_s": round(age, 3) if age < 1e9 else None,  # the age is infinite while there is no contact
        "view": view_facts(peer.view) if peer.view else None,
        "address": peer.metadata.address if peer.metadata else "",
        "version": peer.metadata.version if peer.metadata else None,
        "leaving": peer.leaving,
    }


def view_facts(view: View) -> ViewStatus:
    """A view by names."""
    return {
        "number": view.number,
        "members": sorted(member.name for member in view.members),
        "lingering": sorted(member.name for member in view.lingering),
    }


def task_state(engine: Engine, task: str, state: TaskState) -> str:
    """Return the state that reports show for a task, one of `TASK_STATES`."""
    if state.done is not None:
        return outcome_state(state.done)
    if task in engine.claims.sleepers.asleep or wait_report.conditions(engine, state):
        return "held"
    if state.tries is not None and outages.reason(engine, state):
        return "waiting"
    claim = state.standing
    # A follower cannot tell which replicas are live, so it trusts every claim.
    has_live_holder = engine.follow or engine.claims.holders(state) & engine.membership.in_play()
    if claim is None or not has_live_holder:
        # `_held` would find a paused kind too, but this check is faster, which counts in a large backlog.
        is_kind_paused = state.task is not None and engine.controls.held(state.task.kind)
        return "held" if is_kind_paused or _held(engine, state) is not None else "open"
    if wait_reasons.held_by_control(engine, state) is not None or wait_reasons.held_by_turn(engine, state) is not None:
        return "held"
    runs_here = task in engine.executor.running
    if not runs_here and elections.undecided(engine, state):
        return "waiting"  # for a majority
    has_failed_under_this_claim = state.tries is not None and state.tries.epoch == claim.epoch
    if has_failed_under_this_claim and not engine.executor.is_at_work(task):
        return "waiting"  # for its next attempt
    return "running"


def task_row(engine: Engine, submission: Task, state: TaskState) -> TaskRow:
    """One task, for a listing."""
    task = submission.key
    claim = state.claim
    why = wait_reasons.person(engine, task) or wait_reasons.sink(engine, task) or _held(engine, state)
    return {
        "task": task,
        "state": task_state(engine, task, state),
        "submitted": moment(stamp_wall_s(submission.stamp)),
        "ended": moment(stamp_wall_s(state.done.stamp)) if state.done else None,
        "claimed_by": claim.claimant[0] if claim else None,
        "epoch": claim.epoch if claim else None,
        "retries": state.attempts,
        "deaths": state.deaths,
        "result": show_value(state.done.result) if state.done else None,
        "waits": why or wait_reasons.held_by_rate(engine, task) or elections.waits(engine, state),
        "waiting_for": wait_report.rows(engine, state),
        "replaced": _is_replaced(engine, task, state),
        "attributes": attributes_of(state),
        **turn_preview(engine.ledger, state),
    }


def post_row(key: str, effect: EffectState) -> PostRow:
    """One effect, for a listing."""
    intent = effect.intent
    return {
        "effect": key,
        "state": effect_state(effect),
        "doubt": effect.doubt.settled if effect.doubt else None,
        "sink": intent.sink if intent else None,
        "body": show_value(intent.body) if intent else None,
        "by": effect.receipt.author if effect.receipt else None,
        "receipt": show_value(effect.receipt.receipt) if effect.receipt else None,
    }


def schedules(engine: Engine) -> list[ScheduleRow]:
    """Schedules by name: their rules, the next occurrence, and the mark up to which all occurrences are handled."""
    rows: list[ScheduleRow] = []
    wall = mesh_wall(engine.world, engine.membership)
    for name, schedule in sorted(engine.agent.schedules.items()):
        mark = engine.ledger.state.marks.get(name)
        members = engine.membership.in_play()
        able = engine.membership.able(schedule.kind)
        keeper = owner(schedule.kind, members, able)
        search_from = max(int(wall), mark.slot if mark else 0)  # the mark is in the future if a clock was ahead
        rows.append(
            {
                "schedule": name,
                "when": schedule.rhythm.describe(),
                "missed": schedule.missed,
                "overlap": schedule.overlap,
                "next": occurrence_text(next(schedule.rhythm.occurrences(search_from))),
                "settled_up_to": occurrence_text(mark.slot) if mark is not None else None,
                "kept_by": keeper.name if keeper else None,
            }
        )
    return rows


def explain(engine: Engine, task: str) -> Explanation | None:
    """The history of a task: who claimed it, when, and why. None if the task is unknown here.

    Raises:
        ArchiveDamaged: the task's row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    if state.task is None:
        return None
    members = engine.membership.in_play() if not engine.follow else frozenset()
    able = engine.membership.able(state.task.kind)
    placement = engine.agent.tasks[state.task.kind].placement if state.task.kind in engine.agent.tasks else SPREAD
    ranked = _ranking(placement_key(task, state), members, placement)
    current_owner = owner(placement_key(task, state), members, able, placement)
    view = engine.ledger.view_of(task)
    records = list(map(Refusals(view).entry, view.history(task)))
    notes = {(at, text) for at, text in engine.notes if task in text}
    notes.update(wait_reasons.noted(engine, state, records), wait_report.unread(engine, task))
    last_failed_attempt = state.tries if state.attempts else None
    return {
        "task": task,
        "state": task_state(engine, task, state),
        "payload": show_value(state.task.payload),
        "result": show_value(state.done.result) if state.done else None,
        "rank": [f"{member.name}{'' if able(member) else ' (cannot take it)'}" for member in ranked],
        "owner_now": current_owner.name if current_owner else None,
        "guard": elections.guard_facts(engine, task, state),
        "held": (held := _held(engine, state)),
        "waits": wait_reasons.waits(engine, task, state, current_owner) if held is None else None,
        "waiting_for": wait_report.rows(engine, state),
        "replaced": _is_replaced(engine, task, state),
        "attributes": attributes_of(state),
        "takes_result": late_results(engine.ledger, task),
        "views": wait_reasons.views(engine) if state.done is None and not engine.follow else [],
        "story": [_story_line(record) for record in without_diagnostics(records) if not is_bookkeeping(record)],
        "traceback": traceback_at(records, state.done or last_failed_attempt),
        "notes": [f"{moment(at)} {text}" for at, text in sorted([*notes, *quota_report.waits(engine, task)])],
        "usage": usage_by_model(records),
    }


def _is_replaced(engine: Engine, task: str, state: TaskState) -> bool:
    """Whether the task was dropped because the user of a chat has replaced its turn."""
    return state.done is not None and state.done.how == "dropped" and engine.replacements.is_replaced(task)


def _wait(engine: Engine, state: TaskState) -> Wait | None:
    """What an open task waits for before any replica may claim it."""
    if state.done is not None or state.task is None or state.standing is not None:
        return None
    return waits(state, engine.ledger.task, engine.world.wall() * 1000)


def _held(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of an open task that is held by an outage, a time, a signal, a task or a control command."""
    if reason := outages.reason(engine, state) or wait_report.reason(engine, state):
        return reason
    wait = _wait(engine, state)
    if wait is None:
        return wait_reasons.held_by_turn(engine, state) or wait_reasons.held_by_control(engine, state)
    if wait.on:
        return wait_reasons.held_by_task(engine, wait.on)
    return f"waits until {moment(wait.until_ms / 1000)}"


def _ranking(task: str, members: frozenset[Member], placement: Placement) -> list[Member]:
    """Return the members in the order in which they would own the task, whether or not they can run it."""
    left = set(members)
    ranked = []
    while left:
        first = owner(task, left, lambda member: True, placement)
        assert first is not None
        ranked.append(first)
        left.remove(first)
    return ranked


def _story_line(record: Record) -> str:
    return f"{moment(stamp_wall_s(record.stamp))} {record.author} {describe_record(record)}"


def describe_record(record: Record) -> str:
    """What the author of an entry about a task did."""
    return " ".join(_words(record))


def _words(record: Record) -> Iterator[str]:
    match record:
        case Task():
            yield "accepted it"
        case Policy():
            yield "set it to interrupt the turn ahead of it" if record.interrupts else "noted its further terms"
        case Ticket():
            yield "gave its place back" if record.returned else "gave it a place within its concurrency limit or rate"
        case Origin():
            yield f"noted that it descends from conversation {record.conversation}"
        case Trace():
            yield f"got the trace context {record.traceparent}"
        case Turn():
            yield f"queued it in the conversation {record.conversation}"
        case Claim():
            name, incarnation = record.claimant
            what = f"delegated it to {name}" if record.holder else "claimed it"
            yield f"{what}: epoch {record.epoch}, incarnation {incarnation}"
        case Try():
            yield f"failed attempt {record.attempt} (epoch {record.epoch}): {error_of(record)}"
        case Done():
            verb = "finished it" if record.ok else "ended it without a result"
            yield f"{verb} (epoch {record.epoch}) {record.how}".rstrip()
        case Intent():
            yield f"was about to post {record.key} to {record.sink} (epoch {record.epoch})"
        case Receipt():
            yield f"has the receipt of {record.key} (epoch {record.epoch})"
        case Doubt():
            yield f"{DOUBT_WORDS.get(record.settled, 'resolved the in-doubt effect')} {record.key}: {record.settled}"
            yield f"(epoch {record.epoch})"
        case Step():
            yield f"{describe_step(record)} (epoch {moment_of(record)[0]})" if record.name else "forgot all steps"
        case Waiting() | Signal():
            yield wait_report.story(record)
        case Passed():
            yield f"counted the processes that died with it, up to epoch {record.epoch}: {record.deaths}"
        case Cancel():
            yield "cancelled it"
        case Reopen():
            yield "requested a retry"
        case Mark():
            yield f"handled all occurrences up to {occurrence_text(record.slot)}"
        case Cursor():
            yield f"read source {record.key} up to cursor {record.number} (epoch {record.epoch})"
        case Grant():
            yield f"granted epoch {record.epoch} to {record.claimant}, incarnation {record.incarnation}"
            yield f"(roster {record.roster}{f', over epoch {record.over}' if record.over else ''})"
        case Release():
            yield f"released its claims up to epoch {record.epoch}"
        case Written():
            count = len(record.counts) + len(record.items) + len(record.puts) + len(record.final)
            yield f"wrote to memory: {count} {'write' if count == 1 else 'writes'}"
        case Gift() | Share() | Cool():
            yield "moved permits of a quota"
        case Switch() | Shut():
            yield "issued or confirmed a control command"
        case Unknown():
            yield f"wrote an entry that this version does not know: {record.code}"

"""The read side of a replica: everything that HTTP, the CLI and `Replica` may ask of the engine."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from actonce.core.attributes import attributes_of
from actonce.core.auth.conversation_tokens import Grant
from actonce.core.control_commands import Ordered
from actonce.core.errors import NotAMember
from actonce.core.ownership import owner
from actonce.core.problems import Problem
from actonce.core.settings import Settings
from actonce.engine.engine import Engine
from actonce.facade.status import (
    activity,
    archive,
    archived_disputes,
    backlog,
    blobs,
    control,
    conversations,
    copies,
    elections,
    erasure,
    findings,
    health,
    listings,
    memory,
    overload,
    quotas,
    replication,
    reporting,
    timeline,
    versions,
)
from actonce.facade.status.chats import ChatTurn, current_turn, find_reminder, find_turn, has_answered, list_turns
from actonce.facade.status.paging import Page
from actonce.facade.status.rerun_findings import read_findings
from actonce.facade.status.results import (
    ArchiveStatus,
    ControlResult,
    ControlRow,
    Counters,
    Explanation,
    PostRow,
    QuotaReport,
    RosterStatus,
    ScheduleRow,
    Status,
    StoryLine,
    UpgradeStatus,
    ViewStatus,
)
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.steps import Steps, finish
from actonce.facade.status.story import story
from actonce.facade.status.tokens import TokenRow, token_row
from actonce.facade.status.user_chats import UserChats, has_content, user_chats
from actonce.features.cells.errands import stored_by_cell
from actonce.features.cells.service import Cell
from actonce.features.chats.activity import Activity, read_activity
from actonce.features.chats.replacements import is_marked
from actonce.features.conversations.failure_log import Failed, FailureLog
from actonce.features.conversations.titles import is_indexed
from actonce.features.effects.refusals import Refusals
from actonce.features.effects.supplied import is_unchecked
from actonce.features.memory.scopes import AFTER_SCOPES
from actonce.features.schedules.definitions import Arguments, Definition, define, read_conversation, read_name
from actonce.features.schedules.listing import page
from actonce.features.schedules.store import digest
from actonce.features.telemetry.meters import Meters
from actonce.features.tokens.grants import make_grant
from actonce.model.agent import TaskSpec
from actonce.model.chats import ChatSpec
from actonce.model.webhooks import Webhook
from actonce.rows import DeadRow, DoubtRow, ListedSchedule, TaskRow
from actonce.tasks.control_state import Target
from actonce.tasks.intake.admission import Limit
from actonce.tasks.intake.inbox import task_id
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.queues import placement_key
from actonce.tasks.turns.terms import with_conversation
from actonce_crdt import EffectState, Switch, TaskState, Token, token_is_obsolete
from actonce_transports import Identity


@dataclass(frozen=True, slots=True)
class MeshStatus:
    """How far a replica has got with joining its mesh."""

    settled: str | None
    """How it caught up; None until it has."""
    view: ViewStatus
    linked: bool
    """Whether it has a link to any other replica."""
    denials: Mapping[str, str]
    """Recent refusals, by address. Old ones are left out: they mean nothing to a replica that has just woken up."""
    patient: bool
    """Whether a refusal is expected to end, so that waiting is worthwhile."""


class Queries:
    """Read-only questions to one engine. Call them on the engine thread, unless a method says otherwise."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    # The replica

    def now(self) -> float:
        """The monotonic clock, in seconds. Any thread."""
        return self._engine.world.now()

    def wall(self) -> float:
        """The wall clock, in unix seconds. Any thread."""
        return self._engine.world.wall()

    def new_id(self) -> str:
        """A key that nothing has had before."""
        return self._engine.world.new_id()

    def identity(self) -> Identity:
        """How the replica introduces itself to peers."""
        return self._engine.routes.me

    def settings(self) -> Settings:
        """The timeouts and limits of this replica. Any thread."""
        return self._engine.settings

    def submit_timeout_s(self) -> float:
        """How long a caller should wait for a command to become durable."""
        return self._engine.settings.submit_timeout_s

    def payload_type(self, kind: str) -> Any:
        """The annotation that a payload of this kind must fit, or None."""
        return self._engine.agent.payload_type(kind)

    def webhooks(self) -> Mapping[str, Webhook]:
        """The webhooks that the agent declares, by path."""
        return self._engine.agent.webhooks

    def write_refusal(self) -> NotAMember | None:
        """On a follower, the error that every write gets; None on a member."""
        return self._engine.dissemination.refusal() if self._engine.follow else None

    def status(self) -> Status:
        """The overview of replicas, tasks, effects and warnings."""
        return reporting.status(self._engine)

    def read_status(self) -> Steps[Status]:
        """The same in steps, for callers that poll."""
        return reporting.read_status(self._engine)

    def activity(self) -> Steps[activity.Activity]:
        """Recent throughput, the task kinds, and how much waits for an operator."""
        return activity.activity(self._engine)

    def warnings(self) -> list[str]:
        """All current health warnings; empty when the replica is healthy."""
        return reporting.degraded(self._engine)

    def read_problems(self) -> Steps[list[Problem]]:
        """The same in steps, for callers that poll. Each has its identity."""
        return reporting.read_problems(self._engine)

    def minority(self) -> list[str]:
        """One line if the replica cannot reach a majority of the voters. It is safe to show without a token."""
        return elections.minority(self._engine)

    def is_cut_off(self, guard: str) -> bool:
        """Whether the replicas that this guard lets act go on without this one, or cannot go on at all."""
        return self._engine.minority.is_cut_off(guard)

    def lacks_code(self) -> bool:
        """Whether this is a witness that has only the agent's name."""
        return self._engine.witness is not None and not self._engine.witness.has_code

    def strict_guard(self, kind: str | None = None) -> str:
        """The guard of a kind, or without a kind that of the agent.

        If the agent as a whole has no guard, the result is "available" even for a guarded kind.
        """
        witness = self._engine.witness
        if witness is not None and not witness.has_code:
            return witness.guard_of(kind)
        agent = self._engine.agent
        if agent.guard == "available":
            return "available"
        return agent.tasks[kind].guard if kind in agent.tasks else "majority"

    def guard_of(self, kind: str) -> str:
        """The guard that binds commands and streams: a chat's own, and `strict_guard` for any other kind."""
        agent = self._engine.agent
        return agent.tasks[kind].guard if kind in agent.chats else self.strict_guard(kind)

    def with_ways_on(self, refusal: object) -> str:
        """Add what an operator can do to a refusal's text, if this replica is overloaded or reaches no majority."""
        ways = elections.ways_to_a_majority(self._engine)
        text = str(refusal)
        if ways:
            return f"{text.removesuffix('.')}. It waits for a majority of the voters. {ways}"
        if self._engine.membership.is_overloaded:
            return f"{text.removesuffix('.')}. {overload.OWN_OVERLOAD}"
        return text

    def is_alive(self) -> bool:
        """Whether the replica has neither stopped nor failed."""
        return not self._engine.gate.shut

    def is_ready(self) -> bool:
        """Whether the replica is acting, holds all data, and neither its tasks nor a rollout wait for the roster."""
        engine = self._engine
        if engine.watchdog.is_disk_hung or not self.has_its_folder():
            return False
        return self.is_acting() and (engine.follow or engine.copies.is_complete) and elections.is_ready(engine)

    def address(self) -> str:
        """Where this replica tells others to dial it: see `PeerMetadata.address`."""
        return self._engine.metadata.address

    def has_its_folder(self) -> bool:
        """Whether the journal's files are still in the data folder. Otherwise the replica stores nothing."""
        return self._engine.world.journal.displacement is None

    def last_copy_warning(self) -> str | None:
        """For a leaving replica: why its data folder must be kept, if no peer has confirmed a complete copy."""
        return copies.last_copy_warning(self._engine)

    def is_acting(self) -> bool:
        """Whether the replica may act, or is a follower in contact with a member, and is not leaving."""
        engine = self._engine
        is_following = engine.follow and engine.dissemination.in_touch
        return (reporting.may_act(engine) or is_following) and not engine.membership.leaving

    def is_leaving(self) -> bool:
        """Whether the replica drains, and has announced it."""
        return self._engine.membership.leaving

    def reaches_others(self) -> bool:
        """Whether a task may still run elsewhere: on a linked peer, or in another cell."""
        return bool(self._engine.cell.slots.cell) or any(peer.linked for peer in self._engine.membership.peers.values())

    def is_bootstrapping(self) -> bool:
        """Whether the replica was started with `bootstrap_expect`, and has never been a member."""
        return self._engine.bootstrap.is_active

    def mesh(self) -> MeshStatus:
        """The view, the links and the refusals."""
        engine = self._engine
        membership = engine.membership
        return MeshStatus(
            settled=membership.settled.value if membership.settled else None,
            view=reporting.view_facts(membership.view),
            linked=bool(engine.gossip.sessions or engine.dissemination.lines),
            denials=dict(health.denials(engine.views, self.now())),
            patient=engine.views.patient,
        )

    def counters(self) -> Counters:
        """Figures for monitoring."""
        return finish(self.read_counters())

    def read_counters(self) -> Steps[Counters]:
        """The same in steps, for callers that poll."""
        engine = self._engine
        ledger = engine.ledger
        found = yield from findings.read(engine)
        return Counters(
            members=len(engine.membership.view.members),
            may_act=reporting.may_act(engine),
            degraded=len(reporting.problems(engine, found)),
            tasks_open=engine.ledger.tasks.open_count(),
            tasks_running=len(engine.executor.running),
            slots_free=engine.executor.free,
            document_entries=ledger.document.entry_count,
            journal_bytes=ledger.journal_bytes + ledger.snapshot_bytes,
            overloaded=engine.admission.reached() is not None,
            admission=reporting.limits(engine),
            archive=self.archive(),
            gossip=dict(sorted(engine.gossip.counts.items())),
            agent=engine.agent.name,
            replica=engine.me.name,
            role="follower" if engine.follow else "member",
            slots=engine.executor.slots.size,
            document_bytes=ledger.document_bytes,
            journal_pending_entries=ledger.next_clock - ledger.durable_clock,
            blobs=blobs.status(engine),
            blobs_lacking=engine.copies.own_state().blobs_lacking,
            mesh_under_replicated=bool(engine.copies.lacking()),
            mesh_version=ledger.mesh_version,
            mesh_doubts=len(found.undecided),
            mesh_skipped_posts=found.skipped,
            mesh_blocked_schedules=sum(map(len, found.blockers.values())),
            can_lose_replica=not engine.follow and not elections.indispensable(engine),
            stalls=engine.engine_stalls.status(),
        )

    def meters(self) -> Meters:
        """What this process has counted and timed. Any thread."""
        return self._engine.telemetry.meters

    def backlog(self) -> Steps[backlog.Backlog]:
        """Open tasks, queue age and dead letters, by kind."""
        return backlog.backlog(self._engine)

    def lags(self) -> dict[str, replication.Lag]:
        """The replication lag for each member in play."""
        return replication.lags(self._engine)

    def archive(self) -> ArchiveStatus:
        """The size and health of the archive, and the progress of a catch-up."""
        return archive.status(self._engine.ledger.archive, self._engine.archive_sync.progress)

    def roster(self) -> RosterStatus:
        """The voters, and which of them are reachable."""
        return elections.roster_facts(self._engine)

    def upgrade(self) -> UpgradeStatus:
        """The mesh version, and the replicas that hold it back."""
        return versions.upgrade(self._engine.ledger, self._engine.versions)

    def quotas(self) -> QuotaReport:
        """Permits, usage and cool-downs of all quotas."""
        return quotas.quotas(self._engine)

    # Tasks and effects

    def tasks(self, selection: Selection) -> Steps[Page[TaskRow]]:
        """A page of tasks, newest first."""
        return listings.tasks(self._engine, selection)

    def running(self) -> list[str]:
        """The ids of the tasks that run on this replica, sorted."""
        return sorted(self._engine.executor.running)

    def is_strained(self) -> bool:
        """Whether this replica is busy, and writes more than a peer keeps up with."""
        return self._engine.executor.slots.is_strained

    def replica_name(self) -> str:
        """The name of this replica."""
        return self._engine.me.name

    def probable_owner(self, task: str) -> str:
        """The name of the replica that runs an open task, or is first in rank for it. Otherwise our own."""
        engine = self._engine
        state = engine.ledger.task(task)
        spec = engine.agent.tasks.get(state.task.kind) if state.task is not None else None
        if spec is None:
            return engine.me.name
        if state.standing is not None:
            name, _ = state.standing.claimant
            return name
        members = engine.membership
        first = owner(placement_key(task, state), members.in_play(), members.able(spec.kind), spec.placement)
        return (first or engine.me).name

    def has_outcome(self, task: str) -> bool:
        """Whether the task has ended. The outcome may not be durable yet: read it with `Commands.result`."""
        return self._engine.inbox.outcome(task) is not None

    def stored_payload(self, kind: str, key: str) -> bytes | None:
        """The packed payload of the task with this kind and key, or the reference to it; None if there is no task.

        Raises:
            ArchiveDamaged: the task's row is damaged.
        """
        submission = self._engine.ledger.task_if_intact(task_id(kind, key)).task
        return submission.payload if submission is not None else None

    def explain(self, task: str) -> Explanation | None:
        """The history and wait reason of a task; None if it is unknown here.

        Raises:
            ArchiveDamaged: the task's row is damaged.
        """
        return reporting.explain(self._engine, task)

    def story(self, task: str) -> Steps[list[StoryLine]]:
        """The history of a task in its handler's terms."""
        return story(self._engine, task)

    def timeline(self, task: str, *, only: str | None = None) -> Steps[timeline.Timeline | None]:
        """The events of a task, or `only` the one with this id; None if the task is unknown here."""
        return timeline.timeline(self._engine, task, only=only)

    def dead(self, selection: Selection) -> Steps[Page[DeadRow]]:
        """A page of dead letters, newest first."""
        return listings.dead(self._engine, selection)

    def select(self, selection: Selection, states: Sequence[str]) -> Steps[Page[listings.Selected]]:
        """A page of the tasks in these states, or of the dead letters, each with what is stored of it."""
        return listings.select(self._engine, selection, states)

    def posts(self, selection: Selection) -> Steps[Page[PostRow]]:
        """A page of effects, those of the newest task first."""
        return listings.posts(self._engine.ledger, selection)

    def doubts(self, selection: Selection, *, resolved: bool) -> Steps[Page[DoubtRow]]:
        """Open in-doubt effects; with `resolved`, followed by the resolved ones."""
        return listings.doubts(self._engine, selection, resolved=resolved)

    def select_effects(
        self, selection: Selection, *, sink: str | None, skipped: bool
    ) -> Steps[Page[listings.SelectedEffect]]:
        """A page of the in-doubt effects that wait for an answer, or of the skipped ones, with what is stored."""
        return listings.select_effects(self._engine, selection, sink=sink, skipped=skipped)

    def effect_state(self, effect: str) -> EffectState:
        """An effect as reports show it, whether it is in RAM or on disk. It is empty if the effect is unknown."""
        view = self._engine.ledger.residency.view_of_effect(effect, intact=True)
        return Refusals(view).effect(effect) if effect in view.effects else EffectState()

    def waits_for_person(self, effect: EffectState) -> bool:
        """Whether an effect is in doubt, and nobody has answered."""
        return self._engine.doubts.waits(effect) == "person"

    def is_result_unchecked(self, effect: str) -> bool:
        """See `actonce.features.effects.supplied.is_unchecked`."""
        return is_unchecked(self._engine.ledger, effect)

    def skipped(self, selection: Selection) -> Steps[Page[DoubtRow]]:
        """A page of the skipped effects that no operator has dealt with."""
        return listings.skipped(self._engine, selection)

    def schedules(self) -> list[ScheduleRow]:
        """Schedules, by name."""
        return reporting.schedules(self._engine)

    def scheduled_kinds(self) -> list[str]:
        """List the kinds that schedules made at run time need."""
        return self._engine.due_schedules.stored_kinds()

    def created_schedules(self, conversation: str | None, after: str, limit: int) -> Steps[list[ListedSchedule]]:
        """A page of the schedules made at run time, or of those of one conversation."""
        return page(self._engine.schedules.store, read_conversation(conversation), after=after, limit=limit)

    def scheduled_kind(self, conversation: str | None, name: str) -> str:
        """The kind that a schedule submits. For an unknown schedule, that of its conversation, or else ""."""
        owner = read_conversation(conversation)
        stored = self._engine.schedules.store.get(owner, digest(owner, read_name(name)))
        return owner.partition("/")[0] if stored is None else stored.definition.kind

    def define_schedule(self, given: Arguments, conversation: str | None) -> Definition:
        """Check the arguments of a schedule. Any thread."""
        return define(self._engine.agent, self._engine.settings, given, read_conversation(conversation))

    def report(self, *, limit: int | None = None) -> Steps[dict[str, Any]]:
        """The partition report, with the sections `left_out` and `reused` if they have any rows."""
        found = yield from self.disputes(limit=limit)
        return {**found, **(yield from read_findings(self._engine.ledger))}

    def disputes(self, *, limit: int | None = None) -> Steps[dict[str, Any]]:
        """The partition report: see `actonce.facade.status.partition_report`."""
        return archived_disputes.report(self._engine.ledger, self._engine.memory, limit=limit)

    def dispute_counts(self) -> tuple[int, int]:
        """Two cheap numbers, for resident and archived tasks, that change whenever `disputes` may say more."""
        ledger = self._engine.ledger
        return sum(ledger.state.disputes.disputed.values()), ledger.archive.head.disputed

    # Control commands

    def controls(self) -> list[ControlRow]:
        """The control commands in force."""
        return control.in_force(self._engine.controls, self._engine.control)

    def control_progress(self, switch: Switch, target: Target) -> Ordered:
        """Which replicas have confirmed a command so far."""
        return self._engine.control.progress(switch, target)

    def control_result(self, ordered: Ordered) -> Steps[ControlResult]:
        """The outcome of a command, with the open tasks of its target and the other commands in force."""
        return control.result(self._engine.controls, self._engine.control, ordered)

    # Tokens

    def token(self, token_id: str) -> Token | None:
        """The entry of a token in any state; None if it is unknown here.

        A token that is old enough to be dropped counts as unknown too. Its revocation may be gone already, and a clock
        that is set back could make it valid again.
        """
        state = self._engine.ledger.state
        token = state.tokens.get(token_id)
        return None if token is None or token_is_obsolete(token, state.floors) else token

    def token_digest(self, token_id: str) -> bytes | None:
        """The digest of a token in any state; None if it is unknown here. Never show it."""
        token = self.token(token_id)
        return token.digest if token is not None else None

    def token_row(self, token: Token) -> TokenRow:
        """What may be shown of a token."""
        return token_row(token, self.wall())

    def tokens(self) -> list[TokenRow]:
        """All tokens, newest first."""
        known = self._engine.ledger.state.tokens.values()
        return [self.token_row(token) for token in sorted(known, key=lambda token: (-token.created_ms, token.key))]

    def grant(
        self, kind: str, key: object, expires_in: object, issuer: Token | None = None, *, is_user: bool = False
    ) -> Grant:
        """See `actonce.features.tokens.grants.make_grant`. The revocations that are known here do not cover it."""
        grant = make_grant(self._engine.agent, kind, key, expires_in, issuer, self.wall(), is_user=is_user)
        return replace(grant, seen=self._engine.revocations.seen(grant.conversation))

    def is_revoked(self, grant: Grant, *, is_reading: bool) -> bool:
        """Whether the tokens of its conversation were revoked after it was minted.

        Raises:
            ArchiveDamaged: a revocation may be missing.
        """
        return self._engine.revocations.is_revoked(grant, is_reading=is_reading)

    def has_caught_up(self) -> bool:
        """Whether a member has read what was written before it started, or a follower is in contact with a member."""
        engine = self._engine
        return engine.dissemination.in_touch if engine.follow else engine.membership.settled is not None

    # Memory

    def memory_names(self, *, prefix: str, limit: int, after: str = "") -> Steps[list[dict[str, Any]]]:
        """The names behind `after` that start with `prefix` and hold a value."""
        return memory.names(self._engine.memory, prefix, self._wall_ms(), limit, max(after, AFTER_SCOPES))

    def recall(self, name: str, *, after: str = "", limit: int = memory.PAGE_MEMBERS) -> Steps[dict[str, Any] | None]:
        """A page of the value under a name, with its authors and conflicts; None if there is none."""
        return memory.recall(self._engine.memory, name, self._wall_ms(), after=after, limit=limit)

    def memory_history(self, name: str) -> list[dict[str, Any]]:
        """The retained writes to a name, oldest first."""
        return memory.history(self._engine.memory, name)

    # Conversations

    def with_conversation(
        self, terms: Terms, kind: object, payload: bytes, key: object, *, opens_users: bool = False
    ) -> Terms:
        """See `actonce.tasks.turns.terms.with_conversation`. Any thread."""
        return with_conversation(terms, self._engine.agent, kind, payload, key, opens_users=opens_users)

    def is_disk_tight(self) -> bool:
        """Whether less than another `disk_reserve_bytes` is left before new tasks are refused."""
        disk = self._engine.admission.gauges[Limit.DISK]
        return disk.used > 0 and disk.allowed - disk.used < self._engine.settings.disk_reserve_bytes

    def cell(self) -> Cell:
        """This replica's part in its cell. Any thread may read its `slots` and use its `calls`."""
        return self._engine.cell

    def errands(self) -> Mapping[str, int]:
        """How many queued calls this mesh stores for each other cell."""
        return stored_by_cell(self._engine.services.for_cells)

    def task_state(self, task: str) -> TaskState:
        """What is stored of a task, whether in RAM or on disk."""
        return self._engine.ledger.task_if_intact(task)

    def attributes(self, task: str) -> dict[str, Any] | None:
        """The current attributes of a task, or None if it is unknown."""
        state = self.task_state(task)
        return None if state.task is None else attributes_of(state)

    def slot_of(self, task: str) -> int | None:
        """The hash slot of a task. None for a task that never moves, and in a mesh that is no cell."""
        return self._engine.ledger.slot_of(task) if self._engine.cell.slots.cell else None

    def conversation_of_turn(self, task: str) -> str | None:
        """The conversation of a turn.

        None for an unknown task, for one that is no turn, and for a failure hook or reminder of another kind.
        """
        state = self._engine.ledger.task(task)
        if state.task is None or state.turn is None or not state.turn.conversation.startswith(f"{state.task.kind}/"):
            return None
        return state.turn.conversation

    def conversations(
        self, *, kind: str | None, after: str, limit: int, search: str = ""
    ) -> Steps[list[dict[str, Any]]]:
        """A page of conversations, by id. `search` is the start of an id or a key."""
        engine = self._engine
        prefixes = conversations.id_prefixes(kind=kind, search=search, kinds=activity.kinds(engine))
        return conversations.conversations(
            engine.ledger, engine.memory, engine.turns, prefixes=prefixes, after=after, limit=limit
        )

    def conversation(self, conversation: str, *, name: str | None, after: str) -> Steps[dict[str, Any] | None]:
        """A conversation with a page of its memory; None if it is unknown."""
        engine = self._engine
        now_ms = self._wall_ms()
        return conversations.conversation(
            engine.ledger, engine.memory, engine.turns, conversation, now_ms, name=name, after=after
        )

    def export_conversation(self, conversation: str) -> Steps[erasure.ConversationExport | None]:
        """All that is stored of a conversation; None if that is nothing."""
        return erasure.export(self._engine, conversation)

    def unfinished_work(self, conversation: str) -> Steps[str | None]:
        """What an erasure of the conversation would drop besides its turns, as a clause; None if that is nothing."""
        return erasure.unfinished_work(self._engine, conversation)

    def erasure(self, conversation: str) -> erasure.ErasureStatus | None:
        """The progress of a conversation's latest erasure; None if there was none."""
        return erasure.status(self._engine, conversation)

    def is_task_erased(self, task: str) -> bool:
        """Whether an erasure covers a known task, even if the sweep has not reached it yet."""
        return self._engine.ledger.eraser.covers(task)

    # Chats

    def chats(self) -> Mapping[str, ChatSpec]:
        """The chats that the agent declares, by kind."""
        return self._engine.agent.chats

    def task_spec(self, kind: str) -> TaskSpec:
        """The declaration of a kind that the agent has."""
        return self._engine.agent.tasks[kind]

    def chat_turn(self, task: str) -> ChatTurn | None:
        """A turn of a chat. None if the task is unknown here, or is no such turn."""
        return find_turn(self._engine, task)

    def has_answered(self, conversation: str, task: str) -> bool:
        """Whether a turn of this chat has itself run, and has succeeded."""
        return has_answered(self._engine, conversation, task)

    def chat_reminder(self, task: str) -> ChatTurn | None:
        """A reminder in the transcript of a chat. None if the task is anything else."""
        return find_reminder(self._engine, task)

    def chat_activity(self, task: str, *, after: int = 0) -> Activity:
        """The actions of a turn, and its usage since the question with the number `after`."""
        return read_activity(self._engine.ledger.view_of(task), task, after)

    def unheard_chat_turns(self, fingerprint: str) -> list[ChatTurn]:
        """The turns of recent requests with this fingerprint whose clients have left without an answer."""
        tasks = self._engine.chats.unheard.tasks(fingerprint, self.wall())
        return [turn for task in tasks if (turn := self.chat_turn(task)) is not None]

    def is_replaced(self, task: str) -> bool:
        """Whether a task is an unsuccessful turn that its user has replaced, or a child or failure hook of one."""
        return self._engine.replacements.is_replaced(task)

    def is_continued(self, task: str) -> bool:
        """Whether a task is an unsuccessful turn after which its user has written more, or a child or hook of one."""
        return self._engine.replacements.is_continued(task)

    def chat_failures(self, conversation: str) -> list[Failed]:
        """The latest tasks of a conversation that have failed or were stopped, and have not succeeded in a retry."""
        return FailureLog(self._engine.memory, conversation).entries

    def failed_chat_turns(self, conversation: str) -> list[ChatTurn]:
        """The latest turns that have failed, and have neither succeeded nor been replaced since. Some may run again."""
        entries = self.chat_failures(conversation)
        turns = (self.chat_turn(entry.task) for entry in entries if entry.cause not in ("cancelled", "interrupted"))
        return [turn for turn in turns if turn is not None and turn.state != "done" and not is_marked(turn.steps)]

    def current_chat_turn(self, conversation: str) -> ChatTurn | None:
        """The turn that runs, waits or runs next."""
        return current_turn(self._engine, conversation)

    def chat_turns(
        self, conversation: str, *, limit: int, cursor: Cursor | None = None, with_foreign: bool = False
    ) -> Steps[Page[ChatTurn]]:
        """A page of the turns of a chat's conversation, newest first. `with_foreign` adds reminders of other kinds."""
        return list_turns(self._engine, conversation, limit=limit, cursor=cursor, with_foreign=with_foreign)

    def user_chats(self, owner: str, *, limit: int, cursor: Cursor | None) -> Steps[UserChats]:
        """A page of the chats of a user, who is named as by `owner_of`."""
        return user_chats(self._engine, owner, limit=limit, cursor=cursor)

    def chat_has_content(self, conversation: str) -> Steps[bool]:
        """Whether a chat has a turn, memory or a reminder."""
        return has_content(self._engine, conversation)

    def is_indexed(self, conversation: str) -> bool:
        """Whether the index of conversations lists this one, as it does until a deletion or an erasure."""
        return is_indexed(self._engine.memory.store, conversation)

    def _wall_ms(self) -> int:
        return int(self.wall() * 1000)

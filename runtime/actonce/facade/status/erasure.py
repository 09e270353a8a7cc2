"""Reports how far the erasure of a conversation has come, and exports what an erasure would remove. Read-only.

Each replica removes its own copy of an erased conversation, and then confirms that. The erasure is *pending* at every
replica that has not confirmed it, unless that replica is retired. Other cells may hold copies too, and are then listed
among the pending replicas.
"""

from __future__ import annotations

import sys
from typing import Any, TypedDict

from actonce.core.cells import slot_of
from actonce.core.errors import ArchiveDamaged
from actonce.core.http_protocol import join_pages
from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.facade.status import findings
from actonce.facade.status import memory as memory_report
from actonce.facade.status.steps import Steps
from actonce.facade.status.timeline import Timeline, timeline
from actonce.features.cells.copies import may_have_copies
from actonce.features.memory.scopes import AFTER_SCOPES, local_name, scope_of
from actonce.features.memory.service import Memory
from actonce.features.schedules.listing import conversation_schedules
from actonce.mesh.departed import retired_names
from actonce.rows import Scheduled
from actonce.storage.families import family, resident_links
from actonce_crdt import stamp_wall_s
from actonce_crdt.erasure.state import unfinished

COPIES = "copies in all cells"
"""Is listed like a pending replica while the erasure has not finished in all cells."""


class ErasureStatus(TypedDict):
    """The replicas that have finished a conversation's latest erasure, and the others. `absent` are pending ones that
    are down or out of reach."""

    conversation: str
    erased_at: str
    finished: list[str]
    pending: list[str]
    absent: list[str]


class ConversationExport(TypedDict):
    """A conversation's memory by name, its schedules, and its turns and their descendants, oldest first."""

    conversation: str
    memory: dict[str, dict[str, Any]]
    schedules: list[Scheduled]
    tasks: list[Timeline]


def status(engine: Engine, conversation: str) -> ErasureStatus | None:
    """Return the progress of the conversation's latest erasure, or None if no erasure of it is known here."""
    scope = scope_of(conversation)
    erasure = engine.ledger.archive.erasure(scope)
    if erasure is None:
        return None
    in_play = {engine.me.name, *(member.name for member in engine.membership.in_play())}
    unconfirmed = set(unfinished(erasure))
    if scope in engine.ledger.eraser.dirty:
        unconfirmed.add(engine.me.name)
    gone_for_good = retired_names(engine.ledger) - in_play
    pending = unconfirmed - gone_for_good
    # What is pending in other cells is also added to `in_play`, so that it is not reported as absent.
    slots = engine.cell.slots
    move = slots.layout.move if slots.layout is not None else None
    if move is not None and slot_of(conversation) in move.slots:
        # The conversation is moving between two cells, so the other one may hold a copy.
        other_side = f"cell {move.target if slots.cell == move.source else move.source}"
        pending.add(other_side)
        in_play.add(other_side)
    if may_have_copies(engine.ledger, conversation):
        pending.add(COPIES)
        in_play.add(COPIES)
    return ErasureStatus(
        conversation=conversation,
        erased_at=moment(stamp_wall_s(erasure.until)),
        finished=[name for name, _ in erasure.confirmed if name not in unconfirmed],
        pending=sorted(pending),
        absent=[] if engine.follow else sorted(pending - in_play),
    )


def unfinished_work(engine: Engine, conversation: str) -> Steps[str | None]:
    """Describe a side effect in doubt, or an unfinished descendant of a turn, which an erasure would drop."""
    ledger = engine.ledger
    unresolved = yield from findings.open_doubts(engine)
    doubts = {doubt.effect.intent.task: doubt.key for doubt in unresolved if doubt.effect.intent is not None}
    resident = yield from resident_links(ledger.state)
    for task in family(ledger.archive, resident, conversation):
        yield
        known = ledger.task(task)
        if task in doubts:
            return f"its side effect {doubts[task]!r} is in doubt"
        if known.task is not None and known.turn is None and known.done is None:
            return f"its task {task!r} has not finished"
    return None


def export(engine: Engine, conversation: str) -> Steps[ConversationExport | None]:
    """Return all that is stored of the conversation here, or None if there is nothing. Large values are placeholders.

    Raises:
        ArchiveDamaged: a part might be missing.
    """
    ledger = engine.ledger
    if ledger.archive.incomplete or not ledger.archive.head.complete:
        raise ArchiveDamaged("this replica's archive is being repaired, so an export might lack a part: ask another")
    resident = yield from resident_links(ledger.state)
    tasks = []
    for task in family(ledger.archive, resident, conversation):
        yield
        if ledger.eraser.covers(task):
            continue
        history = yield from timeline(engine, task, whole=True)
        if history is not None:
            tasks.append(history)
    tasks.sort(key=lambda history: (history["events"][0]["id"], history["task"]))  # an id begins with the stamp
    memory = yield from _memory(engine.memory, scope_of(conversation), int(engine.world.wall() * 1000))
    schedules = conversation_schedules(engine.memory, conversation)
    if not (tasks or memory or schedules):
        return None
    return ConversationExport(conversation=conversation, memory=memory, schedules=schedules, tasks=tasks)


def _memory(memory: Memory, scope: str, now_ms: int) -> Steps[dict[str, dict[str, Any]]]:
    """Read all that handlers have stored in a conversation's memory, by the names that they use."""
    found = {}
    rows = yield from memory_report.names(memory, scope, now_ms, sys.maxsize, scope + AFTER_SCOPES)
    for row in rows:
        whole = yield from _recall_whole(memory, row["name"], now_ms)
        if whole is not None:
            name = local_name(row["name"])
            found[name] = {**whole, "name": name}
    return found


def _recall_whole(memory: Memory, name: str, now_ms: int) -> Steps[dict[str, Any] | None]:
    """Join all pages of a name. Return None if it holds nothing, or is removed or changes its shape meanwhile."""
    whole = yield from memory_report.recall(memory, name, now_ms)
    while whole is not None and "next" in whole:
        page = yield from memory_report.recall(memory, name, now_ms, after=whole.pop("next"))
        if page is None or page["shape"] != whole["shape"]:
            return None
        whole = join_pages(whole, page)
    return whole

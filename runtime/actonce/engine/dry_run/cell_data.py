"""Finds what a mesh has stored that it would refuse as a cell, so that an operator learns of it beforehand.

A cell is one shard of an agent. A task with a hash slot may move to any cell, so it must not depend on anything that
stays behind. For example, it cannot write memory outside a conversation, which stays in the home cell, or wait with
`after=` for a task of another hash slot. This module looks for such uses in the stored tasks and memory.

It reads every task, so run it on a follower's engine.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain

from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.features.memory.scopes import AFTER_SCOPES
from actonce.features.memory.service import Memory
from actonce.features.memory.store import MemoryStore
from actonce.model.agent import Agent
from actonce.model.cell_refusals import Refusal
from actonce.model.home_only import IMPORT_MARKERS, HomeOnly, of_memory
from actonce.storage.archive_rows import TASK_PREFIX, subject
from actonce.storage.hash_slots import slot_of_task
from actonce.storage.ledger import Ledger
from actonce_crdt import TaskState, place, stamp_wall_s

NAMES_SHOWN = 3
"""How many names of memory one refusal quotes."""


def stored_refusals(engine: Engine, agent: Agent) -> list[Refusal]:
    """All that a cell would refuse in this replica's memory and tasks, each with its cure."""
    return [*_memory_refusals(engine.ledger, engine.services.memory), *_task_refusals(engine.ledger, agent)]


def _memory_refusals(ledger: Ledger, memory: Memory) -> Iterator[Refusal]:
    """Report the names outside conversations whose values were written by a task that may move."""
    found: dict[HomeOnly, dict[str, str]] = defaultdict(dict)  # use of memory -> name -> a task that wrote it
    for name, shape in memory.store.names(after=AFTER_SCOPES):  # the names of conversations sort before this
        if name.startswith(IMPORT_MARKERS) or shape not in memory.shapes(name):
            continue
        movable = (task for task in _writers(memory.store, shape, name) if task and ledger.slot_of(task) is not None)
        if task := next(movable, ""):
            found[of_memory(name)][name] = task
    for use, writers in found.items():
        named = ", ".join(f"{name!r} (by {task})" for name, task in list(writers.items())[:NAMES_SHOWN])
        more = f" and {len(writers) - NAMES_SHOWN:,} more names" if len(writers) > NAMES_SHOWN else ""
        what = f"{use.what} stays in the home cell, and tasks that may run in any cell have written {named}{more}"
        yield Refusal(what, f"{use.cure}. Move the values there, and remove them with `actonce memory rm`")


def _writers(store: MemoryStore, shape: str, name: str) -> Iterator[str]:
    """The ids of the tasks that have written the values under a name; "" for a write from outside a task."""
    if shape == "c":  # a counter
        return (word.task for word in store.tally(name).words)
    is_single_value = shape == "r"  # any other shape has members
    states = (
        [store.place_state(place(shape, name))] if is_single_value else (state for _, state in store.scan(shape, name))
    )
    return (write.task for state in states for write in state.values(0))


def _task_refusals(ledger: Ledger, agent: Agent) -> Iterator[Refusal]:
    """Report each fault once for each kind, with its latest task, since the code may have been corrected after it."""
    latest: dict[tuple[str, Refusal], tuple[int, str]] = {}  # kind and fault -> stamp and id of the latest task
    after_task_rows = chr(ord(TASK_PREFIX) + 1)
    archived = (subject(row.key) for row in ledger.archive.rows_between(TASK_PREFIX, after_task_rows))
    for state in map(ledger.task, chain(ledger.state.known_tasks(), archived)):
        task = state.task
        if task is None:
            continue
        for fault in _faults(ledger, agent, state):
            latest_so_far = latest.get((task.kind, fault), (0, ""))
            latest[task.kind, fault] = max(latest_so_far, (task.stamp, task.key))
    for (kind, fault), (stamp, key) in sorted(latest.items()):
        what = f"tasks of {kind!r} {fault.what}, most recently {key} at {moment(stamp_wall_s(stamp))}"
        yield Refusal(what, fault.cure)


def _faults(ledger: Ledger, agent: Agent, state: TaskState) -> Iterator[Refusal]:
    """What a cell would refuse about one task. Each text continues the words "tasks of KIND"."""
    task = state.task
    assert task is not None
    known_predecessors = (other for other in task.after if ledger.task(other).task is not None)
    if any(ledger.slot_of(other) != slot_of_task(state) for other in known_predecessors):
        cure = "give both the same conversation, key or parent, or use ctx.gather"
        yield Refusal("have after= with a task that may be in another cell", cure)
    spec = agent.tasks.get(task.kind)
    needs_conversation = spec is not None and spec.conversation is not None
    if state.done is None and state.turn is None and needs_conversation:
        yield Refusal("were stored without their conversation", "let them start before the mesh becomes a cell")

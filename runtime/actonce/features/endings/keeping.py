"""Commits, with a task's failure, the writes that it has made before its last side effect. Used on the engine.

`features/memory/kept/` has the other parts of this rule. Each run has noted its pending writes before each post, effect
and child. This module finds the last of those that *counts*, which means that it has happened or may have:

- A post or an effect does not count if it was refused, or has never left.
- The post that asks for an approval does not count, since nothing has been decided yet.
- A child does not count if it has failed, or is cancelled with its parent while it is not running, unless a side effect
  of its own counts.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from actonce.features.conversations.service import Conversations
from actonce.features.effects.stalls import Stalls
from actonce.features.memory.kept.earlier import replaced_by
from actonce.features.memory.kept.notes import Kept, Noted, joined, noted_writes, split
from actonce.features.memory.service import Memory
from actonce.features.replay.history import History
from actonce.features.replay.recorded import is_approval, signal_in
from actonce.features.replay.records import ACTIONS, CHILD, POST, Record
from actonce.features.steps.blocks import unpack_write
from actonce.features.steps.rewinds import history_of
from actonce.features.steps.service import Steps
from actonce.model.run import Run
from actonce.model.writes import Write
from actonce.storage.ledger import Ledger
from actonce.tasks.cancellations import attached_to
from actonce_crdt import Done, Note, read_note
from actonce_crdt.keeps import counted_keeps, keep_subject, keeps_among


@dataclass(frozen=True, slots=True, kw_only=True)
class Keeping:
    """Implements `actonce.tasks.executor.WriteKeeper`."""

    ledger: Ledger
    memory: Memory
    conversations: Conversations
    steps: Steps
    stalls: Stalls

    def plan(self, task: str, *, is_cancelled: bool) -> tuple[Sequence[Write], Callable[[], None]] | None:
        """Return the writes that a failure of this task keeps, and a function that commits them; None for none."""
        view = self.ledger.view_of(task)
        notes = noted_writes(view.steps_of(task))
        if not notes:
            return None
        generation = len(counted_keeps(keeps_among(view.history(task))))
        history = history_of(self.ledger, task)
        for noted in reversed(notes):
            action = history.records.get(noted.action)
            if noted.generation == generation and action and self._counts(history, action, is_cancelled=is_cancelled):
                writes = [*map(unpack_write, noted.writes)]
                return (writes, partial(self._commit, task, noted, writes)) if writes else None
        return None

    def keep_now(self, cancellation: Done) -> None:
        """Commit the writes of a task that is cancelled without a claim, because no replica has its kind any more."""
        if (planned := self.plan(cancellation.key, is_cancelled=True)) is not None:
            _, commit = planned
            commit()

    def state_generation(self, run: Run) -> None:
        """Before an unguarded success, note which keeps it has left out. Another side may have made one meanwhile."""
        if run.keeps or any(joined(self.ledger.state.steps_of(run.task), Note.WRITES)):
            self.steps.write_outside_note(run.task, Note.GENERATION, f"{len(run.keeps)} {run.epoch}", b"")

    def _commit(self, task: str, noted: Noted, writes: Sequence[Write]) -> None:
        earlier = replaced_by(writes, self.memory)
        after = self.ledger.stamp()
        self.conversations.write(writes, task, has_succeeded=False)
        subject = keep_subject(noted.generation, after, self.ledger.stamp())
        for reference in earlier.blobs():
            self.steps.write_outside_note(task, Note.HELD, "", reference)
        for part in split(subject, msgspec.msgpack.encode(Kept(noted.action, noted.writes, earlier))):
            self.steps.write_outside_note(task, Note.KEPT, *part)

    def _counts(self, history: History, action: Record, *, is_cancelled: bool) -> bool:
        """Whether this action of a task that is failing has happened or may have, or one of its descendants."""
        open_actions = [(history, action, is_cancelled)]
        while open_actions:
            history, action, is_cancelled = open_actions.pop()
            key = history.key_of(action)
            if action.group.type != CHILD:
                if history.is_finished(action) and not self.stalls.has_never_left(key) and not _is_question(action):
                    return True
                continue
            child = self.ledger.task(key)
            if child.task is None:  # it was never submitted, unless it is in another cell
                if (Note.SPAWNED, key) in (read_note(step)[:2] for step in self.ledger.state.steps_of(history.task)):
                    return True
                continue
            is_stopped_in_time = is_cancelled and bool(attached_to(child)) and child.standing is None
            if child.done.ok if child.done is not None else not is_stopped_in_time:
                return True
            its_history = history_of(self.ledger, key)
            its_actions = (record for record in its_history.records.values() if record.group.type in ACTIONS)
            open_actions += [(its_history, record, is_stopped_in_time) for record in its_actions]
        return False


def _is_question(action: Record) -> bool:
    """Whether this is the post directly before the wait for an approval. An approval's event is its own question."""
    wait = action.sealed_by
    if action.group.type != POST or wait is None or wait.event:
        return False
    return wait.position.after == action.id and is_approval(signal_in(wait.group.target))

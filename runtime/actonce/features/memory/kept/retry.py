"""The transaction of a task that an operator has retried after a failure has kept some of its writes.

A turn has lowered a balance from 100 to 0, has paid, and has failed. A later turn has deposited 50. The retry must read
100 on its way to the payment, its own write of 0 must not undo the deposit, and after the payment it must read 50.

So each name of a keep begins in its *earlier* state (`earlier.py`). The name *catches up* once the run has come to the
keep's side effect and has repeated its writes to that name. Those are then dropped (`repeats.py`), and the name is read
as it is now. If a deploy has moved a write behind the side effect, its name simply catches up later.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from copy import copy
from functools import wraps
from typing import Any, Concatenate, NamedTuple

import msgspec

from actonce.core.durations import Duration
from actonce.features.memory.kept.earlier import Earlier, EarlierStore
from actonce.features.memory.kept.notes import UNKNOWN_VERSION, Kept, joined
from actonce.features.memory.kept.repeats import remainders, repeats_all
from actonce.features.memory.scopes import local_name
from actonce.features.memory.service import Memory
from actonce.features.memory.transaction import Transaction
from actonce.features.replay.exact import ACCEPT
from actonce.features.replay.operations import Divergence
from actonce.features.replay.recorded import BEGINNING
from actonce.features.steps.blocks import unpack_write
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.model.writes import Put, Revision, Write
from actonce_crdt import Note, Version, place, same_value
from actonce_crdt.drafts import Draft
from actonce_crdt.memory.clears import key_name


class _Stage(NamedTuple):
    """The writes of one keep to one name."""

    action: str
    writes: list[Write]


def _after_catching_up[**Args, Result](
    method: Callable[Concatenate[Transaction, Args], Result],
) -> Callable[Concatenate[Transaction, Args], Result]:
    @wraps(method)
    def wrapped(self: Transaction, /, *args: Args.args, **kwargs: Args.kwargs) -> Result:
        assert isinstance(self, RetryTransaction)
        self.catch_up()
        return method(self, *args, **kwargs)

    return wrapped


class RetryTransaction(Transaction):
    """A `Transaction` that does not count the kept writes again."""

    def __init__(self, *, memory: Memory, run: Run, wall: Callable[[], float], agent: Agent) -> None:
        self._stages: dict[str, list[_Stage]] = defaultdict(list)
        """By name, the keeps that it has yet to catch up with, oldest first."""
        self._earlier_states: dict[str, list[Earlier]] = defaultdict(list)
        """What each of those has replaced."""
        self._read_earlier: set[str] = set()
        """The places whose earlier values the handler has got."""
        self._outdated: set[str] = set()
        """Those of them that another task has changed since the keep, until the handler reads them again."""
        self._is_redoing = False
        contents = {(entry.stamp, entry.author): packed for entry, packed in joined(run.steps, Note.KEPT)}
        for keep in run.keeps:
            self._add(msgspec.msgpack.decode(contents[keep.stamp, keep.author], type=Kept))

        memory = copy(memory)
        memory.store = self._earlier_store = EarlierStore(memory.store, self._earlier_states)
        super().__init__(memory=memory, run=run, wall=wall, agent=agent)

    def _add(self, kept: Kept) -> None:
        by_name = defaultdict(list)
        for write in map(unpack_write, kept.writes):
            by_name[write.name].append(write)
        for name, writes in by_name.items():
            self._stages[name].append(_Stage(kept.action, writes))
            self._earlier_states[name].append(kept.earlier)

    # Catching up

    def catch_up(self) -> None:
        """Let each name go over to its next state if it may. Call it before each read or write."""
        with self.lock:
            for name, stages in list(self._stages.items()):
                while stages and self._has_passed(name, stages[0]):
                    self._leave_stage(name)

    def _has_passed(self, name: str, stage: _Stage) -> bool:
        replay = self.replay
        assert replay is not None
        if replay.is_behind():
            # The recorded versions of a name lack the kept writes, so they fit only with the pending ones on top.
            if replay.reads.is_kept(name):
                return False
            action = replay.history.records.get(stage.action)
            if action is None:
                return False
            if any(record in replay.matcher.unused for record in (action, *replay.history.scopes_of(action))):
                return False
        # A finished block is redone at once, with the writes that it has made after the side effect.
        return repeats_all(self._run.writes, stage.writes, needs_equal_values=self._is_redoing)

    def _leave_stage(self, name: str) -> None:
        """Drop the repeats of the oldest stage of a name, and all that the run has learned of its earlier state."""
        kept = self._stages[name].pop(0).writes
        self._earlier_states[name].pop(0)
        rests = zip(self._writes, remainders(self._writes.values(), kept), strict=True)
        self._writes = {key: rest for key, rest in rests if rest is not None}

        self._wipes[name] = {number: one for number, one in self._wipes.get(name, {}).items() if number in self._writes}
        self._seen = {key: seen for key, seen in self._seen.items() if key_name(key) != name}
        for table in (self._shapes, self._last_members, self._drafts, self._before_polls, self._text_rounds):
            table.pop(name, None)
        self._rewritten.discard(name)
        if isinstance(rest := self._writes.get(place("t", name)), Revision) and not rest.base.text:
            self._append_to_current_text(name, rest.text)
        self._run.writes = list(self._writes.values())

        for put in (write for write in kept if isinstance(write, Put) and write.shape in "rm"):
            key = place(put.shape, name, put.member)
            current = next((entry.value for entry in self._store.place_state(key).values(0)), b"")
            if key in self._read_earlier and not same_value(current, put.value):
                self._outdated.add(key)

    def _append_to_current_text(self, name: str, text: str) -> None:
        base = self._read_text(name)
        draft = Draft(base.text)
        draft.splice(len(base.text), len(base.text), text)
        self._drafts[name] = base, draft
        self._writes[place("t", name)] = Revision(name, base, draft.pieces, draft.text, is_whole=True)

    def new_writes(self) -> list[Write]:
        self.catch_up()
        writes = self._run.writes
        for stages in self._stages.values():
            for stage in stages:
                writes = [rest for rest in remainders(writes, stage.writes) if rest is not None]
        return writes

    # Reads and writes

    def _read_text(self, name: str) -> Version:
        text = self._earlier_store.text(name)
        return super()._read_text(name) if text is None else Version(text, UNKNOWN_VERSION)

    def read_value(self, shape: str, name: str, member: str = "") -> bytes:
        self.catch_up()
        key = place(shape, name, member)
        self._outdated.discard(key)
        if self._stages.get(name):
            self._read_earlier.add(key)
        return super().read_value(shape, name, member)

    def write(self, shape: str, name: str, member: str, value: bytes, ttl: Duration | None = None) -> None:
        self.catch_up()
        assert self.replay is not None
        if place(shape, name, member) in self._outdated and self.replay.history.accepted == BEGINNING:
            with self.replay.checking():  # it may have computed the value from the earlier one
                raise Divergence(
                    f"another task has changed {local_name(name)!r} since this one failed, and this write could undo "
                    f"that: read it again after the side effect. Or else {ACCEPT}, and overwrite it"
                )
        super().write(shape, name, member, value, ttl)

    def redo(self, replaced: list[Write], write: Write | None) -> None:
        self._is_redoing = True
        try:
            self.catch_up()
            super().redo(replaced, write)
        finally:
            self._is_redoing = False

    read: Any = _after_catching_up(Transaction.read)
    own: Any = _after_catching_up(Transaction.own)
    members: Any = _after_catching_up(Transaction.members)
    total: Any = _after_catching_up(Transaction.total)
    add: Any = _after_catching_up(Transaction.add)
    items: Any = _after_catching_up(Transaction.items)
    length: Any = _after_catching_up(Transaction.length)
    append: Any = _after_catching_up(Transaction.append)
    trim: Any = _after_catching_up(Transaction.trim)
    clear: Any = _after_catching_up(Transaction.clear)
    delete: Any = _after_catching_up(Transaction.delete)
    _draft: Any = _after_catching_up(Transaction._draft)

"""Removes the traces of swept conversations from one replica's disk. Erasures that come together share a purge."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from actonce.core.caches import evict_erased
from actonce.core.events import Event
from actonce.core.user_keys import owner_of
from actonce.core.world import World
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.texts import Texts
from actonce.model.chats import ChatSpec
from actonce.model.conversations import split_conversation
from actonce.storage.ledger import Ledger
from actonce.storage.scopes import scope_of
from actonce_crdt import Erase
from actonce_crdt.erasure.state import unfinished

RETRY_S = 30.0
BATCH_S_MIN = 5.0
BATCH_S_MAX = 600.0
BATCH_FACTOR = 4
"""Deleted chats wait this many times as long as the last purge took. Each lists all blobs, and reads the journal."""


class Purge:
    """The purges of one member or follower."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        texts: Texts,
        blobs: Blobs,
        chats: Mapping[str, ChatSpec],
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._eraser = ledger.eraser
        self._texts = texts
        self._blobs = blobs
        self._chats = chats
        self._tell_operator = tell_operator
        self._last_purge_s = 0.0
        self._batch_ends_at: float | None = None
        self._steps: Iterator[None] | None = None
        self._has_erased = False
        self.finished: Event[[Erase]] = Event()
        """Nothing that this erasure covers is left on the disk."""

    def task_erased(self, task: str) -> None:
        """This disk had a covered task, so its quarantined copies may have it too."""
        self._has_erased = True

    def tick(self, *, caught_up: bool) -> None:
        """Take one step. `caught_up` is that of `Blobs.tick`."""
        self._ledger.sweep_erased()
        if not self._eraser.dirty or not caught_up or not self._ledger.knows_all_references:
            return
        if self._steps is None and (scopes := self._due()) and not self._waits_for_more(scopes):
            self._batch_ends_at = None
            self._steps = self._purge(scopes)
        if self._steps is not None and next(self._steps, self) is self:
            self._steps = None

    def _due(self) -> dict[str, int]:
        """The swept scopes. That of a user comes after those of their chats, so that its end stands for them all."""
        swept = self._eraser.swept()
        erasing = [one.conversation for one in self._ledger.archive.erasing.values()] if swept else []
        waiting = {scope_of(owner) for one in erasing if (owner := owner_of(one)) not in ("", one)}
        return {scope: number for scope, number in swept.items() if scope not in waiting}

    def _waits_for_more(self, scopes: dict[str, int]) -> bool:
        """Whether only deleted chats are due, and their batch is still open. Users may delete chats all day long."""
        now = self._world.now()
        if self._batch_ends_at is None:
            self._batch_ends_at = now + min(max(BATCH_FACTOR * self._last_purge_s, BATCH_S_MIN), BATCH_S_MAX)
        erasing = self._ledger.archive.erasing
        return (
            now < self._batch_ends_at
            and all(scope in erasing for scope in scopes)
            and all(self._is_managed_chat(one.conversation) for one in erasing.values())
        )

    def _is_managed_chat(self, conversation: str) -> bool:
        chat = self._chats.get(split_conversation(conversation)[0])
        return chat is not None and chat.manage and owner_of(conversation) not in ("", conversation)

    def _purge(self, scopes: dict[str, int]) -> Iterator[None]:
        began = self._world.now()
        hidden = set(self._eraser.hidden)
        for erasure in filter(None, map(self._ledger.archive.erasing.get, scopes)):
            evict_erased(*split_conversation(erasure.conversation))
        yield from self._texts.empty_erased(scopes)
        yield from self._until_durable()  # a row refers to its blobs until its stub is committed
        yield from self._blobs.collect_now()
        while not hidden.isdisjoint(self._eraser.hidden):
            yield
        if all(self._eraser.dirty[scope] != number for scope, number in scopes.items()):
            return
        while not self._ledger.snapshot():
            yield from self._pause("the document is too large for a snapshot")
        yield from self._until_durable()
        yield from self._overwrite()
        self._last_purge_s = self._world.now() - began
        for scope, number in scopes.items():
            if self._eraser.dirty[scope] == number:
                self._finish(scope)
        self._ledger.archive.commit()

    def _overwrite(self) -> Iterator[None]:
        """A repaired journal checks all old erasures again. That alone must not cost it the damaged one."""
        is_awaited = any(self._ledger.name in unfinished(one) for one in self._ledger.archive.erasing.values())
        while True:
            failures: list[str] = []
            self._world.journal.overwrite(failures.append, copies=is_awaited or self._has_erased)
            while not failures:
                yield
            if not failures[0]:
                return
            yield from self._pause(failures[0])

    def _finish(self, scope: str) -> None:
        if (erasure := self._ledger.archive.erasure(scope)) is not None:
            self.finished.emit(erasure)  # first: after a crash, only a dirty scope is reported
        self._eraser.mark_purged(scope)

    def _until_durable(self) -> Iterator[None]:
        durable: list[None] = []
        self._world.journal.append([], lambda: durable.append(None))
        while not durable:
            yield

    def _pause(self, reason: str) -> Iterator[None]:
        self._tell_operator(f"cannot finish an erasure, and tries again in {RETRY_S:g} s: {reason}")
        until = self._world.now() + RETRY_S
        while self._world.now() < until:
            yield

"""Warns that the chats of users lose their turns or reminders, because the agent has left a retention at its default.

A notice is no health warning: the program works as it was released, so no alert or readiness check may fail for it.
"""

from __future__ import annotations

import logging
import math
from contextlib import suppress
from itertools import islice

from actonce.core.errors import ArchiveDamaged
from actonce.core.user_keys import owner_of
from actonce.features.memory.scopes import CONVERSATION_INDEX
from actonce.features.memory.store import MemoryStore
from actonce.model.agent import Agent
from actonce.model.conversations import split_conversation
from actonce.model.run import is_reminder
from actonce.storage.ledger import Ledger
from actonce.tasks.finished import Finished
from actonce_crdt import Done

SAMPLED_CHATS = 32
"""Of each kind, at a start. A mesh with more conversations that belong to no user is warned at a user's message."""
DAY_S = 86_400

log = logging.getLogger("actonce.chats")


class ExpiryNotices:
    """The notices of one replica. Each is logged once."""

    def __init__(self, *, agent: Agent, ledger: Ledger, store: MemoryStore, default_s: float) -> None:
        self._agent = agent
        self._ledger = ledger
        self._store = store
        self._default_s = default_s
        self._has_sampled = False
        self.lasting_chats = {kind for kind, spec in agent.tasks.items() if spec.retention_s == math.inf} & {
            *agent.chats
        }
        self.by_kind: dict[str, str] = {}

    def sample_once(self) -> None:
        """Look for the chats that users have begun before this start. Call it when the replica has caught up."""
        if self._has_sampled:
            return
        self._has_sampled = True
        with suppress(ArchiveDamaged):
            for kind in self._agent.chats:
                for conversation, _ in islice(
                    self._store.scan("m", CONVERSATION_INDEX, after=f"{kind}/"), SAMPLED_CHATS
                ):
                    self.check_chat(conversation)

    def check_chat(self, conversation: str) -> None:
        """Warn if this is a user's chat whose turns expire by default."""
        kind, _ = split_conversation(conversation)
        if kind in self._agent.chats and owner_of(conversation):
            self._warn(kind, f"the users' {kind!r} chats lose each message", also=" and on the kinds of its reminders")

    def task_ended(self, done: Done, how: Finished) -> None:
        """Warn if this is a reminder that expires by default, in a chat that lasts."""
        state = self._ledger.task(done.key)
        if state.task is not None and is_reminder(state) and state.conversation.partition("/")[0] in self.lasting_chats:
            self._warn(state.task.kind, f"chats lose each reminder of the kind {state.task.kind!r}")

    def _warn(self, kind: str, loss: str, *, also: str = "") -> None:
        spec = self._agent.tasks.get(kind)
        if kind in self.by_kind or spec is None or spec.retention_s is not None or self._default_s == math.inf:
            return
        days = f"{self._default_s / DAY_S:g}"
        self.by_kind[kind] = (
            f'{loss} after {days} days, the default retention. To keep them, set `retention="forever"` on the task '
            f'{kind!r}{also}. To let them expire without this notice, set `retention="{days}d"`.'
        )
        log.warning("%s", self.by_kind[kind])

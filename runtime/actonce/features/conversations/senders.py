"""Decides whose message may answer `ctx.next_message` in a channel's conversation.

All members of a group share one conversation. If the bot asks Ada "Shall I order it?", Bob's "yes" is no answer. So a
message answers only a task that works for its sender, and any other stays queued as a turn of its own.

Only the payload names a sender. A large payload is a blob, so the verdict on it comes once that has been loaded.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from actonce.core.errors import ActonceError
from actonce.mesh.blobs.service import Blobs
from actonce.model.agent import Agent
from actonce.model.conversations import split_conversation
from actonce.storage.ledger import Ledger
from actonce_crdt import Task, ValueInvalid, parse_ref, unpack_value

LOADED_MAX = 10_000
LOAD_PATIENCE_S = 30.0
"""A load pins its blob, so it must end. It begins again if a wait still needs it."""


class Senders:
    """The senders of a channel's messages. Use it on the engine thread.

    Args:
        origin_of: returns the channel's task from which a task descends, or else its sender's id, or "" for nobody.
        recheck: is called with a waiting task when a verdict for it may have become known.
    """

    def __init__(
        self,
        *,
        agent: Agent,
        ledger: Ledger,
        blobs: Blobs,
        origin_of: Callable[[str], Task | str],
        recheck: Callable[[str], None],
    ) -> None:
        self._agent = agent
        self._ledger = ledger
        self._blobs = blobs
        self._origin_of = origin_of
        self._recheck = recheck
        self._loaded: dict[bytes, str] = {}
        """The reference to a large payload -> its sender."""
        self._loading: dict[bytes, dict[str, None]] = {}
        """The reference to a large payload -> the tasks that wait for its sender."""

    def may_answer(self, message: str, asker: str) -> bool | None:
        """Whether this queued turn may answer the task `asker`. None while a payload is being loaded."""
        state = self._ledger.task(message)
        if state.task is None or not is_of_channel(self._agent, state.conversation):
            return True
        origin = self._origin_of(asker)
        asked = self._sender_of(origin, asker) if isinstance(origin, Task) else origin
        if asked == "":  # such as a reminder that an operator has set
            return True
        sender = self._sender_of(state.task, asker)
        return None if asked is None or sender is None else sender == asked

    def is_loading(self) -> bool:
        """Whether a verdict waits for a payload."""
        return bool(self._loading)

    def _sender_of(self, task: Task, asker: str) -> str | None:
        ref = parse_ref(task.payload)
        if ref is None:
            return _sender_in(task.payload)
        if task.payload in self._loaded:
            return self._loaded[task.payload]
        is_loading = task.payload in self._loading
        self._loading.setdefault(task.payload, {})[asker] = None
        if not is_loading:
            self._blobs.load(ref, partial(self._load_ended, task.payload), patience_s=LOAD_PATIENCE_S)
        return None

    def _load_ended(self, stored: bytes, packed: bytes | ActonceError) -> None:
        if isinstance(packed, bytes):
            self._loaded[stored] = _sender_in(packed)
            if len(self._loaded) > LOADED_MAX:
                del self._loaded[next(iter(self._loaded))]
        for asker in self._loading.pop(stored):
            self._recheck(asker)


def is_of_channel(agent: Agent, conversation: str) -> bool:
    """Whether the messages of this conversation come from a channel."""
    spec = agent.tasks.get(split_conversation(conversation)[0])
    return spec is not None and spec.channel is not None


def _sender_in(packed: bytes) -> str:
    """A task that was submitted by hand may have any payload, and then has no sender."""
    with suppress(ValueInvalid):
        match unpack_value(packed):
            case {"sender": str() | int() as sender}:
                return str(sender)
    return ""

"""The SDK's `Session` in the memory of the task's conversation."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from agents import SessionSettings

from actonce import ConfigError, Conversation, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.histories import import_list, read_list, unbundled
from actonce.integrations.openai_agents.tools import result_in
from actonce.integrations.past_calls import NOT_FINISHED, CallLog, PastTurn

log = logging.getLogger("actonce.handlers")

DEFAULT_NAME = "history"


class ConversationSession:
    """A `Session` whose items are a list in `ctx.conversation`. One object can serve all conversations.

    The items of a turn are committed with its result, so a replayed or failed turn leaves no half of a history.

    Args:
        name: the list's name. Agents with separate histories in one conversation need one each.
        session_settings: as for the SDK's sessions. Its `limit` is the number of recent items that a run reads.

    Raises:
        ConfigError: on use outside a task, or in a task that belongs to no conversation.
    """

    def __init__(self, name: str = DEFAULT_NAME, *, session_settings: Any = None) -> None:
        self.name = name
        is_dict = isinstance(session_settings, dict)
        self.session_settings = SessionSettings(**session_settings) if is_dict else session_settings

    @property
    def session_id(self) -> str:
        """Names the conversation in the SDK's traces and prompt cache keys."""
        return f"{self._conversation().key}/{self.name}"

    async def get_items(self, limit: int | None = None) -> list[Any]:
        """The last `limit` items, oldest first."""
        if limit is None and self.session_settings is not None:
            limit = self.session_settings.limit
        items = self._conversation().list(self.name)
        return unbundled(items) if limit is None or limit < 0 else unbundled(items.last(limit))[-limit:]

    async def add_items(self, items: list[Any]) -> None:
        """Append items."""
        stored = self._conversation().list(self.name)
        for item in items:
            stored.append(item)

    async def pop_item(self) -> Any:
        """Remove and return the last item, or None if there is none."""
        items = self._conversation().list(self.name)
        if not items:
            return None
        *older, last = unbundled([items.pop()])
        if older:
            items.append(older)
        return last

    async def clear_session(self) -> None:
        """Remove all items."""
        self._conversation().list(self.name).clear()

    def _conversation(self) -> Conversation:
        context = current_context()
        if context is None:
            raise ConfigError(
                "a ConversationSession keeps its items in a task's conversation, and no task runs here: use it in "
                "the handler of @agent.task(KIND, conversation=...), or pass another session, such as SQLiteSession"
            )
        return adapter_api.for_history(context.conversation)


def read_history(client: Any, kind: str | Callable[..., Any], key: object, *, name: str = DEFAULT_NAME) -> Any:
    """The items of a conversation's `ConversationSession`, oldest first; an empty list if it has none.

    Args:
        client: a `SyncClient`; or a `Client` or a `Replica`, with which the result must be awaited.
        name: the session's.
    """
    return read_list(client, kind, key, name, list)


async def import_history(load: Callable[[], Any], *, name: str = DEFAULT_NAME) -> None:
    """Begin the conversation's `ConversationSession` with items from elsewhere. Call it in every turn, before the run.

    Args:
        load: sync or async, such as the `get_items` of another session. It returns the items, their JSON text or None,
            and is not called once a turn has succeeded.
        name: the session's.
    """
    await import_list(name, load, _checked)


def _checked(items: list[Any]) -> list[Any]:
    parts = [item for item in items if isinstance(item, dict)]
    answered = {item.get("call_id") for item in parts if item.get("type") == "function_call_output"}
    for item in parts:
        if item.get("type") == "function_call" and item.get("call_id") not in answered:
            log.warning(
                "the imported history has a call of tool %r without a result, which is neither run nor shown to the "
                "model: add its function_call_output if it has run",
                item.get("name"),
            )
    return items


def is_foreign(session: object) -> bool:
    """Whether this is a session that is stored elsewhere. The SDK's wrappers, as for encryption, may enclose ours."""
    return not isinstance(_unwrapped(session), ConversationSession | None)


def _unwrapped(session: object) -> object:
    while hasattr(session, "underlying_session") and not isinstance(session, ConversationSession):
        session = session.underlying_session
    return session


async def open_log(session: Any, input: object) -> CallLog:
    """Return the log for a run's tool calls, after adding to its session the turns that this lacks."""
    own = _unwrapped(session)
    if not isinstance(own, ConversationSession) or not isinstance(input, str | list):
        return CallLog()
    if isinstance(input, list):
        input = [item.get("content") for item in input if isinstance(item, dict) and item.get("role") == "user"]
    log = CallLog(own.name, input)
    for turn in await log.recall(result_in):
        await session.add_items(_items_of(turn))
    log.remove_outdated_copies()
    return log


def _items_of(turn: PastTurn) -> list[Any]:
    items = [{"role": "user", "content": turn.request}]
    for call in turn.calls:
        items.append({"type": "function_call", "call_id": call.id, "name": call.name, "arguments": call.arguments})
        items.append({"type": "function_call_output", "call_id": call.id, "output": call.result})
    return [*items, {"role": "assistant", "content": NOT_FINISHED}]

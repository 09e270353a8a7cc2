"""Moves the list in which an adapter keeps a conversation's messages: in from an app's store, and out to a client."""

from __future__ import annotations

import inspect
import json
import logging
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import anyio.to_thread

from actonce import ConfigError, SyncClient, current_context
from actonce.engine.handler import adapter_api

log = logging.getLogger("actonce.handlers")

SINGLE_ITEMS_MAX = 300
"""Of an import. A turn may make only 1,000 writes, so older messages are stored together, as the list's first item."""

Convert = Callable[[list[Any]], list[Any]]


def bundled(messages: list[Any]) -> list[Any]:
    """The items under which one turn can store any number of messages."""
    older = messages[:-SINGLE_ITEMS_MAX]
    return [older, *messages[-SINGLE_ITEMS_MAX:]] if older else messages


def unbundled(items: Iterable[Any]) -> list[Any]:
    """The messages in these stored items."""
    return [message for item in items for message in (item if isinstance(item, list) else [item])]


async def load_history(load: Callable[[], Any]) -> list[Any]:
    """The messages that the app's function returns: as they are, as JSON text, or None for none."""
    loaded = load() if inspect.iscoroutinefunction(load) else await anyio.to_thread.run_sync(load)
    if inspect.isawaitable(loaded):
        loaded = await loaded
    if isinstance(loaded, str | bytes | bytearray | memoryview):
        text = loaded if isinstance(loaded, str) else bytes(loaded)
        try:
            loaded = json.loads(text.strip() or "null")
        except ValueError as error:
            raise ConfigError(f"import_history got text that is not one JSON list of messages: {error}") from None
    if loaded is None:
        return []
    if isinstance(loaded, str | Mapping) or not isinstance(loaded, Iterable):
        raise ConfigError(f"import_history needs a list of messages, its JSON or None, not a {type(loaded).__name__}")
    return list(loaded)


async def import_list(name: str, load: Callable[[], Any], dump: Convert) -> None:
    """Fill the conversation's list with `dump(load())`, unless a turn that did so has succeeded, or it was erased."""
    context = current_context()
    if context is None:
        raise ConfigError("import_history writes to a task's conversation, and no task runs here")
    if not callable(load):
        raise ConfigError(f"import_history needs a function that returns the history, not a {type(load).__name__}")
    marker = f"{name} imported"
    conversation = adapter_api.for_history(context.conversation)
    if conversation.get(marker) or conversation.was_erased:
        return
    items = dump(await load_history(load))
    stored = conversation.list(name)
    if not stored:
        for item in bundled(items):
            stored.append(item)
    elif items:
        log.warning("task %s: nothing was imported, because the history %r has messages already", context.task, name)
    conversation[marker] = True


def read_list(client: Any, kind: str | Callable[..., Any], key: Any, name: str, convert: Convert) -> Any:
    """The converted items of a conversation's list; an awaitable of them unless the client is a `SyncClient`."""
    pages = _Pages(name)

    async def read() -> list[Any]:
        while pages.after is not None:
            pages.add(await client.conversation(kind, key, name=name, after=pages.after))
        return convert(unbundled(pages.items))

    if not isinstance(client, SyncClient):
        return read()
    while pages.after is not None:
        pages.add(client.conversation(kind, key, name=name, after=pages.after))
    return convert(unbundled(pages.items))


class _Pages:
    """A turn may rewrite the list between two pages. So a long one is read until a pass confirms the one before."""

    def __init__(self, name: str) -> None:
        self.items: list[Any] = []
        self.after: str | None = ""
        """Where the next page begins; None at the end."""
        self._name = name
        self._ids: list[str] = []
        self._earlier_ids: list[str] = []

    def add(self, conversation: dict[str, Any] | None) -> None:
        page = {} if conversation is None else conversation["memory"].get(self._name, {})
        if page and page["shape"] != "list":
            raise ConfigError(f"{self._name!r} is a {page['shape']} in this conversation, not a history")
        is_first = not self.after
        self.items += page.get("value", ())
        self._ids += sorted(page.get("sources", ()))
        self.after = page.get("next")
        if self.after is not None or is_first:
            return
        count = len(self._earlier_ids)
        if count and self._ids[:count] == self._earlier_ids:
            del self.items[count:]
        else:
            self._earlier_ids = self._ids
            self._ids = []
            self.items = []
            self.after = ""

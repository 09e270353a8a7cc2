"""Where the store's items are in the agent's memory: a map for each namespace, and an index of the namespaces.

Labels and keys may be any text, so names and fields are their digests.

A read extends an item's `ttl` with a copy, which counts once the item has expired. To write the item itself would undo
a concurrent put or deletion. A third map has the `ttl` and the digest of each item, and so tells which copy is valid.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain

from actonce import Context, SyncContext
from actonce.engine.handler import adapter_api
from actonce.integrations.langgraph.records import StorePut
from actonce.integrations.langgraph.values import digest

_REFRESH = "."
"""Begins the namespace of a put that is a refresh. No label has a period, so it is the namespace of no item."""


def refresh_of(context: Context | SyncContext, namespace: Sequence[str], key: str) -> StorePut | None:
    """The write that extends an item's `ttl`, if it has one."""
    if _digest([key]) not in context.memory.map(_name("ttls", namespace)):
        return None
    return StorePut(namespace=[_REFRESH, *namespace], key=key, item=None, ttl_s=None)


def write_item(context: Context | SyncContext, put: StorePut) -> None:
    """Store, refresh or delete an item. A namespace is indexed under each of its prefixes, and stays there."""
    with adapter_api.last_write_wins():
        _write(context, put)


def _write(context: Context | SyncContext, put: StorePut) -> None:
    if put.namespace[:1] == [_REFRESH]:
        _refresh(context, put.namespace[1:], put.key)
        return
    if put.deletes is not None and put.deletes != item_digest(context, put.namespace, put.key):
        return
    items = context.memory.map(_name("items", put.namespace))
    field = _digest([put.key])
    _replace_ttl(context, put, field)
    if put.item is None:
        if field in items:
            del items[field]
        return
    items.put(field, put.item, ttl=put.ttl_s)
    entry = _digest(put.namespace)
    for length in range(len(put.namespace) + 1):
        index = context.memory.map(_name("index", put.namespace[:length]))
        if entry not in index:
            index[entry] = put.namespace


def _replace_ttl(context: Context | SyncContext, put: StorePut, field: str) -> None:
    ttls = context.memory.map(_name("ttls", put.namespace))
    if (earlier := ttls.get(field)) is not None:
        copies = context.memory.map(_name("copies", put.namespace))
        if earlier["copy"] in copies:
            del copies[earlier["copy"]]
        del ttls[field]
    if put.item is not None and put.ttl_s is not None:
        ttls[field] = {"copy": f"{field}:{digest(put.item).hex()}", "seconds": put.ttl_s}


def _refresh(context: Context | SyncContext, namespace: Sequence[str], key: str) -> None:
    item = read_item(context, namespace, key)
    ttl = context.memory.map(_name("ttls", namespace)).get(_digest([key]))
    if item is not None and ttl is not None and ttl["copy"].endswith(digest(item).hex()):
        context.memory.map(_name("copies", namespace)).put(ttl["copy"], item, ttl=ttl["seconds"])


def read_item(context: Context | SyncContext, namespace: Sequence[str], key: str) -> bytes | None:
    """The item with this key, if there is one."""
    return _read(context, namespace, _digest([key]))


def item_digest(context: Context | SyncContext, namespace: Sequence[str], key: str) -> bytes:
    """Tells the present item with this key from any other, and from none."""
    return digest(read_item(context, namespace, key) or b"")


def _read(context: Context | SyncContext, namespace: Sequence[str], field: str) -> bytes | None:
    item: bytes | None = context.memory.map(_name("items", namespace)).get(field)
    if item is None and (ttl := context.memory.map(_name("ttls", namespace)).get(field)) is not None:
        item = context.memory.map(_name("copies", namespace)).get(ttl["copy"])
    return item


def read_items(context: Context | SyncContext, namespace: Sequence[str]) -> Iterator[bytes]:
    """The items of one namespace."""
    copied = (name.partition(":")[0] for name in context.memory.map(_name("copies", namespace)))
    fields = dict.fromkeys(chain(context.memory.map(_name("items", namespace)), copied))
    return (item for field in fields if (item := _read(context, namespace, field)) is not None)


def read_namespaces(context: Context | SyncContext, prefix: Sequence[str]) -> list[tuple[str, ...]]:
    """The namespaces with this prefix that hold items, sorted."""
    index = context.memory.map(_name("index", prefix))
    namespaces = sorted(tuple(index[entry]) for entry in index)
    return [namespace for namespace in namespaces if _has_items(context, namespace)]


def _has_items(context: Context | SyncContext, namespace: Sequence[str]) -> bool:
    return bool(context.memory.map(_name("items", namespace))) or any(read_items(context, namespace))


def _name(kind: str, namespace: Sequence[str]) -> str:
    return f"langgraph/{kind}/{_digest(namespace)}"


def _digest(texts: Sequence[str]) -> str:
    return digest(*(text.encode(errors="surrogatepass") for text in texts)).hex()

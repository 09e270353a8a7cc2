"""LangGraph's store interface, on the agent's memory."""

from __future__ import annotations

import logging
import operator
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.store.base import (
    BaseStore,
    GetOp,
    Item,
    ListNamespacesOp,
    MatchCondition,
    Op,
    PutOp,
    Result,
    SearchItem,
    SearchOp,
)

from actonce import ConfigError, MemoryInvalid
from actonce.integrations.langgraph.calls import put_in_store
from actonce.integrations.langgraph.items import (
    item_digest,
    read_item,
    read_items,
    read_namespaces,
    refresh_of,
    write_item,
)
from actonce.integrations.langgraph.records import StorePut
from actonce.integrations.langgraph.run import current_run
from actonce.integrations.langgraph.session import require_context

_ORDERINGS = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}

_LOCAL_STORES = ("langgraph.store.memory", "langgraph.store.sqlite")

_serde = JsonPlusSerializer()


class Store(BaseStore):
    """Keeps LangGraph's long-term memory in `ctx.memory`, where all conversations share it. `durable` installs it.

    Writes commit with the task's result, and of concurrent writes to one key the latest counts. A `ttl` runs from the
    last write, or the last read without `refresh_ttl=False`. A read in a `ctx.step` outside the graph does not restart
    it. `search` returns the most recently updated items first. There is no vector index, so a `query` raises
    `ConfigError`.

    Every method raises `ConfigError` outside a task.
    """

    supports_ttl = True

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Run the operations in order."""
        return [_perform(op) for op in ops]

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        """As `batch`, which waits for nothing."""
        return self.batch(ops)


def store_for(given: BaseStore | None) -> BaseStore:
    """The store of a durable graph. A local one stays, since the app may fill it, read it or search it by vector."""
    if any(cls.__module__.startswith(_LOCAL_STORES) for cls in type(given).__mro__):
        logging.getLogger("actonce.langgraph").warning(
            "the graph's store, %s, is not replicated, so other replicas lack what a turn puts there: "
            "compile the graph without a store, or with one on a database server",
            type(given).__name__,
        )
    return Store() if given is None else given


def _perform(op: Op) -> Result:
    if isinstance(op, GetOp):
        stored = read_item(require_context(), op.namespace, op.key)
        if stored is not None and op.refresh_ttl:
            _refresh(op.namespace, op.key)
        return None if stored is None else Item(**_unpack(stored))
    if isinstance(op, SearchOp):
        found = _search(op)
        for item in found if op.refresh_ttl else ():
            _refresh(item.namespace, item.key)
        return found
    if isinstance(op, ListNamespacesOp):
        return _list_namespaces(op)
    _put(op)
    return None


def _put(op: PutOp) -> None:
    context = require_context()
    item = None
    if op.value is not None:
        now = datetime.now(UTC)  # noqa: TID251 - LangGraph's items carry real times
        earlier = read_item(context, op.namespace, op.key)
        created_at = now if earlier is None else _unpack(earlier)["created_at"]
        fields = {"namespace": op.namespace, "key": op.key, "created_at": created_at, "updated_at": now}
        _, item = _serde.dumps_typed(fields | {"value": dict(op.value)})
    ttl_s = None if op.ttl is None else op.ttl * 60
    deletes = item_digest(context, op.namespace, op.key) if item is None and current_run() is not None else None
    _write(StorePut(namespace=list(op.namespace), key=op.key, item=item, ttl_s=ttl_s, deletes=deletes))


def _refresh(namespace: tuple[str, ...], key: str) -> None:
    if (put := refresh_of(require_context(), namespace, key)) is not None:
        with suppress(MemoryInvalid):  # a step outside the graph may read, but not write
            _write(put)


def _write(put: StorePut) -> None:
    run = current_run()
    if run is None:
        write_item(require_context(), put)
    else:
        put_in_store(run, put)


def _unpack(item: bytes) -> dict[str, Any]:
    fields: dict[str, Any] = _serde.loads_typed(("msgpack", item))
    return fields | {"namespace": tuple(fields["namespace"])}


def _search(op: SearchOp) -> list[SearchItem]:
    context = require_context()
    if op.query:
        raise ConfigError(
            "the replicated store has no vector index, so it cannot search with query=. Leave that out to get the "
            "newest items, use filter=, or compile the graph with a store on a database server that has an index"
        )
    items = [
        SearchItem(**_unpack(stored))
        for namespace in read_namespaces(context, op.namespace_prefix)
        for stored in read_items(context, namespace)
    ]
    wanted = (op.filter or {}).items()
    found = [item for item in items if all(_matches(item.value.get(key), value) for key, value in wanted)]
    found.sort(key=lambda item: (item.updated_at, item.key), reverse=True)
    return found[op.offset : op.offset + op.limit]


def _matches(value: Any, wanted: Any) -> bool:
    if isinstance(wanted, list | tuple):
        return isinstance(value, list) and len(value) == len(wanted) and all(map(_matches, value, wanted, strict=False))
    if not isinstance(wanted, dict):
        return bool(value == wanted)
    if any(key.startswith("$") for key in wanted):
        return all(_compare(value, name, operand) for name, operand in wanted.items())
    return isinstance(value, dict) and all(_matches(value.get(key), part) for key, part in wanted.items())


def _compare(value: Any, name: str, operand: Any) -> bool:
    if name in ("$eq", "$ne"):
        return bool(value == operand) == (name == "$eq")
    if name not in _ORDERINGS:
        raise ConfigError(f"a filter has no operator {name!r}: use $eq, $ne, {', '.join(_ORDERINGS)}")
    try:
        return bool(_ORDERINGS[name](value, operand))
    except TypeError:  # the field is missing, or of another type
        return False


def _list_namespaces(op: ListNamespacesOp) -> list[tuple[str, ...]]:
    found = {
        namespace[: op.max_depth]
        for namespace in read_namespaces(require_context(), ())
        if all(_fits(namespace, condition) for condition in op.match_conditions or ())
    }
    return sorted(found)[op.offset : op.offset + op.limit]


def _fits(namespace: tuple[str, ...], condition: MatchCondition) -> bool:
    pattern = condition.path
    if len(namespace) < len(pattern):
        return False
    start = 0 if condition.match_type == "prefix" else len(namespace) - len(pattern)
    return all(wanted in ("*", label) for wanted, label in zip(pattern, namespace[start:], strict=False))

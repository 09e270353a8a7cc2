"""What has changed in some objects since a snapshot, as JSON text, and how a replay makes those changes.

A change says what a place holds afterwards. So it may include the work of a hook, which the replay has done again.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from operator import eq, is_
from typing import Any, NamedTuple

from actonce.features.changes import tables
from actonce.features.changes.encoding import BYTES_MAX, Decoder, Encoder, Unstorable
from actonce.features.changes.objects import Kind, attributes_of, content_of, kind_of, kind_of_root, set_attribute
from actonce.features.changes.paths import Node, follow
from actonce.features.changes.sharing import Shared

Place = tuple[int, object]
"""The id of a container, and a key in it; None for all of a sequence or a table."""


class Change(NamedTuple):
    """One write to a container."""

    target: Any
    action: str
    """One of "set" and "delete" for a key, "append" and "replace" from an index on, and "table"."""
    key: Any = None
    value: Any = None

    @property
    def place(self) -> Place:
        """Where it writes."""
        return id(self.target), self.key if self.action in ("set", "delete") else None

    def apply(self) -> None:
        """Make it. A second call changes nothing more."""
        target, action, key, value = self
        if action == "table":
            tables.overwrite(target, value)
        elif action in ("append", "replace"):
            self._write_tail()
        elif isinstance(target, set):
            (target.add if action == "set" else target.discard)(key)
        elif isinstance(target, dict) and action == "set":
            target[key] = value
        elif isinstance(target, dict):
            target.pop(key, None)
        elif action == "set":
            set_attribute(target, key, value)
        else:
            with suppress(AttributeError):
                object.__delattr__(target, key)

    def _write_tail(self) -> None:
        target, action, start, items = self
        with suppress(ValueError):  # arrays cannot be compared
            if action == "append" and len(target) > start + len(items) and all(map(eq, list(target)[start:], items)):
                return  # the list has outlived the first run, and has grown since
        while len(target) > start:
            target.pop()
        target.extend(items)


class Snapshot:
    """A shallow copy of every container in some named objects."""

    def __init__(self, roots: dict[str, Any], shared: Shared) -> None:
        self._shared = shared
        self._nodes: dict[int, Node] = {}
        self._copies: list[tuple[Any, Kind, Any]] = []
        top = Node(roots)
        pending = deque(top.children(roots))
        while pending:
            node = pending.popleft()
            value = node.value
            if self._nodes.setdefault(id(value), node) is not node:
                continue
            with suppress(Exception):  # a proxy that refuses to be read is like any object that is not looked into
                kind = kind_of_root(value) if node.parent is top else kind_of(value)
                if kind in (Kind.OBJECT, Kind.TABLE):
                    shared.claim(value)
                if kind not in (Kind.CLIENT, Kind.OPAQUE) and value not in shared:
                    content = content_of(value, kind)
                    self._copies.append((value, kind, content))
                    pending += node.children(content)

    def changes(self) -> list[Change]:
        """Those since the copy. A client that a call has opened is none: the next call opens its own."""
        found = (one for value, kind, old in self._copies for one in _compare(value, kind, old))
        return [one for one in found if one.target not in self._shared and not self._is_new_client(one.value)]

    def may_be_reached_from(self, value: object) -> bool:
        """Whether this is one of the objects, or holds one in an attribute, as a framework's context does."""
        held = attributes_of(value).values() if kind_of(value) is Kind.OBJECT else ()
        return not {id(one) for one in (value, *held)}.isdisjoint(id(one) for one, _, _ in self._copies)

    def _is_new_client(self, value: object) -> bool:
        return kind_of(value) is Kind.CLIENT and id(value) not in self._nodes and id(value) not in self._shared.nodes

    def dump(self, changes: list[Change]) -> str:
        """The text for `load`. Raises `Unstorable`."""
        encoder = Encoder(self._refer)
        encoded = []
        for target, action, key, value in changes:
            node = self._nodes[id(target)]
            try:
                encoded.append([node.path(), action, encoder.encode(key), encoder.encode(value)])
            except Exception as error:
                what = error if isinstance(error, Unstorable) else f"a {type(value).__name__}"
                where = Node(None, node, key) if action == "set" else node
                raise Unstorable(f"{where.describe()} holds {what}, which is not stored") from error
        text = json.dumps(encoded, separators=(",", ":"))
        if len(text) > BYTES_MAX:
            raise Unstorable(f"the changes take over {BYTES_MAX >> 20} MiB")
        return text

    def _refer(self, value: object) -> Any:
        """An entry of a global dict or list comes with a copy, since the cache of another process may lack it."""
        if isinstance(value, tuple | frozenset):
            return None
        if id(value) in self._nodes:
            return {"path": self._nodes[id(value)].path()}
        node = self._shared.nodes.get(id(value))
        if node is None:
            return None
        reference = {"global": node.path()}
        if "[" in node.describe():
            with suppress(Unstorable):
                reference["copy"] = Encoder().encode(value)
        return reference


def _compare(value: Any, kind: Kind, old: Any) -> Iterator[Change]:
    new = content_of(value, kind)
    if kind is Kind.TABLE:
        if new != old:
            yield Change(value, "table", value=value.copy())
    elif kind is Kind.SEQUENCE:
        start = [*map(is_, old, new), False].index(False)
        if start < max(len(old), len(new)):
            yield Change(value, "append" if start == len(old) else "replace", start, new[start:])
    else:
        kept = [key for key in old if key in new]
        if kind is Kind.MAPPING:  # a key that has moved is deleted and set again
            del kept[[*map(eq, kept, new), False].index(False) :]
        stays = set(kept)
        yield from (Change(value, "delete", key) for key in old if key not in stays)
        yield from (
            Change(value, "set", key, one) for key, one in new.items() if key not in stays or old[key] is not one
        )


def load(text: str, roots: dict[str, Any], shared: Shared) -> list[Change]:
    """The dumped changes, for these objects. Raises `LookupError` or `ValueError` if they do not fit."""

    def find(reference: dict[str, Any]) -> object:
        if "path" in reference:
            return [*follow(roots, reference["path"], shared.home)][-1]
        try:
            return [*follow(shared.variables, reference["global"], shared.home)][-1]
        except LookupError:
            if "copy" not in reference:
                raise
            return Decoder(shared.home).decode(reference["copy"])

    decoder = Decoder(shared.home, find)
    changes = []
    for path, action, key, value in json.loads(text):
        if not any(one in shared for one in follow(roots, path, shared.home)):
            changes.append(Change(find({"path": path}), action, decoder.decode(key), decoder.decode(value)))
    return changes

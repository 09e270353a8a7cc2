"""What has changed in some objects since a snapshot, as JSON text, and how a replay makes those changes.

A change says what a place holds afterwards. So it may include the work of a hook, which the replay has done again.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import eq, is_
from typing import Any, NamedTuple

from actonce.features.changes import buffers, tables
from actonce.features.changes.encoding import BYTES_MAX, Decoder, Encoder, Unstorable
from actonce.features.changes.layers import Layer, Layers, holding_only_data
from actonce.features.changes.objects import (
    ABSENT,
    COLLECTIONS,
    OBJECTS,
    Kind,
    attributes_of,
    is_built_in,
    is_client_by_name,
    is_connection,
    is_mail,
    is_of_library,
    is_row,
    is_state_with_clients,
    kind_of,
    set_attribute,
)
from actonce.features.changes.paths import Node, follow
from actonce.features.changes.sharing import Shared
from actonce.features.changes.undo import Write
from actonce.features.changes.unsaved import Unsaved

SELF = "self"
"""The root that is the object of a method."""
FEW_VALUES = 1_000
"""So many are copied faster than the app's variables are searched."""
FEW_OBJECTS = 8
"""More of one class at one depth are data, such as messages, and no services that other tasks use too."""

Place = tuple[int, object]
"""The id of a container, and a key in it; None for all of a sequence or a table."""


class Change(NamedTuple):
    """One write to a container."""

    target: Any
    action: str
    """One of "set" and "delete" for a key, "append" and "replace" from an index on, "table" and "buffer".
    An "unsaved" one is to an attribute of an `Unsaved` object, and can be neither stored nor made."""
    key: Any = None
    value: Any = None
    old: Any = ABSENT
    """What the key held before, or all the items of a sequence. Once loaded, the mark of that: see `Snapshot.dump`."""

    @property
    def place(self) -> Place:
        """Where it writes."""
        return id(self.target), self.key if self.action in ("set", "delete") else None

    def apply(self) -> None:
        """Make it. A second call changes nothing more."""
        target, action, key, value, _ = self
        if action == "table":
            tables.overwrite(target, value)
        elif action == "buffer":
            buffers.set_state(target, value)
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
        target, action, start, items, _ = self
        with suppress(ValueError):  # arrays cannot be compared
            if (
                action == "append"
                and len(target) > start + len(items)
                and all(map(eq, list(target)[start:], items, strict=False))
            ):
                return  # the list has outlived the first run, and has grown since
        while len(target) > start:
            target.pop()
        target.extend(items)


class Snapshot:
    """A shallow copy of every container in some named objects.

    Args:
        is_state: they are an agent's state, which is looked into whatever its class. Else they are the arguments of a
            call, which mostly stay as they are, so the app's variables are searched only once that pays.
    """

    def __init__(self, roots: dict[str, Any], shared: Shared, *, is_state: bool = True) -> None:
        self.shared = shared
        self._is_state = is_state
        self._room = 0 if is_state else FEW_VALUES
        self._unsaved: list[Unsaved] = []
        self.roots_of_shared_changes: set[str] = set()
        """The roots that lead to an object which outlives the run, and which `changes` has found changed."""
        self.layers = Layers(roots, self._admit)

    def _admit(self, objects: list[Any], kind: Kind, depth: int) -> list[Any]:
        saved = self._saved(objects, kind, depth)
        cls = type(objects[0])
        if len(saved) < len(objects) and kind in (Kind.CLIENT, Kind.SECRET, Kind.FOREIGN) and not is_built_in(cls):
            copied = set(map(id, saved))
            self._unsaved += [Unsaved(one) for one in objects if id(one) not in copied and not is_row(one)]
        return saved

    def _saved(self, objects: list[Any], kind: Kind, depth: int) -> list[Any]:
        if kind in (Kind.OPAQUE, Kind.SECRET):
            return []
        if kind is Kind.BUFFER:
            return [one for one in objects if one in buffers.stored]
        if self._is_client(objects[0]) and (depth or not is_state_with_clients(type(objects[0]))):
            return []
        is_collection = kind in COLLECTIONS
        self._room -= sum(map(len, objects)) if is_collection else len(objects)
        if kind is Kind.FOREIGN and (depth or not self._is_state):
            likely = holding_only_data(objects, depth_max=1)  # most are a part of a client, which this shows at once
            objects = likely and holding_only_data(self.shared.not_held(likely))
        elif self._room <= 0 or kind is Kind.TABLE:
            objects = self.shared.not_held(objects)
        return objects if is_collection or len(objects) > FEW_OBJECTS else list(filter(self.shared.claim, objects))

    def _is_client(self, value: object) -> bool:
        return kind_of(value) is Kind.CLIENT and (self._is_state or not is_client_by_name(type(value)))

    def changes(self) -> list[Change]:
        """Those since the copy, but for what a rerun leaves alone."""
        changes: list[Change] = []
        for layer in filter(Layer.has_changed, self.layers.all):
            for value, old, new in layer.changed():
                if self.is_shared(value):
                    self.roots_of_shared_changes.add(self.layers.node(value).way()[0].key)
                else:
                    changes += [one for one in compare(value, layer.kind, old, new) if not self._is_set_up(one)]
        return changes + [
            Change(one.value, "unsaved", name, ABSENT)
            for one in self._unsaved
            if (name := one.changed_attribute()) and not self.is_shared(one.value)
        ]

    def is_shared(self, value: object) -> bool:
        """Whether one of its objects outlives the run, or is reached through one that does."""
        return any(self._outlives_run(node.value) for node in self.layers.node(value).way())

    def is_registered(self, change: Change) -> bool:
        """Whether it is made in an object that may outlive the run or not: see `Shared.is_registered`."""
        return any(self.shared.is_registered(node.value) for node in self.layers.node(change.target).way())

    def is_optional(self, change: Change) -> bool:
        """Whether a program may well do without it: it concerns a mail or a registered object."""
        classes = [type(node.value) for node in self.layers.node(change.target).way()]
        return change.action != "buffer" and (any(map(is_mail, classes)) or self.is_registered(change))

    def remember_write(self, change: Change, is_made: Callable[[], bool]) -> None:
        """Note how to undo a loaded change, in case its object turns out to be shared."""
        target, action, key, _, _ = change
        old = self.layers.content(target)
        if action == "table":
            inverse = Change(target, "table", value=target.copy())
        elif action in ("append", "replace"):
            inverse = Change(target, "replace", key, old[key:])
        else:
            inverse = Change(target, "set" if key in old else "delete", key, old.get(key))
        self.shared.remember_write(self.layers.node(target).way(), Write(change.place, is_made, inverse.apply))

    def _outlives_run(self, value: object) -> bool:
        return value in self.shared or not self.shared.claim(value)

    def _is_set_up(self, change: Change) -> bool:
        """Whether it opens a library's connection or fetches a secret. The next call that needs it does that again."""
        target, action, key, value, old = change
        kind = kind_of(value)
        if action != "set" or kind is Kind.VALUE or id(value) in self.layers.seen or id(value) in self.shared.held.seen:
            return False
        is_first = old is None or old is ABSENT
        if is_connection(value) or (kind is Kind.SECRET and is_first and hasattr(value, "get_secret_value")):
            return kind in (Kind.CLIENT, Kind.SECRET) or not self.can_store(value)
        is_private = str(key).startswith("_") and kind_of(target) in OBJECTS
        return is_first and is_private and is_of_library(type(target)) and not self.can_store(value)

    def can_store(self, value: object) -> bool:
        """Whether `dump` takes a change to this value, unless it is too large."""
        try:
            Encoder(self._refer, trusts_names=self._is_state).encode(value)
        except Exception:
            return False
        return True

    def holds(self, value: object) -> bool:
        """Whether this is one of the objects that were copied."""
        return any(id(value) in layer.indexes for layer in self.layers.all)

    def may_be_reached_from(self, value: object) -> bool:
        """Whether this is one of the objects, or holds one in an attribute, as a framework's context does."""
        held = attributes_of(value).values() if kind_of(value) in OBJECTS else ()
        return any(map(self.holds, (value, *held)))

    def dump(
        self,
        changes: list[Change],
        mark: Callable[[Any], Any] | None = None,
        is_needed: Callable[[Change], bool] = lambda change: False,
    ) -> str:
        """The text for `load`. Raises `Unstorable`.

        Args:
            mark: gives the JSON data that is stored in place of `Change.old`.
            is_needed: whether a rerun would stop without a change. Only such a change stores new buffers.
        """
        encoder = Encoder(self._refer, trusts_names=self._is_state)
        encoded = []
        for change in changes:
            target, action, key, value, old = change
            encoder.stores_buffer = partial(is_needed, change)
            node = self.layers.node(target)
            if action == "unsaved":
                place = Node(None, node, key).describe()
                raise Unstorable(f"{place} has changed, and the inside of a {type(target).__name__} is not stored")
            try:
                marks = [] if mark is None else [mark(self._as_it_was(old))]
                encoded.append([node.path(), action, encoder.encode(key), encoder.encode(value), *marks])
            except Exception as error:
                what = error if isinstance(error, Unstorable) else f"a {type(value).__name__}"
                where = Node(None, node, key) if action == "set" else node
                raise Unstorable(f"{where.describe()} holds {what}, which is not stored") from error
        text = json.dumps(encoded, separators=(",", ":"))
        if len(text) > BYTES_MAX:
            raise Unstorable(f"the changes take over {BYTES_MAX >> 20} MiB")
        return text

    def _as_it_was(self, value: object) -> object:
        """A call may change a collection before it replaces it."""
        content = self.layers.content(value) if kind_of(value) in COLLECTIONS else None
        return value if content is None else content

    def _refer(self, value: object) -> Any:
        """An entry of a global dict or list comes with a copy, since the cache of another process may lack it."""
        if isinstance(value, tuple | frozenset):
            return None
        if id(value) in self.layers.seen:
            return {"path": self.layers.node(value).path()}
        if id(value) not in self.shared.held.seen:
            return None
        node = self.shared.held.node(value)
        reference = {"global": node.path()}
        if "[" in node.describe():
            with suppress(Unstorable):
                reference["copy"] = Encoder().encode(value)
        return reference

    def follow(self, path: list[Any]) -> list[Any]:
        """The objects that were on a `Node.path` when the copy was made. Raises `LookupError`."""
        return [*follow(self.layers.roots, path, self.shared.home, self.layers.content)]

    def load(self, text: str) -> list[Change]:
        """Dumped changes, for these objects. Raises `LookupError` or `ValueError` if they do not fit."""
        decoder = Decoder(self.shared.home, self._find)
        changes = []
        for path, action, key, value, *mark in json.loads(text):
            way = follow(self.layers.roots, path, self.shared.home, self.layers.content)
            if not any(map(self._outlives_run, way)):  # the rest of the way may be gone
                changes.append(Change(self.follow(path)[-1], action, decoder.decode(key), decoder.decode(value), *mark))
        return changes

    def _find(self, reference: dict[str, Any]) -> object:
        shared = self.shared
        if "path" in reference:
            return self.follow(reference["path"])[-1]
        try:
            return [*follow(shared.variables, reference["global"], shared.home)][-1]
        except LookupError:
            if "copy" not in reference:
                raise
            return Decoder(shared.home).decode(reference["copy"])


def compare(value: Any, kind: Kind, old: Any, new: Any) -> Iterator[Change]:
    """Yield the writes that turn the old content of a container into the new one."""
    if kind is Kind.TABLE:
        yield Change(value, "table", value=value.copy())
    elif kind is Kind.BUFFER:
        if old | {"position": new["position"]} != new:
            yield Change(value, "buffer", value=buffers.state_of(value))
        elif old != new:
            yield Change(value, "buffer", value=new["position"])
    elif kind is Kind.SEQUENCE:
        start = [*map(is_, old, new, strict=False), False].index(False)
        yield Change(value, "append" if start == len(old) else "replace", start, new[start:], old)
    else:
        kept = [key for key in old if key in new]
        if kind is Kind.MAPPING:  # a key that has moved is deleted and set again
            del kept[[*map(eq, kept, new, strict=False), False].index(False) :]
        stays = set(kept)
        yield from (Change(value, "delete", key, old=old[key]) for key in old if key not in stays)
        for key, one in new.items():
            if key not in stays or old[key] is not one:
                yield Change(value, "set", key, one, old.get(key, ABSENT))

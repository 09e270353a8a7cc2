"""Stores values by their content, so that checkpoints share what they repeat.

Dicts and tuples are split into their parts, and lists into their items. A list refers to its longest prefix that is
stored already. A new message therefore costs its own size and two references, however long the history is.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from functools import partial
from hashlib import blake2b
from itertools import chain
from typing import Any

import msgspec
from langgraph.checkpoint.serde.base import SerializerProtocol

from actonce.integrations.langgraph.known_items import LENGTH_MIN, KnownItems
from actonce.integrations.langgraph.records import DictNode, Leaf, ListNode, Node, Record, Ref, Segment, TupleNode

REF_BYTES = 16
DEPTH_MAX = 5
KEYS_MAX = 256
"""A dict with more keys, like a list of numbers, is smaller as one value than as references."""


def digest(*parts: bytes) -> Ref:
    """Of a sequence of byte strings."""
    return blake2b(msgspec.msgpack.encode(parts), digest_size=REF_BYTES).digest()


def needed_nodes(records: Iterable[Record], nodes: Mapping[Ref, Node], *known: Container[Ref]) -> dict[Ref, Node]:
    """The values of these records with all their parts, as far as they are not `known`."""
    needed: dict[Ref, Node] = {}
    pending = [ref for record in records for ref in record.refs()]
    while pending:
        ref = pending.pop()
        if ref not in needed and not any(ref in refs for refs in known):
            needed[ref] = nodes[ref]
            pending += needed[ref].refs()
    return needed


class Values:
    """The values that one attempt of a handler has loaded or made."""

    def __init__(self) -> None:
        self.nodes: dict[Ref, Node] = {}
        self._lists: dict[int, tuple[object, Ref]] = {}
        """The lists of the latest checkpoint, by identity. The graph streams the same objects a moment later."""
        self._items: dict[int, tuple[SerializerProtocol, KnownItems]] = {}
        """By the id of the serializer."""
        self._chains: dict[Ref, tuple[list[Ref], Ref]] = {}
        """The first item of a list -> all items of the latest such list, and its reference."""

    def add(self, value: Any, serde: SerializerProtocol) -> Ref:
        """Keep a value. Raises what the serializer raises."""
        return self._add(value, serde, depth=0, is_chunk=False)

    def add_channels(self, channels: dict[str, Any], serde: SerializerProtocol) -> dict[str, Ref]:
        """Keep the new values of a checkpoint."""
        refs = {name: self.add(value, serde) for name, value in channels.items()}
        self._lists = {id(value): (value, refs[name]) for name, value in channels.items() if type(value) is list}
        return refs

    def add_chunk(self, chunk: Any, serde: SerializerProtocol) -> Ref:
        """Keep a chunk of a stream. LangGraph streams anything, so parts that cannot be serialized become None."""
        return self._add(chunk, serde, depth=0, is_chunk=True)

    def load(self, ref: Ref, serde: SerializerProtocol) -> Any:
        """A new copy of a value."""
        node = self.nodes[ref]
        if isinstance(node, Leaf):
            return serde.loads_typed((node.format, node.data))
        if isinstance(node, DictNode):
            return {key: self.load(item, serde) for key, item in node.items.items()}
        if isinstance(node, TupleNode):
            return tuple(self.load(item, serde) for item in node.items)
        parts = [node.items]
        while node.prefix is not None:
            node = self.nodes[node.prefix]
            assert isinstance(node, ListNode)
            parts.append(node.items)
        refs = list(chain.from_iterable(reversed(parts)))
        items = [self.load(item, serde) for item in refs]
        if len(items) >= LENGTH_MIN and self._is_stored_alike(items[0], refs[0], serde):
            self._known_items(serde).add_loaded(items, refs)
        self._chains[refs[0]] = (refs, ref)
        return items

    def segment(self, records: Iterable[Record], *known: Container[Ref]) -> Segment:
        """These records, with the values that they need and that are not `known`."""
        records = list(records)
        return Segment(records=records, nodes=needed_nodes(records, self.nodes, *known))

    def has_all(self, records: Iterable[Record]) -> bool:
        """Whether the values of these records can be loaded."""
        try:
            needed_nodes(records, self.nodes)
        except KeyError:
            return False
        return True

    def _add(self, value: Any, serde: SerializerProtocol, *, depth: int, is_chunk: bool) -> Ref:
        if depth >= DEPTH_MAX:
            return self._add_leaf(value, serde, is_chunk)
        if type(value) is list and value and not isinstance(value[0], int | float):
            if is_chunk and (recent := self._lists.get(id(value))):
                return recent[1]
            return self._add_list(self._add_items(value.copy(), serde, is_chunk))
        node: Node
        if type(value) is tuple:
            node = TupleNode([self._add(item, serde, depth=depth + 1, is_chunk=is_chunk) for item in value])
        elif type(value) is dict and len(value) <= KEYS_MAX and all(type(key) is str for key in value):
            node = DictNode({key: self._add(value[key], serde, depth=depth + 1, is_chunk=is_chunk) for key in value})
        else:
            return self._add_leaf(value, serde, is_chunk)
        return self._keep(node)

    def _is_stored_alike(self, item: Any, ref: Ref, serde: SerializerProtocol) -> bool:
        """Otherwise a turn stores the whole list anew, as it must once the serializer encrypts or has a new key."""
        try:
            return Leaf(*serde.dumps_typed(item)) == self.nodes[ref]
        except TypeError:
            return False

    def _known_items(self, serde: SerializerProtocol) -> KnownItems:
        if id(serde) not in self._items:
            self._items[id(serde)] = (serde, KnownItems())
        return self._items[id(serde)][1]

    def _add_items(self, items: list[Any], serde: SerializerProtocol, is_chunk: bool) -> list[Ref]:
        try:
            return self._known_items(serde).refs_of(items, partial(self._add_leaf, serde=serde, is_chunk=False))
        except TypeError:
            if not is_chunk:
                raise
            return [self._add_leaf(item, serde, is_chunk) for item in items]

    def _add_leaf(self, value: Any, serde: SerializerProtocol, is_chunk: bool) -> Ref:
        try:
            return self._keep(Leaf(*serde.dumps_typed(value)))
        except TypeError:
            if not is_chunk:
                raise
            return self._keep(Leaf(*serde.dumps_typed(None)))

    def _add_list(self, items: list[Ref]) -> Ref:
        """The reference of a list is a hash chain over its items, so it does not depend on how the list is split."""
        earlier, ref = self._chains.get(items[0], ([], b""))
        if items[: len(earlier)] != earlier:
            earlier, ref = [], b""
        prefix = ref or None
        prefix_length = len(earlier)
        for length, item in enumerate(items[len(earlier) :], len(earlier) + 1):
            ref = blake2b(ref + item, digest_size=REF_BYTES, person=b"list").digest()
            if ref in self.nodes:
                prefix = ref
                prefix_length = length
        self.nodes.setdefault(ref, ListNode(prefix=prefix, items=items[prefix_length:]))
        self._chains[items[0]] = (items, ref)
        return ref

    def _keep(self, node: Node) -> Ref:
        ref = blake2b(msgspec.msgpack.encode(node), digest_size=REF_BYTES).digest()
        self.nodes.setdefault(ref, node)
        return ref

    def adopt(self, nodes: dict[Ref, Node]) -> None:
        """Take in stored values. They replace equal ones, which may be split at a prefix that is not stored."""
        self.nodes.update(nodes)

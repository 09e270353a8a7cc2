"""The baseline of a heal: two plain pycrdt documents sync the same entries, without validating or storing them."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from pycrdt import Doc

from actonce.core.errors import ActonceError
from actonce_crdt import Document
from actonce_crdt.updates import Limits, parse_update

CLIENTS = 3
"""One client writes the shared entries, and one writes those of each side."""


@dataclass(frozen=True, slots=True)
class PlainSync:
    """The cost of one exchange of state vectors and updates, as in the sync protocol of Yjs."""

    cpu_s: float
    """CPU seconds of the busier side."""
    sent: tuple[int, int]
    """The bytes that each side sent."""


def measure_plain_sync(holdings: Sequence[set[bytes]]) -> PlainSync:
    """Sync the replica that holds the fewest entries with a peer that holds the entries of all the others.

    Raises:
        ActonceError: a document does not hold exactly all the entries afterwards.
    """
    behind, *others = sorted(holdings, key=len)
    ahead = set[bytes]().union(*others)
    shared = _as_update(1, behind & ahead)
    docs: list[Doc[Any]] = [Doc(), Doc()]
    for doc, own in zip(docs, (_as_update(2, behind - ahead), _as_update(3, ahead - behind)), strict=True):
        doc.apply_update(shared)
        doc.apply_update(own)

    cpu_s = [0.0, 0.0]
    sent = [0, 0]
    for asker, giver in ((0, 1), (1, 0)):
        began = time.thread_time()
        vector = docs[asker].get_state()
        asked = time.thread_time()
        update = docs[giver].get_update(vector)
        answered = time.thread_time()
        docs[asker].apply_update(update)
        cpu_s[asker] += (asked - began) + (time.thread_time() - answered)
        cpu_s[giver] += answered - asked
        sent[asker] += len(vector)
        sent[giver] += len(update)

    if any(_entries_of(doc) != behind | ahead for doc in docs):
        raise ActonceError("the plain pycrdt documents lack entries after their sync")
    return PlainSync(max(cpu_s), (sent[0], sent[1]))


def _as_update(client: int, entries: set[bytes]) -> bytes:
    """Encode the entries as one client's array."""
    return Document(f"c{client}", client).append(sorted(entries)).update


def _entries_of(doc: Doc[Any]) -> set[bytes]:
    update = doc.get_update()
    limits = Limits(len(update), CLIENTS, CLIENTS, len(update))
    deltas = parse_update(update, known={}, logs={}, deleted={}, limits=limits)
    return {entry for delta in deltas for entry in delta.entries}

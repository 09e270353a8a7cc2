"""Per-chain metadata in plain Python, so that updates can be validated without calling the CRDT library.

A chain is what one process run wrote (see `updates`). Its metadata is its log, next clock, removed prefix and the
hashes of its present entries. Most chains of an old document have no entries left, because their process ended and
compaction removed them. Such a chain is *spent*: three values that must be kept for ever. Frequent operations visit
only the live chains, of which there are about as many as replicas.
"""

from collections import deque
from collections.abc import Iterable
from hashlib import blake2b
from itertools import islice, repeat

from msgspec import Struct

from .buckets import Buckets, Table, width_for
from .hashing import CHUNK_BYTES, feed
from .indexes import EntryId
from .updates import Delta
from .wire import varint

DIGEST_BYTES = 16
TAIL_ENTRIES = 256
TAIL_ENTRY_BYTES = 1024
"""The last entries of each live chain are cached here unless one is large. Most diffs need nothing older."""
_DIGEST_MODULUS = 1 << 8 * DIGEST_BYTES


class Entry(Struct, frozen=True, gc=False):
    """An entry present in the document."""

    id: EntryId
    log: str
    data: bytes


class Chains:
    """Chain metadata of one document, updated from deltas that the caller has validated."""

    def __init__(self) -> None:
        self.known: dict[int, int] = {}  # client -> next clock
        self.logs: dict[int, str] = {}  # client -> log name
        self.deleted: dict[int, int] = {}  # client -> length of the removed prefix
        self.hashes: dict[int, deque[int]] = {}  # client -> hashes of its entries, by clock; none of a spent chain
        self._sizes: dict[int, deque[int]] = {}  # client -> lengths of its entries, parallel to `hashes`
        self.live: dict[str, dict[int, None]] = {}  # log -> its chains that are not spent, in order of arrival
        self._tails: dict[int, deque[bytes]] = {}  # client -> its last entries, without a gap
        self.sum = 0
        self.count = 0
        self.entry_bytes = 0
        self.version = 0
        self.buckets = Buckets(self.known, self.deleted)
        self._changed: dict[int, int] = {}  # client -> version at which its row changed last, the latest at the end
        self._table: Table | None = None
        self._spent: bytearray | None = None  # the spent chains' part of the state vector; None: to be made

    @property
    def digest(self) -> bytes:
        """Of the entries that are present: see `Document.digest`."""
        return self.sum.to_bytes(DIGEST_BYTES, "big")

    def account(self, delta: Delta, added: list[Entry], removed: list[EntryId]) -> None:
        """Apply a delta, and append the affected entries to `added` and `removed`."""
        client = delta.client
        log = delta.log
        self.buckets.touch(client)
        hashes = self.hashes.get(client)
        gone = min(delta.removed, delta.start) - delta.removed_before  # what came and went in one update was never here
        if gone > 0 and hashes is not None:
            removed.extend(zip(repeat(client), range(delta.removed_before, delta.removed_before + gone)))
            self.sum -= sum(islice(hashes, gone))
            for _ in range(gone):
                hashes.popleft()
            self.count -= gone
        fresh = _entry_hashes(log, delta.entries)
        added += map(Entry, zip(repeat(client), range(delta.first, delta.end)), repeat(log), delta.entries)
        self.sum = (self.sum + sum(fresh)) % _DIGEST_MODULUS
        self.count += len(fresh)
        self._file(client, log, hashes, fresh)
        self._count_bytes(client, gone, delta.entries)
        if fresh:
            self._keep_tail(client, delta.entries)
        self.known[client] = delta.end
        self.logs.setdefault(client, log)
        self.deleted[client] = delta.removed
        if self._spent is not None and client not in self.hashes:
            self._spent += _vector_row(client, delta.end)
        self.version += 1
        self._changed.pop(client, None)
        self._changed[client] = self.version

    def _file(self, client: int, log: str, hashes: deque[int] | None, fresh: list[int]) -> None:
        """Store the hashes and update whether the chain is live or spent."""
        live = self.live.setdefault(log, {})
        if hashes is not None:
            hashes.extend(fresh)
            if not hashes:
                del self.hashes[client], live[client]
                self._tails.pop(client, None)
            return
        if client in self.known:
            self._spent = None  # it was spent, and is not any more, or ends elsewhere
        if fresh:
            self.hashes[client] = deque(fresh)
            live[client] = None

    def _count_bytes(self, client: int, gone: int, entries: tuple[bytes, ...]) -> None:
        """Subtract the first `gone` entries of a chain from `entry_bytes`, and add the new ones."""
        sizes = self._sizes.pop(client, None) or deque()
        for _ in range(min(gone, len(sizes))):
            self.entry_bytes -= sizes.popleft()
        sizes.extend(map(len, entries))
        self.entry_bytes += sum(map(len, entries))
        if sizes:
            self._sizes[client] = sizes

    def _keep_tail(self, client: int, entries: tuple[bytes, ...]) -> None:
        tail = self._tails.get(client)
        if tail is None:
            tail = self._tails[client] = deque(maxlen=TAIL_ENTRIES)
        if max(map(len, entries)) <= TAIL_ENTRY_BYTES:
            tail.extend(entries)
        else:
            tail.clear()

    def tail(self, client: int, clock: int) -> tuple[bytes, ...] | None:
        """The entries of a chain from this clock on, which are all present; None if the library has to be asked."""
        kept = self._tails.get(client, ())
        count = self.known[client] - clock
        return tuple(islice(kept, len(kept) - count, None)) if len(kept) >= count else None

    def front(self, log: str, count: int) -> list[EntryId]:
        """The first `count` present entries of a log: see `Document.front`."""
        found: list[EntryId] = []
        for client in self.live.get(log, ()):
            if len(found) >= count:
                break
            start = self.deleted[client]
            take = min(count - len(found), len(self.hashes[client]))
            found.extend(zip(repeat(client), range(start, start + take)))
        return found

    def last(self, log: str) -> list[EntryId]:
        """The last entry of each chain of a log of which any is present."""
        return [(client, self.known[client] - 1) for client in self.live.get(log, ())]

    def count_of(self, log: str) -> int:
        """Number of entries of a log that are present."""
        return sum(len(self.hashes[client]) for client in self.live.get(log, ()))

    def changed_since(self, version: int) -> list[int]:
        """Clients whose row changed after this version, sorted. Costs what changed, not what there is."""
        found = []
        for client in reversed(self._changed):
            if self._changed[client] <= version:
                break
            found.append(client)
        return sorted(found)

    def table(self) -> Table:
        """All rows as they are now; the same object until one changes."""
        if self._table is None or self._table.version != self.version:
            self._table = Table(self.version, dict(self.known), dict(self.deleted))
        return self._table

    def warm(self) -> None:
        """Precompute what the first comparison and the first diff need."""
        self.buckets.sums(width_for(len(self.known)))
        self.vector_but({})

    def vector_but(self, clocks: dict[int, int]) -> bytes:
        """The state vector as bytes, in no order, with other clocks for some live chains."""
        if self._spent is None:
            spent = (client for client in self.known if client not in self.hashes)
            self._spent = bytearray().join(_vector_row(client, self.known[client]) for client in spent)
        live = (_vector_row(client, clocks.get(client, self.known[client])) for client in self.hashes)
        return varint(len(self.known)) + self._spent + b"".join(live)


def _vector_row(client: int, clock: int) -> bytes:
    return varint(client) + varint(clock)


def _entry_hashes(log: str, entries: Iterable[bytes]) -> list[int]:
    # A log name holds no NUL, so that the pair is read in one way only.
    begun = blake2b(log.encode() + b"\0", digest_size=DIGEST_BYTES)
    found: list[int] = []
    from_bytes = int.from_bytes
    for data in entries:
        hashed = begun.copy()
        if len(data) <= CHUNK_BYTES:
            hashed.update(data)
        else:
            feed(hashed, data)
        found.append(from_bytes(hashed.digest()))
    return found

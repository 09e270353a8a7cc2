"""Memory entries. Their meaning and join are in `state`."""

from actonce_crdt.facts import Blob, Bounds, Count, Fact, Increments, Key, MaybeKey, Seen, Stamp, StampedKeys


class MemoryWrite(Fact, frozen=True, tag="cell"):
    """A write by `author` to one place in memory, on behalf of `task` ("" for an operator).

    `value` is `pack_value` bytes, or empty for a deletion. `seen` holds (author, stamp) pairs, sorted by author: the
    write replaces each author's writes to this place up to that stamp. From `expires_ms` on (unix milliseconds; 0
    for never) the value counts as deleted.
    """

    value: Blob
    seen: Seen
    expires_ms: Count
    task: MaybeKey


class Tally(Fact, frozen=True, tag="tally"):
    """Running totals of one replica and journal for the counter `key`: `plus` added and `minus` subtracted as of update
    `seq`.
    """

    journal: Key
    seq: Count
    plus: Count
    minus: Count
    task: MaybeKey


class Lost(Fact, frozen=True, tag="lost"):
    """The `MemoryWrite` with this key, stamp and author belongs to an outcome that lost."""


class Void(Fact, frozen=True, tag="void"):
    """Parts of the running totals of `author` and `journal` that do not count.

    An increment that took `Tally.plus` from 7 to 9 is the range (7, 9) in `plus`. Deleting a counter voids everything
    from 0. Ranges are joined by union, so no increment is subtracted twice.
    """

    journal: Key
    plus: Bounds
    minus: Bounds


class Clear(Fact, frozen=True, tag="clear"):
    """Deletes what its writer had read under a name (see `clears`).

    It covers each author's writes up to its stamp in `seen`, and anyone's up to `others`. With `upto` it covers only
    the list items up to and including that member.
    """

    seen: Seen
    others: Stamp
    upto: MaybeKey
    task: MaybeKey


class Written(Fact, frozen=True, tag="written"):
    """The memory writes of the next outcome that `author` records for the task `key`.

    `counts` holds (counter, journal, plus before, plus after, minus before, minus after). The other fields hold (key,
    stamp): `items` of appended list items, `puts` of writes to registers, sets and maps, and `final` of writes that
    cannot be undone, which are text edits and deletions from lists and of names. See `corrections`.
    """

    counts: Increments
    items: StampedKeys
    puts: StampedKeys
    final: StampedKeys

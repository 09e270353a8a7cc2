"""Memory entries. Their meaning and join are in `state`."""

from actonce_crdt.facts import Blob, Count, Fact, Key, MaybeKey, Seen


class Cell(Fact, frozen=True, tag="cell"):
    """A write by `author` to one memory location, on behalf of `task` ("" for an operator).

    `value` is `pack_value` bytes, or empty for a deletion. `seen` holds (author, stamp) pairs, sorted by author: the
    write replaces each author's writes to this location up to that stamp. From `expires_ms` on (unix milliseconds; 0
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

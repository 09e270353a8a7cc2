"""The entries by which the runs of a guarded task agree on one history."""

from actonce_crdt.facts import Blob, Count, Fact, Key, Stamp


class Seal(Fact, frozen=True, tag="seal"):
    """The run of `epoch` continues that of epoch `base` from the stamp `until`. Both are 0 if it inherits nothing.

    What the base has written later does not count, and neither do the runs between the two: see `seals`.
    """

    epoch: Count
    base: Count
    until: Stamp


class Proposal(Fact, frozen=True, tag="proposal"):
    """A part of the entries that a run of `task` wants to publish. They have no effect until they are published.

    The parts of one proposal share their stamp, author and epoch, and travel in one update. `data` is a slice of its
    bytes. `reference` is empty, or refers to a blob that its entries need. A copy with neither marks it as published.
    """

    task: Key
    epoch: Count
    part: Count
    data: Blob
    reference: Blob

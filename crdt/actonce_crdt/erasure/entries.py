"""The entries of erasure."""

from actonce_crdt.facts import Extension, Key, Seen, Stamp


class Origin(Extension, frozen=True, tag="origin"):
    """The task descends from a turn or a schedule of `conversation`. A parent says so too, but may expire first."""

    conversation: Key


class Erase(Extension, frozen=True, tag="erase"):
    """The erasure of a conversation, or one replica's progress with it. `task` is the turn that asked for it, or "".

    It covers what anyone did in the conversation up to the stamp `until`, and what an author did up to its stamp in
    `acted`. A turn that has not begun is covered up to `position`, or up to its author's stamp in `submitted`.

    `confirmed` lists the replicas to wait for, each with the latest `until` that it has read, or 0. `finished` has
    the `revision` for which each has purged its disk.
    """

    conversation: Key
    until: Stamp
    position: Stamp
    acted: Seen
    submitted: Seen
    confirmed: Seen
    finished: Seen

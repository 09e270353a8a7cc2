"""Anti-entropy messages for documents with many chains: see `mesh/anti_entropy.py`.

Tags start at 64. Their byte fields are validated on use, because only the requester knows how many buckets it asked
about.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from actonce.mesh.wire.base import MessageBase

NUMBER_MAX = 2**50
"""Upper bound of the per-link counters; never reached in practice."""
SUMS_BYTES_MAX = 8 * 1024
ROWS_BYTES_MAX = 32 * 1024 * 1024

Number: TypeAlias = Annotated[int, Meta(ge=1, le=NUMBER_MAX)]


class Sums(MessageBase, frozen=True, tag=64):
    """Fingerprints of all chains of the sender, at one moment: compare them with yours, and answer with `Rows`."""

    moment: Number
    """Which of the sender's tables on this link; the answer names it."""
    sums: Annotated[bytes, Meta(max_length=SUMS_BYTES_MAX)]
    back: bool
    """The sender wants the receiver's as well: it may lack something."""


class Rows(MessageBase, frozen=True, tag=65):
    """The sender's complete chain table: `rows` in the named buckets, and the receiver's table at `moment` elsewhere.

    It states everything the sender has read and, with `ask`, requests what it lacks.
    """

    moment: Number
    number: Number
    """The statements of the sender on this link are counted from 1."""
    rows: Annotated[bytes, Meta(max_length=ROWS_BYTES_MAX)]
    ask: bool


CompareMessage: TypeAlias = Sums | Rows

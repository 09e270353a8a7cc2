"""What two replicas with many chains say to find where their documents differ: see `mesh/anti_entropy.py`.

Tags from 64 on. What is inside the bytes is checked when it is used, since only the side that asked knows how many
buckets it asked about.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from actonce.mesh.wire.base import MessageBase

NUMBER_MAX = 2**50
"""Nobody counts so far on one link."""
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
    """All that the sender holds: in the buckets named here these rows, in all others what the receiver had at `moment`.

    So it is at once a statement of all that the sender has read, and, with `ask`, a question for what it lacks.
    """

    moment: Number
    number: Number
    """The statements of the sender on this link are counted from 1."""
    rows: Annotated[bytes, Meta(max_length=ROWS_BYTES_MAX)]
    ask: bool


CompareMessage: TypeAlias = Sums | Rows

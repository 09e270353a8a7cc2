"""What sources may use of a replica."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from actonce.features.cells.services import CellServices
from actonce.features.conversations.service import Conversations
from actonce.features.sources.polls import Polls
from actonce.tasks.replication.barrier import ReplicationBarrier


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceServices(CellServices):
    """The parts of a replica that listeners and polled sources use. A source submits to any cell."""

    polls: Polls
    conversations: Conversations
    barrier: ReplicationBarrier
    ignored: dict[str, Counter[str]] = field(default_factory=dict)
    """How many items each source has ignored in this process, by reason."""

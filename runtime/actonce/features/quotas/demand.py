"""Which replicas can use permits, and the demand that each reports."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from actonce.core.settings import Settings
from actonce.mesh.membership import Membership
from actonce.mesh.wire.messages import Want

NEED_KEPT_S = 3.0
"""How long a peer's demand report stays valid."""
NEED_AGAIN_S = 1.0
"""Interval at which an unchanged report is repeated."""


class Need(NamedTuple):
    """One replica's demand for one resource."""

    demand: int = 0
    """Permits in use or soon needed."""
    lack: int = 0
    """How many of them calls are waiting for that the replica cannot supply itself."""
    first: int = 0
    """How many the first queued call requests."""
    turn: int = 0
    """When that call began to wait (`Waiter.turn`).

    All replicas compare the same numbers. With locally observed waits, two calls that began together would each be
    first, and neither would ever yield.
    """
    spent: int = 0
    """Permits of a calendar budget that are unusable until the next period.

    Only the rest is shared, or the end of a budget would be stranded in portions too small to use.
    """


@dataclass(slots=True)
class _DemandReport:
    needs: dict[str, Need] = field(default_factory=dict)
    at: float = -math.inf


class Demand:
    """The latest demand reported by each connected replica."""

    def __init__(
        self,
        settings: Settings,
        membership: Membership,
        holder: str,
        now: Callable[[], float],
        broadcast: Callable[[Want], None],
    ) -> None:
        """Args:
        holder: our own holder name.
        broadcast: sends to every linked peer.
        """
        self._settings = settings
        self._membership = membership
        self._holder = holder
        self._now = now
        self._broadcast = broadcast
        self._needs: dict[str, _DemandReport] = {}
        self._reported: Mapping[str, Need] = {}
        self._reported_at = -math.inf

    def heard(self, name: str, report: Want) -> None:
        """Record a peer's demand report."""
        self._needs[name] = _DemandReport({key: Need(*counts) for key, counts in report.needs.items()}, self._now())

    def present(self) -> dict[str, str]:
        """Holder -> name of every replica that could use a permit now, including this one."""
        members = self._membership.view.members
        found = {self._holder: self._membership.me.name}
        for name, peer in sorted(self._membership.peers.items()):
            if peer.linked and not peer.leaving and peer.metadata is not None and peer.member in members:
                found[f"{name}/{peer.metadata.journal}"] = name
        return found

    def users(self, key: str) -> dict[str, str]:
        """The present holders that know this resource. One with older declarations could not use its permits."""
        here = self.present().items()
        return {holder: name for holder, name in here if holder == self._holder or self._need(name, key) is not None}

    def is_known(self) -> bool:
        """Whether every present peer has reported recently. A new one does so within `NEED_AGAIN_S`."""
        peers = (name for holder, name in self.present().items() if holder != self._holder)
        return all(self._now() - self._needs.get(name, _DemandReport()).at <= NEED_KEPT_S for name in peers)

    def of(self, name: str, key: str) -> Need:
        """A peer's latest demand report, if it is recent."""
        return self._need(name, key) or Need()

    def tell(self, needs: Mapping[str, Need]) -> None:
        """Report our demand, unless that was done recently."""
        now = self._now()
        again_s = NEED_AGAIN_S if needs == self._reported else self._settings.heartbeat_s
        if now - self._reported_at >= again_s:
            self._reported = needs
            self._reported_at = now
            self._broadcast(Want(needs))

    def repeat(self) -> None:
        """Have the next `tell` report at once."""
        self._reported_at = -math.inf

    def _need(self, name: str, key: str) -> Need | None:
        need = self._needs.get(name)
        if need is None or self._now() - need.at > NEED_KEPT_S:
            return None
        return need.needs.get(key)

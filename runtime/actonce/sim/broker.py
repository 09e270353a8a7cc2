"""A simulated broker, which carries every link of a cluster. Replicas lose it one by one, or all at once."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from actonce.sim.cluster import Cluster
from actonce_transports import Link


class SimBroker:
    """Create it before the cluster's replicas start.

    Args:
        direct: pairs of replicas whose link does not use the broker.
    """

    def __init__(self, cluster: Cluster, *, direct: Iterable[tuple[str, str]] = ()) -> None:
        self._cluster = cluster
        self._direct = {frozenset(pair) for pair in direct}
        self._noticed_at: dict[str, float] = {}
        """Replica without the broker -> when it knows that."""
        cluster.network.broker_of = lambda name: _Connection(self, name)

    def disconnect(self, *names: str) -> None:
        """Their connections are closed, as when a node is killed. Their links end, and their addresses refuse."""
        self._lose(names, noticed_after_s=0.0)
        for name in names:
            self._cluster.network.unsubscribed.add(name)
            for other in self._brokered_peers(name):
                self._cluster.network.drop(name, other)

    def hang(self, *names: str) -> None:
        """Their messages are held, as by a frozen node. They notice it as late as a real replica does."""
        self._lose(names, noticed_after_s=6 * self._cluster.settings.heartbeat_s)

    def reconnect(self, *names: str) -> None:
        """They have the broker again."""
        for name in names:
            self._noticed_at.pop(name, None)
            self._cluster.network.unsubscribed.discard(name)
            for other in self._brokered_peers(name):
                if other not in self._noticed_at:
                    self._cluster.uncut(name, other)
                    self._cluster.uncut(other, name)

    def is_missed_by(self, name: str) -> bool:
        """Whether the replica knows that it has lost the broker."""
        return name in self._noticed_at and self._cluster.loop.time() >= self._noticed_at[name]

    def is_between(self, one: str, other: str) -> bool:
        """Whether a link between the two runs through the broker."""
        return frozenset((one, other)) not in self._direct

    def _lose(self, names: Iterable[str], *, noticed_after_s: float) -> None:
        for name in names:
            self._noticed_at.setdefault(name, self._cluster.loop.time() + noticed_after_s)
            for other in self._brokered_peers(name):
                self._cluster.cut(name, other)
                self._cluster.cut(other, name)

    def _brokered_peers(self, name: str) -> list[str]:
        return [other for other in sorted(self._cluster.nodes) if other != name and self.is_between(name, other)]


@dataclass(frozen=True, slots=True)
class _Connection:
    """`Broker`, for one replica."""

    broker: SimBroker
    name: str
    where: str = "nats://simulated:4222/mesh"

    @property
    def problem(self) -> str:
        return "no answer in time" if self.broker.is_missed_by(self.name) else ""

    def carries(self, link: Link) -> bool:
        return self.broker.is_between(self.name, link.peer.name)

    def serves(self, address: str) -> bool:
        return True

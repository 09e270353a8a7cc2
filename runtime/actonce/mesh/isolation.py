"""The rule for a replica whose links run through a broker.

When the broker fails, every replica finds all others silent. By the usual rules each would give the others up and run
every task. So a replica without a round trip through its broker is *isolated*, which `Membership` treats as a
suspension: it counts no silence, may not act, and catches up before it acts again.

Direct links lift that only while the broker's loss can explain nobody's silence: each member is heard, perhaps through
a relay, or was last linked directly. Otherwise a directly linked pair would give up a member that still has the broker,
and that member would give up the pair.

Not promised: progress during an outage; or anything about a broker cluster that splits into parts which each serve
their replicas, which is an ordinary partition.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from actonce.core.problems import Problem
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.mesh.routes import Routes

QUIET_SHARE = 0.5
"""Of the suspicion period: so much silence isolates us, before anybody is suspected."""


class Isolation:
    """Tells `Membership` whether this replica is isolated."""

    def __init__(
        self, *, world: World, membership: Membership, routes: Routes, tell_operator: Callable[[str], None]
    ) -> None:
        self._world = world
        self._membership = membership
        self._routes = routes
        self._tell_operator = tell_operator
        self._linked_directly: set[str] = set()
        """The peers whose latest link did not run through the broker."""

    def tick(self) -> None:
        """Call it before `Membership.tick`."""
        broker = self._world.broker
        if broker is None:
            return
        links = self._routes.direct
        direct = {name for name, link in links.items() if not broker.carries(link)}
        self._linked_directly = direct | ((self._linked_directly - links.keys()) & self._membership.peers.keys())
        isolated = bool(broker.problem) and (not direct or self._misses_a_brokered_member())
        if isolated != self._membership.isolated:
            self._tell_operator(f"isolated from the broker: {broker.problem}" if isolated else "no longer isolated")
            self._membership.set_isolated(isolated, self._world.now())

    def _misses_a_brokered_member(self) -> bool:
        quiet = self._membership.quiet_members(self._membership.settings.suspicion_s * QUIET_SHARE)
        return any(member.name not in self._linked_directly for member in quiet)

    def warnings(self, *, advice: str) -> Iterator[Problem]:
        """A health warning while the broker is unreachable."""
        broker = self._world.broker
        if broker is None or not broker.problem:
            return
        consequence = "This replica has only its direct links."
        if self._membership.isolated:
            consequence = "This replica does not act, and declares nobody dead, until the broker is back."
        yield Problem(
            "broker unreachable",
            f"the broker {broker.where} is unreachable: {broker.problem}. {consequence} {advice}",
        )

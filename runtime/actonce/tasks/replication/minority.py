"""Detects that this replica is on the wrong side of a partition, so that requests can be sent to another one.

The guard "majority" lets only one side of a partition act. A replica on any other side is *cut off*. It can
neither finish a guarded task nor make a command on one take effect, so it answers such requests with `CutOff`.
`runtime/docs/internals/chats.md` has the rules, under "In a minority".
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from functools import partial

from actonce.core.errors import NotSettled
from actonce.guards.electorate import Electorate
from actonce.guards.guard import Guard
from actonce.mesh.membership import Membership


class CutOff(NotSettled):
    """The request must be repeated at another replica, which is safe even if this one has stored it."""

    @classmethod
    def refusal(cls) -> CutOff:
        """The error for a request that has changed nothing."""
        return cls("this replica is cut off from the others: send the same request to another one, or later")

    @classmethod
    def unconfirmed(cls) -> CutOff:
        """The error for a command that may be stored here, on the other replicas too, or nowhere."""
        return cls(
            "this replica is cut off from the others, so it is unknown whether this request counts: "
            "send the same request to another one, or later"
        )

    @classmethod
    def without_code(cls) -> CutOff:
        """The error for a request that only the agent's code can answer."""
        return cls("this replica is a witness, and lacks the agent's code: send the same request to another one")


class Minority:
    """Knows for each guard whether this replica is cut off. Under the guard "available", it never is."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        membership: Membership,
        electorate: Electorate,
        guards: Mapping[str, Guard],
        is_in_touch: Callable[[], bool] | None,
    ) -> None:
        """
        Args:
            is_in_touch: for a follower, whether it has recent news from a member. None for a member.
        """
        self._now = now
        self._membership = membership
        self._electorate = electorate
        self._guards = guards
        self._is_in_touch = is_in_touch
        self._has_started = False
        """Whether the time of `is_starting` is over for good."""
        self._caught_up_at = math.inf
        """When this process first caught up."""
        self._had_majority = False
        self._lost_majority_at = math.inf
        """When the majority was lost. Infinite while we have it, and before we first had it."""
        self._watchers: dict[str, dict[Callable[[], None], None]] = {}
        """Guard -> the callbacks of `watch`, as an ordered set."""

    def is_cut_off(self, guard: str) -> bool:
        """Whether this replica is cut off under the guard with this name.

        A member that catches up or `is_starting` is not cut off, since requests wait for it to finish.

        The view alone does not always show it. A member that hears the others but is not heard keeps them in its view,
        and so does one that must catch up again. Either counts as cut off once it has lacked a majority for a lease.
        """
        if guard not in self._guards:
            return False
        if self._is_in_touch is not None:
            return not self._is_in_touch()
        if guard == "majority" and self._now() - self._lost_majority_at >= self._electorate.lease_s:
            return True
        if self._membership.settled is None or not self._guards[guard].is_cut_off():
            return False
        return guard != "majority" or not self.is_starting()

    def is_starting(self) -> bool:
        """Whether this process still looks for its first majority. After catching up, it gets a lease for that.

        In a healthy mesh too, a replica has caught up a moment before it has met the voters. A newcomer syncs with one
        peer and then dials the others. A founder, or the first replica after a full restart, waits for them to join.
        """
        return not self._has_started and self._guards["majority"].is_cut_off()

    def watch(self, guard: str, cut_off: Callable[[], None]) -> Callable[[], object]:
        """Call `cut_off` in each tick in which the replica is cut off. Returns a function that ends the watch."""
        watchers = self._watchers.setdefault(guard, {})
        watchers[cut_off] = None
        return partial(watchers.pop, cut_off, None)

    def tick(self) -> None:
        """Note when the start ends and when the majority is lost, and tell the watchers."""
        if not self._has_started and self._membership.settled is not None:
            self._caught_up_at = min(self._caught_up_at, self._now())
            is_overdue = self._now() - self._caught_up_at >= self._electorate.lease_s
            has_met_voters = self._electorate.version is not None and not self._guards["majority"].is_cut_off()
            self._has_started = has_met_voters or is_overdue
        if self._electorate.version is not None:
            has_majority = self._electorate.has_majority
            if has_majority != self._had_majority:
                self._lost_majority_at = math.inf if has_majority else self._now()
            self._had_majority = has_majority
        for guard, watchers in list(self._watchers.items()):
            if watchers and self.is_cut_off(guard):
                for cut_off in list(watchers):
                    cut_off()

"""Outgoing permit transfers: to meet a peer's demand, to apply a lowered limit, or on shutdown."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from actonce.features.quotas.demand import Demand, Need
from actonce.features.quotas.escrow import CLOCKS_DIFFER_S
from actonce.features.quotas.leases import ReplicationCheck
from actonce.features.quotas.resource_state import ResourceState
from actonce.features.quotas.sharing import gifts, targets
from actonce_crdt import QuotaState

CALENDAR_SKEW_S = CLOCKS_DIFFER_S
"""No permits of a calendar budget move for so long after its renewal: by then all replicas' clocks have seen it."""


class Transfers:
    """The outgoing transfers of one replica."""

    def __init__(self, holder: str, needs: Demand, take_back: Callable[[ResourceState, int], None]) -> None:
        """
        Args:
            take_back: asks the pool for permits, as they become free.
        """
        self._holder = holder
        self._needs = needs
        self._take_back = take_back

    def give(self, resource_state: ResourceState, now: float, wall: float, *, is_founder: bool) -> None:
        """Transfer permits to peers with more demand, and destroy those above a lowered limit."""
        account = resource_state.account
        resource = resource_state.account.resource
        if resource.calendar and resource.period(wall - CALENDAR_SKEW_S) != account.period:
            return
        resource_state.excess = account.excess() if is_founder else 0
        if resource_state.excess:
            self._destroy(resource_state, resource_state.excess)
        here = self._needs.users(resource.key)
        if len(here) == 1:
            return
        state = account.state()
        needs = {holder: self._needs.of(name, resource.key) for holder, name in here.items()}
        needs[self._holder] = resource_state.needs
        held = _usable(state, needs)
        queue_order = sorted(needs.items(), key=lambda one: (one[1].turn, one[0]))
        calls = {holder: need.first for holder, need in queue_order if need.first}
        demands = {holder: need.demand for holder, need in needs.items()}
        if not resource_state.takes_part:
            del demands[self._holder]
        wanted = targets(sum(held.values()), demands, calls)
        queued = {holder: need.lack for holder, need in needs.items()}
        idle_step = (
            max(1, resource.limit // (4 * len(here))) if now >= resource_state.idle_give_at else resource.limit + 1
        )
        plan = gifts(self._holder, held, wanted, queued, idle_step=idle_step)
        if not plan:
            if resource_state.permits.owed and not resource.calendar:
                self._take_back(resource_state, 0)
            return
        if not self._announce(resource_state, sum(plan.values())):
            return  # once a majority knows
        resource_state.give_at = now + resource_state.interval_s
        resource_state.idle_give_at = now + 5 * resource_state.interval_s
        for to, count in plan.items():
            now_given = min(count, account.sealed)
            if now_given > 0:
                account.give(to, now_given)
            plan[to] = count - max(0, now_given)
        missing = sum(plan.values())
        if missing and account.pooled:
            self._take_back(resource_state, min(missing, account.pooled))

    def _destroy(self, resource_state: ResourceState, excess: int) -> None:
        if resource_state.account.sealed > 0 and not self._announce(
            resource_state, min(excess, resource_state.account.sealed)
        ):
            return
        if resource_state.account.sealed > 0:
            resource_state.account.destroy(min(excess, resource_state.account.sealed))
        elif resource_state.account.pooled:
            self._take_back(resource_state, min(excess, resource_state.account.pooled))

    def leave(self, resource_state: ResourceState) -> bool:
        """Transfer all permits on shutdown. Those possibly in use are marked late, so the receiver waits a window.

        Return False while a majority has yet to learn of the transfer.
        """
        account = resource_state.account
        if account.held > 0:
            if not self._announce(resource_state, account.held):
                return False
            if self._give_all(resource_state, account.held, account.held - max(0, account.sealed)):
                account.empty()
        return True

    def announce_all(self, resource_state: ResourceState) -> None:
        """Announce a transfer of all leased permits, so that `part` may make it without waiting."""
        self._announce(resource_state, resource_state.account.held)

    def part(self, resource_state: ResourceState) -> None:
        """Transfer the permits that no handler holds. Recently used ones are marked late."""
        resource_state.seal_free()
        account = resource_state.account
        count = min(account.held - resource_state.permits.in_use, account.allowance)
        if count > 0:
            self._give_all(resource_state, count, max(0, count - max(0, account.sealed)))

    def _announce(self, resource_state: ResourceState, count: int) -> bool:
        """Whether `count` permits may be transferred now; if not, announce the transfer."""
        account = resource_state.account
        if count <= account.allowance:
            return True
        if account.leased and not account.asked:
            account.announce(count)
            resource_state.replication = ReplicationCheck(account.asked)
        return False

    def _give_all(self, resource_state: ResourceState, left: int, late: int) -> bool:
        """`left` permits, `late` of them perhaps in use, to those that need them. False if nobody is there."""
        account = resource_state.account
        state = resource_state.account.state()
        key = resource_state.account.resource.key
        others = self._needs.users(key)
        del others[self._holder]
        if not others:
            return False
        needs = {holder: self._needs.of(name, key) for holder, name in others.items()}
        held = _usable(state, needs)
        wanted = targets(left + sum(held.values()), {holder: need.demand for holder, need in needs.items()})
        lack = {holder: max(0, wanted[holder] - held[holder]) for holder in sorted(others)}
        last = max(lack, key=lambda holder: (lack[holder], holder))
        for to in sorted(others, key=lambda holder: holder == last):
            count = left if to == last else min(lack[to], left)
            fresh = min(count, max(0, left - late))
            if fresh > 0:
                account.give(to, fresh)
            if count > fresh:
                account.give_late(to, count - fresh)
                late -= count - fresh
            left -= count
        return True


def _usable(state: QuotaState, needs: Mapping[str, Need]) -> dict[str, int]:
    """How many permits each of these holders has, but for what is spent."""
    held = state.balances  # at each tick: asked for one by one, each would go through the transfers of all
    return {holder: max(0, held.get(holder, 0) - need.spent) for holder, need in needs.items()}

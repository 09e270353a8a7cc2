"""Provider cool-downs and lowered limits, shared between replicas through the document."""

from __future__ import annotations

import math
from collections.abc import Mapping

from actonce.core.limit_headers import COOL_S_MAX, LimitNotice
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.features.quotas.pool import Pool
from actonce.storage.ledger import Ledger
from actonce_crdt import Cool, stamp_wall_s

HALVED = 0.5
THOUSAND = 1000


class Cooldown:
    """The cool-downs of one replica's quotas. A key is ``quota`` or ``quota@scope``."""

    def __init__(self, world: World, settings: Settings, ledger: Ledger, pools: Mapping[str, Pool]) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._pools = pools
        self._halved_at: dict[str, float] = {}

    def record_notice(self, quota: str, scope: str, notice: LimitNotice) -> None:
        """Record a provider's pause request or refusal for all replicas, unless it is already known."""
        pool = self._pools[quota]
        now = self._world.now()
        key = f"{quota}@{scope}" if scope else quota
        factor = pool.factor(now)
        for_s = min(notice.for_s, COOL_S_MAX)
        # Calls refused together count as one notice.
        again_s = min(pool.spec.window_s, pool.spec.flight_s)
        lower = pool.spec.adaptive and notice.refused and now - self._halved_at.get(quota, -math.inf) >= again_s
        known = now + for_s <= pool.cool.get(scope, -math.inf) + self._settings.heartbeat_s
        if lower:
            self._halved_at[quota] = now
            factor *= HALVED
        if lower or (for_s and not known):
            stamp = self._ledger.stamp()
            self._ledger.write(Cool(key, stamp, self._ledger.name, math.ceil(for_s * 1000), round(factor * THOUSAND)))

    def changed(self, key: str) -> None:
        """An entry of this key came: from us, a peer, or the journal."""
        quota, _, scope = key.partition("@")
        pool = self._pools.get(quota)
        state = self._ledger.state.quotas.get(key)
        if pool is None or state is None or state.cool is None or state.factor is None:
            return
        now = self._world.now()
        wall = self._world.wall()
        # An end that another clock wrote is believed as far as it is no later than a pause that begins now.
        for_s = min(state.cool.for_ms / 1000, COOL_S_MAX)
        left_s = min(for_s, stamp_wall_s(state.cool.stamp) + for_s - wall)
        if left_s > 0:
            self._world.runner.post(lambda: pool.pause(scope, now + left_s))
        if pool.spec.adaptive and state.factor.factor < THOUSAND:
            factor = state.factor.factor / THOUSAND
            age_s = max(0.0, wall - stamp_wall_s(state.factor.stamp))
            self._halved_at[quota] = max(self._halved_at.get(quota, -math.inf), now - age_s)
            self._world.runner.post(lambda: pool.slow(factor, now - age_s))

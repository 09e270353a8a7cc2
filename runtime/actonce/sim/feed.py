"""The simulated external service, which records every effect that it performs."""

from __future__ import annotations

import random  # noqa: TID251 - draws only from seeded generators
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import anyio

from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.core.sink import SinkWrapper
from actonce.sim.provider import Provider
from actonce.sim.world import SimWorld
from actonce_crdt import Json


@dataclass(frozen=True, slots=True)
class Posted:
    """One request that the feed carried out."""

    at: float
    key: str
    """The id of its effect, by which the checkers know it."""
    fence: int
    replica: str
    pid: int
    body: Json
    sent_key: str = ""
    """Its idempotency key, by which the feed deduplicates it and looks it up."""


@dataclass(slots=True)
class Feed:
    """The external service. It performs every request, unless the sink deduplicates, and can look up a key."""

    rng: random.Random
    provider: Provider
    """What handlers call under a quota."""
    delay_s: tuple[float, float] = (0.001, 0.02)
    posts: list[Posted] = field(default_factory=list)
    on_publish: Callable[[SimWorld, str, int, Json], None] = lambda world, key, fence, body: None
    """Told of each request at the moment it passes the gate."""
    offline: Counter[str] = field(default_factory=Counter)
    """The replicas that cannot reach it, each with the number of faults that cause this."""
    effect_of: Callable[[SimWorld, str], str] = lambda world, key: key
    """Returns the id of the effect for an idempotency key that this process sends."""

    def arrive(self, post: Posted, window_s: float) -> None:
        """Carry it out, unless the sink still refuses its key."""
        earlier = (known for known in self.posts if known.sent_key == post.sent_key)
        if not window_s or all(post.at - known.at >= window_s for known in earlier):
            self.posts.append(post)

    def keys(self) -> list[str]:
        return [post.key for post in self.posts]


class FeedSink(SinkWrapper):
    """One process's sink for the feed. A request that was sent is performed, whatever happens to its sender."""

    publish_timeout_s = 0.1
    lookup_lag_s = 0.0
    short_key = False
    is_lookup_built_in = True

    def __init__(self, feed: Feed, world: SimWorld, *, can_lookup: bool = True, dedupe_window_s: float = 0.0) -> None:
        self._feed = feed
        self._world = world
        self.can_lookup = can_lookup
        self.dedupe_window_s = dedupe_window_s

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        await self._world.alive()
        self._fail_if_offline(SinkRefused)
        gate()
        world = self._world
        effect = self._feed.effect_of(world, key)
        self._feed.on_publish(world, effect, fence, body)
        travel_s = self._feed.rng.uniform(*self._feed.delay_s)
        post = Posted(world.loop.time() + travel_s, effect, fence, world.name, world.process.pid, body, key)
        self._world.loop.call_later(travel_s, self._feed.arrive, post, self.dedupe_window_s)
        await anyio.sleep(2 * travel_s)
        await self._world.alive()
        self._fail_if_offline(SinkUnknown)
        return {"at": post.at}

    async def lookup(self, key: str) -> Json | None:
        await self._world.alive()
        await anyio.sleep(self._feed.rng.uniform(*self._feed.delay_s))
        await self._world.alive()
        self._fail_if_offline(SinkUnknown)
        for post in self._feed.posts:
            if key == post.sent_key:
                is_hidden = self.lookup_lag_s and self._world.loop.time() < post.at + self.lookup_lag_s
                return None if is_hidden else {"at": post.at}
        return None

    def _fail_if_offline(self, error: type[SinkRefused | SinkUnknown]) -> None:
        if self._world.name in self._feed.offline:
            raise error(f"replica {self._world.name} is offline")

    async def aclose(self) -> None:
        """Nothing to close."""

"""A replica that is stopped just before the gate of its post."""

from collections.abc import Callable

from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan

from actonce.core.errors import GateClosed
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from actonce_crdt import Json

LONG_S = GIVEN_UP_S + 1.0


class StoppedAtTheGate(FeedSink):
    """The process of replica `b` is stopped for LONG_S just before its first effect passes the gate."""

    refused = 0
    stopped = False

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        world = self._world
        if world.name == "b" and not StoppedAtTheGate.stopped:
            StoppedAtTheGate.stopped = True
            world.pause()
            world.loop.call_later(LONG_S, world.resume)

        def watched() -> None:
            try:
                gate()
            except GateClosed:
                StoppedAtTheGate.refused += 1
                raise

        return await super().publish(body, key, fence, watched)


def stopped_at_the_gate(feed: Feed, world: SimWorld) -> FeedSink:
    return StoppedAtTheGate(feed, world)


async def paused_at_the_gate(seed: int) -> Mesh:
    """Replica `b` is about to post, sleeps for longer than the grace, and wakes at the gate."""
    StoppedAtTheGate.refused, StoppedAtTheGate.stopped = 0, False
    mesh = Mesh(seed, "abc", Plan(make_sink=stopped_at_the_gate))
    await mesh.form()
    mesh.ask(mesh.key_of("b"))
    assert await mesh.quiet(), mesh.story()
    return mesh

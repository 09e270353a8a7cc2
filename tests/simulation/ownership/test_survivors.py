"""A part of the mesh is gone for good, and nobody heals anything: whoever is left goes on.

The seeds of the simulator end with all faults healed, so they cannot show a survivor that waits for the dead for ever.
Here replicas join, restart, leave, sleep and are cut off, and at any moment of that some are lost: killed, or cut off
from the rest without a word, as when a rack loses its power. Then each side that was in a mesh before has to do a task.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator

import pytest
from tests.runtime.harness import dice, run
from tests.simulation.mesh import Mesh

from actonce.core.settings import LAN

pytestmark = [pytest.mark.slow, pytest.mark.modes(guard="available")]

WAITS_S = 3 * LAN.start_alone_after_s
"""Who cannot know what the others did last waits for them for a third of this; a restart meanwhile begins that anew."""
FOUND = [182, 251, 363, 368, 387, 429]
"""Nobody acted again: see `may_have_acted_alone` and `Membership._drop`."""

Event = tuple[float, str, str, str]
"""When, what, to which replica, and to which other one."""


class Losing(Mesh):
    """A mesh to which such events happen."""

    def __init__(self, seed: int, names: str) -> None:
        super().__init__(seed, names)
        self.one_host = False
        self.paused: set[str] = set()
        self.leaving: list[asyncio.Task[None]] = []

    def happen(self, what: str, name: str, other: str) -> None:
        match what:
            case "start" if not self.is_up(name):
                self.start(name)
            case "kill" if self.is_up(name):
                self.paused.discard(name)
                self.kill(name)
            case "leave" if self.is_up(name) and name not in self.paused:
                self.leaving.append(asyncio.ensure_future(self.leave(name)))
            case "pause" if self.is_up(name) and name not in self.paused:
                self.paused.add(name)
                self.pause(name)
            case "resume" if name in self.paused:
                self.paused.discard(name)
                self.resume(name)
            case "cut":
                self.cut(name, other)
            case "uncut":
                self.uncut(name, other)

    async def answers(self, name: str) -> bool:
        """Whether a message that reaches this replica alone is answered."""
        self.ask(name, name)
        return await self.until(lambda: bool(self.knows_outcome(f"reply/{name}")), WAITS_S)

    def settled(self) -> set[str]:
        return {engine.me.name for engine in self.live() if engine.membership.settled is not None}


def drawn(rng: random.Random, names: str, span_s: float) -> Iterator[Event]:
    """All but the first replica start, and up to a dozen things happen."""
    yield from ((rng.choice((0.0, rng.uniform(0.0, 4.0))), "start", name, "") for name in names[1:])
    for _ in range(rng.randrange(12)):
        at, (name, other) = rng.uniform(0.0, span_s), rng.sample(names, 2)
        what, back = rng.choice((("kill", "start"), ("leave", "start"), ("pause", "resume"), ("cut", "uncut")))
        lasts_s = rng.choice((0.0, 0.5, 1.2, 2.5, 6.0))
        yield at, what, name, other
        yield at + lasts_s, back, name, other
        if what == "cut" and rng.random() < 0.6:
            yield at, what, other, name
            yield at + lasts_s, back, other, name


def lose(mesh: Losing, names: str, gone: set[str], *, silent: bool) -> None:
    """All else is as it should be."""
    for name in names:
        for other in names:
            if silent and (name in gone) != (other in gone):
                mesh.cut(name, other)
            elif (name, other) in mesh.network.cuts:
                mesh.uncut(name, other)
        mesh.happen("resume", name, "")
        mesh.happen("start" if silent or name not in gone else "kill", name, "")


@pytest.mark.seeds(slow=FOUND, soak=range(100, 150))
def test_whoever_is_left_goes_on(seed: int) -> None:
    async def scenario() -> None:
        rng = dice(seed, "losses")
        names = "abcde"[: rng.choice((2, 2, 3, 4, 5))]
        mesh, span_s = Losing(seed, names), rng.choice((1.0, 3.0, 8.0, 30.0))
        began, ends_at = mesh.loop.time(), rng.uniform(0.0, span_s + 2.0)
        mesh.start(names[0], new=True)
        were_in_it = set[str]()
        for at, what, name, other in sorted(drawn(rng, names, span_s)):
            if at < ends_at:
                await asyncio.sleep(max(0.0, began + at - mesh.loop.time()))
                were_in_it |= mesh.settled()
                mesh.happen(what, name, other)
        await asyncio.sleep(max(0.0, began + ends_at - mesh.loop.time()))
        were_in_it |= mesh.settled()
        gone, silent = set(rng.sample(names, rng.randrange(1, len(names)))), rng.random() < 0.6
        lose(mesh, names, gone, silent=silent)
        for side in (set(names) - gone, gone if silent else set[str]()):
            for name in sorted(side & were_in_it)[:1]:
                assert await mesh.answers(name), mesh.story()
        assert not mesh.failures

    run(scenario)

"""The scenarios can fail: each rule of the protocol, taken out, is missed by one of them."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import pytest
from tests.agents import in_modes
from tests.runtime.harness import SETTLE_S, run
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan
from tests.simulation.ownership.gate import paused_at_the_gate
from tests.simulation.planted import intent_not_adopted, settled_on_any_word

from actonce.core.journal import Row
from actonce.core.settings import LAN
from actonce.mesh import membership
from actonce.mesh.catch_up import Settled
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.mesh.wire.envelopes import is_envelope
from actonce.mesh.wire.messages import Announce, decode
from actonce.sim.disk import SimJournal
from actonce.sim.feed import FeedSink
from actonce.sim.process import Process
from actonce.sim.world import SimWorld
from actonce.tasks.replication.progress import Progress
from actonce_crdt import Json

# These rules keep an unguarded mesh from acting twice. The guard would hide that one of them is missing.
pytestmark = [pytest.mark.slow, pytest.mark.modes(guard="available")]

POINTS = range(1, 51)


class HastySink(FeedSink):
    """Nothing sent before arrives late."""

    publish_timeout_s = 0.0


Scenario = Callable[[int], Coroutine[Any, Any, Mesh]]
Patch = Callable[[pytest.MonkeyPatch], None]


async def killed_at(point: int, delay_s: float = 0.02, seed: int = 1) -> Mesh:
    """Two tasks of `b`, which is killed at the n-th thing that it does; it comes back after all is done."""
    mesh = Mesh(seed, "abc", Plan(work_s=(0.0, 0.02)))
    mesh.network.delay_s = (0.0002, delay_s)
    await mesh.form()
    victim = mesh.world("b")
    victim.crash_at = victim.points + point
    for nth in range(2):
        mesh.ask(mesh.key_of("b", nth=nth))
    await asyncio.sleep(0.5)
    mesh.kill("b")
    assert await mesh.quiet(), mesh.story()
    return mesh


async def killed_far_away(point: int) -> Mesh:
    """The same on slow links."""
    return await killed_at(point, 0.05, seed=2)


async def killed_while_one_peer_lags(seed: int) -> Mesh:
    """b dies after only c has read that its tasks are done. a must read that from c before it takes any over."""
    mesh = Mesh(seed, "abc", Plan(work_s=(0.0, 0.0)))
    mesh.network.delay_s = (0.002, 0.004)
    await mesh.form()
    keys = [mesh.key_of("b", nth=nth) for nth in range(5)]  # the next to own some of them is a
    mesh.feed.on_publish = lambda *_: mesh.network.cut({"b"}, {"a"})
    for key in keys:
        mesh.ask(key, "b")
    ledger = mesh.engine("c").ledger
    assert await mesh.until(lambda: any(ledger.task(f"reply/{key}").done for key in keys), SETTLE_S), mesh.story()
    mesh.feed.on_publish = lambda *_: None
    mesh.network.drop("b", "a")
    mesh.kill("b")
    mesh.network.heal()
    assert await mesh.quiet(), mesh.story()
    return mesh


async def older_journal(seed: int) -> Mesh:
    """a dies, b answers, b dies, a restarts on what it knew before; then b comes back."""
    mesh = Mesh(seed, "ab")
    await mesh.form()
    mesh.kill("a")
    mesh.ask("m", "b")
    assert await mesh.quiet(), mesh.story()
    mesh.kill("b")
    mesh.start("a")
    mesh.ask("m", "a")
    await asyncio.sleep(LAN.start_alone_after_s / 2)
    mesh.start("b")
    assert await mesh.quiet(), mesh.story()
    return mesh


async def cold_start(seed: int) -> Mesh:
    """All die with a task open, and start again at once."""
    mesh = Mesh(seed, "abc", Plan(work_s=(0.5, 1.0)))
    await mesh.form()
    mesh.ask("m")
    await asyncio.sleep(0.2)
    for name in mesh.names:
        mesh.kill(name)
    for name in mesh.names:
        mesh.start(name)
    assert await mesh.quiet(), mesh.story()
    if len(mesh.started) > 2:
        mesh.failures.append(f"taken up more than once: {mesh.started}")
    return mesh


async def hearsay(seed: int) -> Mesh:
    """c acts alone, and dies. a settled on its word, and lost it before c knew of that; then b came, and met a."""
    mesh = Mesh(seed, "abc")
    await mesh.form()
    mesh.kill("a")
    mesh.kill("b")
    c = mesh.nodes["c"].engine
    assert c is not None
    assert await mesh.until(lambda: c.membership.view.members == {c.me}, SETTLE_S)
    mesh.network.cut({"b"}, {"c"})
    inspect = mesh.network.inspect

    def cut_before_it_is_heard(process: Process, frame: bytes) -> None:
        inspect(process, frame)
        message = decode(frame) if process.name == "a" and not is_envelope(frame) else None
        if isinstance(message, Announce) and message.settled:
            mesh.network.cut({"a"}, {"c"})

    mesh.network.inspect = cut_before_it_is_heard
    a = mesh.start("a")
    assert await mesh.until(lambda: a.membership.settled is not None, SETTLE_S), mesh.story()
    mesh.ask("m", "c")
    assert await mesh.until(lambda: bool(mesh.feed.keys()), SETTLE_S), mesh.story()
    mesh.start("b")
    await asyncio.sleep(LAN.contact_window_s / 2)
    mesh.kill("c")
    mesh.network.drop("a", "c")
    await asyncio.sleep(2 * GIVEN_UP_S)
    mesh.ask("m", "a")
    await asyncio.sleep(GIVEN_UP_S)
    mesh.network.heal()
    mesh.start("c")
    assert await mesh.quiet(), mesh.story()
    return mesh


@in_modes(guard="available")
async def heard_by_one(seed: int) -> Mesh:
    """a dies after only b has read what it was about to post: b must not send it before c has read that, too."""
    mesh = Mesh(seed, "abc", Plan(work_s=(0.0, 0.0), make_sink=HastySink, on_doubt="skip"))
    mesh.network.delay_s = (0.0002, 0.002)
    await mesh.form()

    def look(world: SimWorld, key: str, fence: int, body: Json) -> None:
        if key not in mesh.engine("c").ledger.state.effects:
            mesh.failures.append(f"{world.name} sends {key}, and c does not know of it")

    mesh.feed.on_publish = look
    keys = [mesh.key_of("a", nth=nth) for nth in range(5)]  # the next to own some of them is b
    mesh.network.cut({"a"}, {"c"})
    for key in keys:
        mesh.ask(key, "a")
    b = mesh.engine("b").ledger.state
    assert await mesh.until(lambda: all(f"reply/{key}/#1" in b.effects for key in keys), SETTLE_S), mesh.story()
    mesh.network.drop("a", "c")
    mesh.kill("a")
    mesh.network.heal()
    assert await mesh.quiet(), mesh.story()
    return mesh


def a_first_view_of_oneself(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Membership, "_adopt", lambda self: self._change(frozenset({self.me}), frozenset()))


def no_promise(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Membership, "act_until", lambda self: math.inf if self.settled else -math.inf)


def no_settling(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(membership, "try_settle", lambda *args: Settled.ALONE)


def no_flush(patch: pytest.MonkeyPatch) -> None:
    flush = Peer._flush

    def careless(self: Peer, now: float) -> None:
        flush(self, now)
        self.contact = self.echoed

    patch.setattr(Peer, "_flush", careless)


def no_acknowledgement_of_intents(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Progress, "read_by_all", lambda self, members: self._ledger.durable_clock)


def gossip_before_journal(patch: pytest.MonkeyPatch) -> None:
    append = SimJournal.append

    def impatient(self: SimJournal, rows: Sequence[Row], durable: Callable[[], None], archive=None) -> None:
        append(self, rows, lambda: None, archive)
        durable()

    patch.setattr(SimJournal, "append", impatient)


def faults(scenario: Scenario, trials: Sequence[int]) -> list[str]:
    """What went wrong in all these trials."""
    found: list[str] = []
    for trial in trials:
        mesh = run(scenario, trial)
        found += [*mesh.twice(), *mesh.needless, *mesh.failures, *mesh.lost()]
    return found


PLANTED: list[tuple[Patch, Scenario, int]] = [
    (no_promise, paused_at_the_gate, 3),
    (no_settling, older_journal, 0),
    (a_first_view_of_oneself, cold_start, 3),
    (settled_on_any_word, hearsay, 0),
    (intent_not_adopted, heard_by_one, 0),
    (no_flush, killed_while_one_peer_lags, 1),
    (no_acknowledgement_of_intents, killed_far_away, 9),
    (gossip_before_journal, killed_at, 1),
]


@pytest.mark.parametrize(("patch", "scenario", "shows"), PLANTED, ids=[patch.__name__ for patch, _, _ in PLANTED])
def test_a_rule_taken_out_is_missed(patch, scenario, shows, catch, bug_patch):
    patch(bug_patch)
    catch(shows, lambda trial: faults(scenario, [trial]))


CLEAN: list[Scenario] = [
    paused_at_the_gate,
    older_journal,
    cold_start,
    hearsay,
    heard_by_one,
    killed_while_one_peer_lags,
]


@pytest.mark.parametrize("scenario", CLEAN, ids=lambda it: it.__name__)
def test_with_all_rules_nothing_goes_wrong(scenario: Scenario) -> None:
    assert faults(scenario, range(5)) == []


@pytest.mark.parametrize("scenario", [killed_at, killed_far_away])
def test_with_all_rules_nothing_goes_wrong_at_any_point(scenario: Scenario) -> None:
    assert faults(scenario, POINTS) == []

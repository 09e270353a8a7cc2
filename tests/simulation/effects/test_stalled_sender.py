"""A replica stalls between the intent and the publish of a post whose sink can neither be asked nor deduplicates."""

import asyncio
import math
from dataclasses import replace

import anyio
import pytest
from msgspec import structs
from tests.runtime.harness import run
from tests.simulation.mesh import Mesh, Plan

from actonce.core.settings import LAN
from actonce.facade.status import counts
from actonce.facade.status.steps import finish
from actonce.features.effects.stalls import Stalls
from actonce.sim.feed import FeedSink
from actonce_crdt import Doubt

pytestmark = pytest.mark.modes(guard="available")

SHORT_S = 5.0
LONG_S = LAN.silent_sender_wait_s + 5.0


async def stall(seed, stall_s, *, sent=False, on_doubt="skip", settings=LAN):
    """Returns how often the post arrived, and who recorded what about it."""
    arrived = asyncio.Event()

    class SlowSink(FeedSink):
        async def publish(self, body, key, fence, gate):
            if not sent:
                arrived.set()
                await anyio.sleep(0.1)
            elif not arrived.is_set():
                await super().publish(body, key, fence, gate)
                arrived.set()
                await anyio.sleep_forever()
            return await super().publish(body, key, fence, gate)

    plan = Plan(on_doubt=on_doubt, make_sink=lambda feed, world: SlowSink(feed, world, can_lookup=False))
    mesh = Mesh(seed, "abc", plan, settings)
    await mesh.form()
    key = mesh.key_of("a")
    mesh.ask(key)
    await arrived.wait()
    mesh.pause("a")
    await asyncio.sleep(stall_s)
    mesh.resume("a")
    await asyncio.sleep(2.0)
    assert await mesh.quiet(), mesh.story()
    assert not mesh.failures, mesh.story()
    history = mesh.engine("b").ledger.state.history_of_effect(f"reply/{key}/#1")
    doubts = [
        ("sender" if one.author == "a" else "successor", one.settled) for one in history if isinstance(one, Doubt)
    ]
    return len(mesh.feed.posts), doubts


@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
@pytest.mark.seeds(quick=[0], soak=[1, 2])
def test_a_post_that_never_left_is_sent_once(seed, on_doubt):
    posts, doubts = run(lambda: stall(seed, SHORT_S, on_doubt=on_doubt))
    assert posts == 1
    assert ("sender", "refused") in doubts


def test_without_the_wait_it_is_skipped():
    posts, _ = run(lambda: stall(0, SHORT_S, settings=replace(LAN, silent_sender_wait_s=0)))
    assert posts == 0


def test_after_a_long_stall_it_is_skipped_and_reported_as_not_sent():
    assert run(stall, 0, LONG_S) == (0, [("successor", "skipped"), ("sender", "refused")])


@pytest.mark.seeds(quick=[0], soak=[1, 2])
def test_a_post_that_left_is_not_sent_again(seed):
    assert run(lambda: stall(seed, SHORT_S, sent=True)) == (1, [("successor", "skipped")])


def test_planted_a_sender_that_forgets_the_gate_is_found(bug_patch):
    bug_patch.setattr(Stalls, "passed", lambda self, run, mark: run.at_gate.pop(mark))
    posts, _ = run(lambda: stall(0, SHORT_S, sent=True))
    assert posts == 2


@pytest.mark.parametrize("options", [{"can_lookup": True}, {"can_lookup": False, "dedupe_window_s": math.inf}])
@pytest.mark.parametrize("is_reply", [False, True])
def test_the_receipt_of_a_returning_sender_ends_the_wait_before_a_resend(options, is_reply):
    async def scenario():
        published = asyncio.Event()

        class SlowSink(FeedSink):
            publish_timeout_s = 60.0
            never_pauses = is_reply

            async def publish(self, body, key, fence, gate):
                receipt = await super().publish(body, key, fence, gate)
                published.set()
                await anyio.sleep(0.001)  # the answer waits in the socket while the process is stopped
                return receipt

            async def lookup(self, key):
                return None  # the service has not indexed the post yet

        mesh = Mesh(
            0, "abc", Plan(on_doubt="pause", make_sink=lambda feed, world: SlowSink(feed, world, **options)), LAN
        )
        await mesh.form()
        key = mesh.key_of("a")
        mesh.ask(key)
        await published.wait()
        mesh.pause("a")
        await asyncio.sleep(SHORT_S)
        ledger = mesh.engine("b").ledger
        assert ledger.task(f"reply/{key}").claim.author != "a"
        mesh.resume("a")
        assert await mesh.until(lambda: ledger.task(f"reply/{key}").done is not None, 2.0), mesh.story()
        assert len(mesh.feed.posts) == 1

    run(scenario)


def test_a_receipt_that_returns_with_a_dead_sender_ends_the_skip():
    async def scenario():
        published = asyncio.Event()

        class CuttingSink(FeedSink):
            async def publish(self, body, key, fence, gate):
                receipt = await super().publish(body, key, fence, gate)
                mesh.network.cut({"a"}, {"b", "c"})
                published.set()
                return receipt

        def skipped():
            return finish(counts.skipped(mesh.engine("b").ledger))

        mesh = Mesh(
            0,
            "abc",
            Plan(on_doubt="skip", make_sink=lambda feed, world: CuttingSink(feed, world, can_lookup=False)),
            LAN,
        )
        await mesh.form()
        mesh.ask(mesh.key_of("a"))
        await published.wait()
        await asyncio.sleep(0.2)
        mesh.kill("a")
        assert await mesh.until(lambda: skipped() == 1, LONG_S), mesh.story()
        mesh.network.heal()
        mesh.start("a")
        assert await mesh.quiet(), mesh.story()
        assert (skipped(), len(mesh.feed.posts)) == (0, 1)

    run(scenario)


@pytest.mark.parametrize("epoch_ahead", [0, 1])
def test_a_refusal_on_one_side_says_nothing_of_a_post_on_the_other(epoch_ahead):
    async def scenario():
        published = asyncio.Event()

        class HangingSink(FeedSink):
            async def publish(self, body, key, fence, gate):
                receipt = await super().publish(body, key, fence, gate)
                if not published.is_set():
                    published.set()
                    await anyio.sleep_forever()
                return receipt

        mesh = Mesh(0, "abc", Plan(on_doubt="pause", make_sink=HangingSink), LAN)
        await mesh.form()
        key = mesh.key_of("a")
        mesh.ask(key)
        await published.wait()
        ledger = mesh.engine("b").ledger
        first = ledger.state.effects[f"reply/{key}/#1"].intent
        epoch = first.epoch + epoch_ahead
        ledger.write(structs.replace(first, stamp=ledger.stamp(), author="b", epoch=epoch))  # as if b had been apart
        ledger.write(Doubt(first.key, ledger.stamp(), "b", epoch, "refused"))
        await asyncio.sleep(0.2)
        mesh.kill("a")
        assert await mesh.until(lambda: ledger.task(f"reply/{key}").done is not None, LONG_S), mesh.story()
        assert len(mesh.feed.posts) == 1

    run(scenario)

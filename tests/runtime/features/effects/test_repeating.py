"""What an effect in doubt waits for before it is sent again, to a sink that refuses repeated keys."""

from __future__ import annotations

import asyncio
import math

import pytest
from tests.runtime.features.effects.answers import answer, over
from tests.runtime.features.effects.attempts import EFFECT, attempt, taken_over
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import run

from actonce.core.breaker import BACKOFF_S, FAILURES_MAX
from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.features.effects.api import CLOCK_ERROR_S
from actonce_crdt import Doubt, Intent, pack_value


def timed(room: Room) -> list[float]:
    """When its requests leave."""
    sent_at = list[float]()
    room.watch = lambda: sent_at.append(asyncio.get_running_loop().time())
    return sent_at


def test_nothing_waits_for_a_moment_at_which_its_key_may_be_forgotten() -> None:
    room = Room(SinkUnknown("lost"))
    room.publish_timeout_s = 10.0
    room.dedupe_window_s = CLOCK_ERROR_S + 1.75 * room.publish_timeout_s
    room.never_pauses = True
    sent_at = timed(room)
    assert run(attempt, room, ["x"])[:2] == (True, ["ok"])
    first, repeat = sent_at
    assert repeat - first < room.publish_timeout_s


def test_a_sink_that_never_forgets_a_key_gets_it_again_whatever_the_clocks_show() -> None:
    """The clock of whoever sent first was an hour ahead, and is right by now."""

    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        room.dedupe_window_s = math.inf
        lab = make_lab(room)
        await lab.form()
        lab.skew("a", 3600.0)
        room.watch = lambda: lab.skew("a", 0.0)
        assert await lab.outcome("post", ["x"]) == (True, ["ok"])
        assert [body for _, body, _ in room.sent] == ["x", "x"]

    run(scenario)


@pytest.mark.parametrize(("what", "sent"), [("posted", 0), ("skip", 0), ("resend", 1)])
def test_a_person_who_answers_while_an_effect_waits_for_its_sink_is_believed(what: str, sent: int) -> None:
    """An attempt before had left it open, and the next one looks whether it is there. A word to send it again is good
    for one sending, also where that ends in doubt."""

    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        room.can_lookup = True

        def arrives() -> None:
            room.known = "there"

        room.watch = arrives
        lab = await taken_over(room, "x", receipt=False)
        ledger = lab.engine("a").ledger
        ledger.write(Doubt(EFFECT, ledger.stamp(), "gone", 3, "open"))
        lab.put("post", ["x"])
        await lab.sure(lambda: bool(room.asked))
        answer(lab, "a", what)
        assert await over(lab) == (what != "skip")
        assert len(room.sent) == sent

    run(scenario)


def test_a_person_is_believed_also_while_another_effect_is_sent_first() -> None:
    """A sink that was away gets one request, and is left alone again if that fails: the others wait on."""

    async def scenario() -> None:
        room, tasks = Room(SinkRefused("busy")), ("post/k", "post/other")
        room.dedupe_window_s = math.inf
        lab = make_lab(room)
        engine = await lab.form()
        ledger, breaker = engine.ledger, engine.services.endpoints.to("room", room).endpoints[0].breaker
        for _ in range(FAILURES_MAX):
            breaker.failed(lab.loop.time() - 2 * BACKOFF_S, "away")
        for task in tasks:
            ledger.write(Intent(f"{task}/#1", ledger.stamp(), "gone", task, 3, "room", pack_value("x")))
            ledger.write(Doubt(f"{task}/#1", ledger.stamp(), "gone", 3, "open"))
            lab.put("post", ["x"], task.removeprefix("post/"))
        await lab.sure(lambda: bool(room.sent))
        for task in tasks:
            answer(lab, "a", "posted", f"{task}/#1")
        for task in tasks:
            assert await over(lab, task)
        assert len(room.sent) == 1

    run(scenario)

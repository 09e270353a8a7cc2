"""Doubts that a person settles: who waits, what an answer does, and what becomes of it when it is sent again."""

import asyncio
import shlex
from dataclasses import replace
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.facade.listed import posts, tasks
from tests.runtime.features.effects.answers import TASK, answer, over
from tests.runtime.features.effects.attempts import EFFECT, taken_over
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import Lab, run

from actonce.core.breaker import FAILURES_MAX
from actonce.core.errors import NoSuchTask, SinkRefused, SinkUnknown, WrongState
from actonce.facade.status.reporting import explain, status
from actonce.features.effects.doubts import Open
from actonce.features.effects.supplied import RESULT_HINT
from actonce_crdt import Claim, Doubt, Intent, pack_value

TIMEOUT_S = 5.0

WAITS_FOR_A_PERSON = (
    "waits for a person: an effect is in doubt. Check at the sink, then run "
    f"`actonce doubts resolve {shlex.quote(EFFECT)}` with --posted, --resend or --skip. {RESULT_HINT} Its cause: lost"
)


async def asking(room: Room, names: str = "ab", parts: Any = ("x",), **options: Any) -> Lab:
    """A mesh in which `post/k` waits for a person."""
    lab = make_lab(room, names, **options)
    engine = await lab.form()
    engine.agent.tasks["post"] = replace(engine.agent.tasks["post"], timeout_s=TIMEOUT_S)
    lab.put("post", list(parts))
    await lab.sure(lambda: all([doubt.waits for doubt in engine.doubts.open()] == ["person"] for engine in lab.live()))
    return lab


def doubt(lab: Lab, name: str = "a") -> Doubt:
    found = lab.engine(name).ledger.state.effects[EFFECT].doubt
    assert found is not None
    return found


@pytest.mark.parametrize("name", ["a", "b"])
@pytest.mark.parametrize(
    ("what", "sent", "ends"), [("posted", 1, "posted"), ("skip", 1, "skipped"), ("resend", 2, "resent")]
)
def test_an_answer_at_any_replica_reaches_whoever_waits(what: str, sent: int, ends: str, name: str) -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room)
        words = answer(lab, name, what)
        assert await over(lab) == (what != "skip")
        await lab.sure(lambda: bool(words))
        assert words == [{"posted": "posted", "skip": "skipped", "resend": "resend"}[what]]
        assert (len(room.sent), doubt(lab).settled) == (sent, ends)
        assert not list(lab.engine(name).doubts.open())

    run(scenario)


def test_nothing_is_sent_and_no_slot_is_taken_while_nobody_answers() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room, "a")
        engine = lab.engine("a")
        assert engine.executor.free == engine.settings.slots
        assert not await lab.until(lambda: lab.state(TASK).done is not None, 3 * TIMEOUT_S), "its timeout ran"
        assert len(room.sent) == 1
        [row] = tasks(engine, None, 10)
        assert row["waits"] == WAITS_FOR_A_PERSON
        assert posts(engine, 10)[0]["state"] == "in doubt"
        assert any(f"effect {EFFECT} is in doubt. Its task waits" in line for line in status(engine)["degraded"])

    run(scenario)


def test_every_replica_tells_that_the_task_waits_for_a_person() -> None:
    async def scenario() -> None:
        lab = await asking(Room(SinkUnknown("lost")))
        for engine in lab.live():
            told = WAITS_FOR_A_PERSON
            story = explain(engine, TASK)
            assert story is not None
            assert (story["waits"], tasks(engine, None, 10)[0]["waits"]) == (told, told)
        answer(lab, "a", "posted")
        assert await over(lab)
        assert [tasks(engine, None, 10)[0]["waits"] for engine in lab.live()] == [None, None]

    run(scenario)


def test_a_resend_that_ends_in_doubt_is_asked_about_again() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"), SinkUnknown("lost again"))
        lab = await asking(room)
        answer(lab, "b", "resend")
        await lab.sure(lambda: doubt(lab).round == 1 and doubt(lab).settled == "open")
        assert len(room.sent) == 2
        answer(lab, "a", "posted")
        assert await over(lab)
        assert len(room.sent) == 2

    run(scenario)


def test_a_resend_that_is_refused_is_tried_again_without_a_question() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"), SinkRefused("busy"), SinkRefused("busy"))
        lab = await asking(room)
        answer(lab, "b", "resend")
        assert await over(lab)
        assert (len(room.sent), posts(lab.engine("a"), 1)[0]["state"]) == (4, "posted")

    run(scenario)


def test_a_resend_that_is_refused_for_good_leaves_no_doubt() -> None:
    """By asking for it, the operator has said that the first request did nothing."""

    async def scenario() -> None:
        room = Room(SinkUnknown("lost"), SinkRefused("never", permanent=True))
        lab = await asking(room)
        answer(lab, "b", "resend")
        assert not await over(lab)
        assert (list(lab.engine("b").doubts.open()), doubt(lab).settled) == ([], "refused")

    run(scenario)


def test_whoever_takes_over_waits_and_sends_only_what_nobody_has_sent_on_that_word() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room, "abc")
        [asker] = [engine.me.name for engine in lab.live() if engine.pauses.tasks]
        lab.kill(asker)
        [other, _] = lab.live()
        await lab.sure(lambda: any(engine.doubts.of(TASK) for engine in lab.live()))
        assert len(room.sent) == 1
        answer(lab, other.me.name, "resend")
        await lab.sure(lambda: all(engine.ledger.state.tasks[TASK].done is not None for engine in lab.live()))
        assert len(room.sent) == 2

    run(scenario)


async def died_sending_again(room: Room, settled: str, epoch: int = 3, intents: int = 1) -> Lab:
    """Its replica is gone, and had written this word in the round after the first."""
    lab = make_lab(room)
    ledger = (await lab.form()).ledger
    ledger.write(Claim(TASK, ledger.stamp(), "gone", 3, 1))
    for index in range(intents):
        body = pack_value("x")
        ledger.write(Intent(EFFECT, ledger.stamp(), "gone", TASK, 3 + index, "room", body))
    ledger.write(Doubt(EFFECT, ledger.stamp(), "gone", epoch, settled, 1))
    lab.put("post", ["x"])
    return lab


@pytest.mark.modes(guard="available")  # under the guard, each claim has its own range of rounds
def test_a_word_is_good_for_one_sending() -> None:
    """Its replica died while it sent again: the word is used up, and somebody is asked anew."""

    async def scenario() -> None:
        room = Room()
        lab = await died_sending_again(room, "sending")
        await lab.sure(lambda: doubt(lab).settled == "open")
        assert (room.sent, doubt(lab).round) == ([], 1)
        answer(lab, "a", "resend")
        assert await over(lab)
        assert (len(room.sent), doubt(lab).round) == (1, 2)

    run(scenario)


def test_what_the_sink_refused_is_no_doubt_to_whoever_takes_over() -> None:
    async def scenario() -> None:
        room = Room()
        lab = await died_sending_again(room, "refused")
        assert await over(lab)
        assert [key for key, _, _ in room.sent] == [EFFECT]
        assert status(lab.engine("a"))["doubts"] == 0

    run(scenario)


def test_what_another_side_intended_after_the_refusal_is_a_doubt() -> None:
    async def scenario() -> None:
        room = Room()
        lab = await died_sending_again(room, "refused", intents=2)
        await lab.sure(lambda: doubt(lab).settled == "open")
        assert room.sent == []

    run(scenario)


def test_a_refusal_that_is_heard_of_late_says_nothing_of_what_was_sent_since() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        room.can_lookup = True
        lab = await taken_over(room, "x", receipt=False)
        ledger = lab.engine("a").ledger

        def arrives() -> None:
            room.known = "posted"
            ledger.write(Doubt(EFFECT, ledger.stamp(), "gone", 3, "refused"))

        room.watch = arrives
        assert await lab.outcome("post", ["x"]) == (True, ["posted"])
        assert len(room.sent) == 1

    run(scenario)


def test_a_refused_effect_is_no_doubt_and_its_task_can_be_tried_again() -> None:
    async def scenario() -> None:
        room = Room(SinkRefused("never", permanent=True))
        lab = make_lab(room, "ab")
        await lab.form()
        assert (await lab.outcome("post", ["x"]))[0] is False
        engine = lab.engine("b")
        assert not await over(lab)
        assert posts(engine, 1)[0]["state"] == "refused"
        assert not list(engine.doubts.open())
        engine.commands.retry(TASK, lambda word: None)
        await lab.sure(lambda: lab.state(TASK).reopen is not None)
        assert await over(lab)
        assert [body for _, body, _ in room.sent] == ["x", "x"]

    run(scenario)


async def impatient(room: Room) -> Lab:
    """One replica, whose handlers give up before the sink wants to hear of them again."""
    lab = make_lab(room)
    tasks = (await lab.form()).agent.tasks
    post = tasks["post"].handler

    async def hurried(ctx: Any, parts: Any) -> Any:
        async with asyncio.timeout(2 * TIMEOUT_S):
            return await post(ctx, parts)

    tasks["post"] = replace(tasks["post"], handler=hurried)
    return lab


def test_what_waits_for_another_try_when_its_handler_ends_is_no_doubt() -> None:
    async def scenario() -> None:
        room = Room(SinkRefused("busy", retry_after_s=600.0))
        lab = await impatient(room)
        engine = lab.engine("a")
        assert (await lab.outcome("post", ["x"]))[0] is False
        assert not list(engine.doubts.open())
        engine.commands.retry(TASK, lambda word: None)
        await lab.sure(lambda: lab.state(TASK).reopen is not None)
        assert await over(lab)
        assert len(room.sent) == 2

    run(scenario)


def test_what_waits_for_another_try_when_its_replica_leaves_is_sent_by_the_next() -> None:
    async def scenario() -> None:
        room = Room(SinkRefused("busy", retry_after_s=600.0))
        lab = make_lab(room, "ab")
        await lab.form()
        lab.put("post", ["x"])
        await lab.sure(lambda: bool(room.sent))
        [runner] = [engine.me.name for engine in lab.live() if engine.executor.running]
        await lab.leave(runner)
        [other] = lab.live()
        await lab.sure(lambda: not other.claims.open)
        assert len(room.sent) == 2
        assert posts(other, 1)[0]["state"] == "posted"

    run(scenario)


def test_what_waits_for_a_sink_that_is_left_alone_is_no_doubt() -> None:
    async def scenario() -> None:
        room = Room(*[SinkRefused("busy", retry_after_s=600.0)] * FAILURES_MAX)
        lab = await impatient(room)
        for number in range(FAILURES_MAX):
            lab.put("post", ["x"], f"k{number}")
        await lab.sure(lambda: len(room.sent) == FAILURES_MAX)
        assert (await lab.outcome("post", ["x"]))[0] is False
        assert len(room.sent) == FAILURES_MAX
        assert {row["state"] for row in posts(lab.engine("a"), 99)} == {"refused"}

    run(scenario)


def test_a_doubt_of_a_task_that_has_ended_is_listed_and_its_answer_kept_for_a_retry() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room)
        lab.engine("a").commands.cancel(TASK, lambda word: None)
        assert not await over(lab)
        answer(lab, "b", "resend")
        await lab.sure(lambda: [one.waits for one in lab.engine("a").doubts.open()] == ["retry"])
        lab.engine("a").commands.retry(TASK, lambda word: None)
        await lab.sure(lambda: lab.state(TASK).reopen is not None)
        assert await over(lab)
        assert (len(room.sent), doubt(lab).settled) == (2, "resent")

    run(scenario)


def test_a_sink_that_cannot_be_asked_at_all_leaves_a_doubt_on_the_list() -> None:
    """A channel's reply ended unknown, and its repeat is refused: the handler fails, and the list says so."""

    async def scenario() -> None:
        room = Room(SinkUnknown("lost"), SinkRefused("no more repeats", permanent=True))
        room.never_pauses = True
        lab = make_lab(room)
        await lab.form()
        assert (await lab.outcome("post", ["x"]))[0] is False
        assert doubt(lab).settled == "open"
        assert len(room.sent) == 2

    run(scenario)


def test_a_cancelled_task_with_an_effect_on_its_way_leaves_a_doubt() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room)
        lab.engine("b").commands.cancel(TASK, lambda word: None)
        assert not await over(lab)
        await lab.sure(lambda: not any(engine.executor.running for engine in lab.live()))
        found: list[Open] = list(lab.engine("b").doubts.open())
        assert [one.key for one in found] == [EFFECT]
        answer(lab, "b", "posted")
        await lab.sure(lambda: not list(lab.engine("a").doubts.open()))

    run(scenario)


def test_answers_that_make_no_sense() -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        lab = await asking(room)
        with pytest.raises(NoSuchTask, match="no effect 'post/k/#9'"):
            answer(lab, "a", "skip", "post/k/#9")
        answer(lab, "a", "skip")
        assert not await over(lab)
        with pytest.raises(WrongState, match="is not in doubt: skipped"):
            answer(lab, "a", "skip")

    run(scenario)


def test_another_attempt_sends_the_body_that_was_recorded_first() -> None:
    """A handler that computes another body after a refusal, under the same claim: the first one counts, as ever."""

    async def scenario() -> None:
        room = Room(*[SinkRefused("busy")] * 5)
        agent, bodies = new_agent("kevin"), iter(["one", "two"])
        agent.sink("room", room)

        @agent.task("odd", retries=1)
        async def odd(ctx: Any, payload: Any) -> Any:
            with ctx.may_differ():
                return await ctx.post("room", next(bodies))

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("odd", None) == (True, "ok")
        assert {body for _, body, _ in room.sent} == {"one"}

    run(scenario)


def test_effects_with_a_receipt_are_not_looked_through(monkeypatch: pytest.MonkeyPatch) -> None:
    """There may be a million, and `actonce run` looks for doubts all the time, on the engine's thread."""

    async def scenario() -> None:
        lab = make_lab(Room())
        engine = await lab.form()
        assert await lab.outcome("post", ["x", "y"]) == (True, ["ok", "ok"])
        looked: list[Any] = []
        monkeypatch.setattr(engine.doubts, "waits", looked.append)
        assert (len(engine.ledger.state.effects), list(engine.doubts.open()), looked) == (2, [], [])

    run(scenario)

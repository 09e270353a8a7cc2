"""Calls with long inputs find their records, whichever kind of digest those hold."""

import cProfile
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.agents import new_agent

from actonce import TaskFailed
from actonce.core.values import images
from actonce.core.values.images import image_of
from actonce.features.replay import identity, long_lists
from actonce.features.replay.long_lists import LongLists
from actonce.features.replay.records import Packing
from actonce.features.steps import attempt
from actonce.features.steps.identities import Identities
from actonce.testing import Harness


def batch(euros):
    """Only its last line tells it from another."""
    return [*({"item": "tea", "euros": 1} for _ in range(100)), {"item": "cake", "euros": euros}]


def record_with(packing, monkeypatch):
    """Until the patch is undone, runs digest long inputs in this way, as the release did that knew no later one."""
    begin = attempt.Replay.__init__

    def begin_with_packing(replay, **parts):
        begin(replay, **parts)
        replay.packing = packing
        replay.identities = Identities(parts["run"].spec.handler, packing)

    if packing is not Packing.CONTINUED:
        monkeypatch.setattr(attempt.Replay, "__init__", begin_with_packing)


@pytest.mark.parametrize("is_in_step", [False, True])
@pytest.mark.parametrize("packing", Packing, ids=lambda packing: packing.name)
def test_effects_in_another_order_get_their_own_results(monkeypatch, packing, is_in_step):
    agent = new_agent("shop")
    amounts = [4, 40]
    charged = []

    async def charge(lines):
        charged.append(lines[-1]["euros"])
        return lines[-1]["euros"]

    @agent.task("bill")
    async def bill(ctx, _):
        async def charge_all():
            receipts = [[euros, await ctx.effect("charge", charge, batch(euros))] for euros in amounts]
            if ctx.attempt < 3:
                amounts.reverse()
                monkeypatch.undo()
                raise TimeoutError
            return receipts

        receipts = await (ctx.step("all", charge_all) if is_in_step else charge_all())
        return dict(receipts)

    record_with(packing, monkeypatch)
    with Harness(agent) as bot:
        assert bot.submit("bill").result(within="1h") == {4: 4, 40: 40}
    assert charged == [4, 40]


def calls_in_identity(rounds):
    """Of a tool loop and its rerun."""
    agent = new_agent("worker")

    async def model(messages):
        return {"role": "assistant", "content": f"thought {len(messages)}"}

    @agent.task("think")
    async def think(ctx, _):
        messages = [{"role": "user", "content": "go"}] * 30
        for _ in range(rounds):
            messages.append(await ctx.step("model", model, messages))
        await ctx.wait_for("go")

    with Harness(agent) as bot, cProfile.Profile(builtins=False) as profile:
        task = bot.submit("think")
        bot.crash()
        task.signal("go")
        task.result()
    in_python = (one for one in profile.getstats() if not isinstance(one.code, str))  # newer Pythons list C too
    return sum(one.callcount for one in in_python if one.code.co_filename == identity.__file__)


def test_ten_times_the_rounds_take_ten_times_the_calls():
    assert 0 < calls_in_identity(50) <= 10 * calls_in_identity(5)


def long_history():
    return [{"role": "user", "content": f"{number} " + "x" * 1000} for number in range(70)]


EDITS = {
    "append": lambda messages, text: messages.append({"role": "assistant", "content": text}),
    "edit the first": lambda messages, text: messages[0].update(content=text),
    "drop the last": lambda messages, text: messages.pop(),
    "reverse": lambda messages, text: messages.reverse(),
}


@given(st.lists(st.tuples(st.sampled_from(list(EDITS)), st.text("ab", max_size=2)), max_size=8))
def test_the_digest_of_a_long_list_does_not_depend_on_earlier_ones(edits):
    messages = long_history()
    remembering = LongLists()
    images = {}
    for edit, text in [("append", ""), *edits]:
        EDITS[edit](messages, text)
        image = image_of(messages)
        digest = remembering.digest(image)
        assert digest == LongLists().digest(image)
        assert images.setdefault(digest, image) == image


def test_the_digest_of_a_long_list_keeps_its_bytes():
    assert LongLists().digest(image_of(long_history())).hex()[:16] == "c499b20622dabc7b"


def test_a_growing_list_is_hashed_once(monkeypatch):
    hashed = []
    monkeypatch.setattr(long_lists, "sha256", lambda data=b"": hashed.append(len(data)) or sha256(data))
    agent = new_agent("worker")

    async def model(messages):
        return {"role": "assistant", "content": "fine"}

    @agent.task("think")
    async def think(ctx, _):
        messages = long_history()
        for _ in range(10):
            messages.append(await ctx.step("model", model, messages))

    with Harness(agent) as bot:
        bot.submit("think").result()
    assert 0 < sum(hashed) < len(image_of(long_history())) * 2


MONDAY_S = 1_894_006_800  # 2030-01-07 09:00:00 UTC
TIMES = ["no time", "2001-02-03", "2030-01-07", "2030-01-07T09:00:00Z", "2030-01-07T09:00:30Z", MONDAY_S + 30]


@given(st.lists(st.tuples(st.sampled_from(list(EDITS)), st.sampled_from(TIMES), st.sampled_from(TIMES)), max_size=6))
def test_the_current_time_is_found_beside_a_growing_list_as_in_a_search_of_the_whole(edits):
    messages = long_history()
    remembering = LongLists()
    for number, (edit, in_list, beside) in enumerate([("append", "", ""), *edits]):
        EDITS[edit](messages, in_list)
        call = (print, (messages, beside), {})
        present = (MONDAY_S, MONDAY_S + 15 * number)  # so a time in an earlier message becomes a reading
        found = identity.of_call(*call, packs=True, long_lists=remembering, present=present).readings
        expected = identity.of_call(*call, packs=True, present=present).readings
        assert (found and found.mark()) == (expected and expected.mark())


def test_a_growing_list_is_searched_for_the_current_time_once(monkeypatch):
    searched = []

    def json_of(values):
        searched.append(len(values))
        return images.json_of(values)

    monkeypatch.setattr(long_lists, "json_of", json_of)
    monkeypatch.setattr(identity, "json_of", json_of)
    identities = Identities(print, Packing.CONTINUED)
    messages = long_history()
    for _ in range(3):
        identities.of_call(print, (messages,), {}, is_step=True)
        messages.append({"role": "assistant", "content": "on 2001-02-03"})
    assert searched == [70, 1, 1]


@pytest.mark.parametrize("packing", [Packing.WHOLE, Packing.CONTINUED], ids=lambda packing: packing.name)
@pytest.mark.parametrize("is_changed", [False, True])
def test_an_effect_with_a_long_list_is_replayed_or_stops_across_an_upgrade(monkeypatch, packing, is_changed):
    agent = new_agent("shop")
    messages = long_history()
    sent = []

    async def send(messages):
        sent.append(len(messages))

    @agent.task("mail")
    async def mail(ctx, _):
        await ctx.effect("send", send, messages)
        await ctx.wait_for("go")

    record_with(packing, monkeypatch)
    with Harness(agent) as bot:
        task = bot.submit("mail")
        monkeypatch.undo()
        if is_changed:
            messages[-1]["content"] += "!"
        bot.crash()
        if is_changed:
            with pytest.raises(TaskFailed, match="StepsChanged"):
                task.result()
        else:
            task.signal("go")
            task.result()
    assert sent == [70]

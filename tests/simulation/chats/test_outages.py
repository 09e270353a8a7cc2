"""What a chat shows while its turn waits an outage out, and what its user can do meanwhile."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User, read_events
from tests.simulation.chats.ui_pages import Page, screen
from tests.simulation.chats.watched_pages import WatchedPage

from actonce.server.http.chats.conversation import UNAVAILABLE
from actonce.server.http.chats.messages import ENDED_AFTER_ACTION


class Cafe:
    """Its model breaks off after `half` while it is down. A turn may first buy, or set a reminder."""

    def __init__(self, *, retry_for="2h", **options):
        self.is_down = True
        self.half = ""
        self.bought = 0
        self.counts = set()
        self.agent = new_agent("cafe", **options)
        self.agent.task("reply", retry_for=retry_for)(self.reply)
        self.agent.task("remind")(self.remind)
        self.agent.chat("reply", history="client", pass_turn_ids=True)

    async def open(self, names="a"):
        self.lab = Lab(self.agent, names, replace(SETTINGS, retry_wait_max_s=4), roster=tuple(names))
        await self.lab.form()
        return WatchedPage(User(self.lab))

    async def reply(self, ctx, message):
        text = message["text"]
        ctx.conversation.list("log").append(text)
        if "count" in text:
            self.counts.add(ctx.conversation.get("cups", 0))
        if "remind" in text:
            await ctx.schedule("tea", "remind", "Tea!", at=await ctx.now() + timedelta(seconds=20))
        if text == "buy":
            ctx.emit({"type": "tool_call", "id": "1", "name": "buy"})
            await ctx.effect("buy", self.buy)
            ctx.emit({"type": "tool_result", "id": "1", "result": "bought"})
        return await ctx.step("model", self.model, ctx, text)

    async def remind(self, ctx, text):
        ctx.conversation.list("log").append(text)
        ctx.conversation["cups"] = 1
        return f"{text} {len(ctx.conversation.list('log'))}"

    async def buy(self):
        self.bought += 1

    async def model(self, ctx, text):
        await asyncio.sleep(1)
        is_down = self.is_down
        ctx.emit(self.half if is_down else f"Answer to {text}")
        await asyncio.sleep(1)
        if is_down:
            raise ConnectionError("secret")
        return f"Answer to {text}"


def test_a_delayed_answer_is_shown_on_every_replica_and_after_a_failover():
    async def scenario():
        cafe = Cafe(guard="majority")
        page = await cafe.open("abc")
        await page.say("hi")
        await asyncio.sleep(3)
        for page.user.at in "abc":
            assert await WatchedPage(page.user).shown() == ["hi", " (delayed)"]
        cafe.lab.kill(page.user.avoid_owner((await page.user.turns())[0]["task"]))
        for _ in range(20):
            assert await page.shown() == ["hi", " (delayed)"]
            await asyncio.sleep(0.5)
        assert "secret" not in str(page.messages)
        cafe.is_down = False
        await asyncio.sleep(10)
        assert await page.shown() == ["hi", "Answer to hi"]

    run(scenario)


def test_a_purchase_and_half_an_answer_stay_as_they_are_until_an_attempt_gets_further():
    async def scenario():
        cafe = Cafe()
        cafe.half = "It co"
        page = await cafe.open()
        await page.say("buy")
        for _ in range(3):
            assert await page.shown() == ["buy", "output-available | It co (delayed)"]
            start, done = await page.next_attempt()
            assert (start["type"], done) == ("start", "[DONE]")
        cafe.is_down = False
        *chunks, _ = await page.next_attempt()
        assert [one["delta"] for one in chunks if "delta" in one] == ["Answer to buy"]
        assert [one["output"] for one in chunks if "output" in one] == ["bought"]
        assert "delayed" not in str(chunks)
        assert (await page.shown(), cafe.bought) == (["buy", "output-available | Answer to buy"], 1)

    run(scenario)


@pytest.mark.parametrize("query", ["", "?failover=true"])
def test_a_client_that_does_not_ask_for_delays_sees_a_slow_answer(query):
    async def scenario():
        cafe = Cafe()
        page = Page((await cafe.open()).user)
        body = {"id": "ada", "messages": [{"id": "1", "role": "user", "parts": [{"type": "text", "text": "hi"}]}]}
        reading = asyncio.create_task(read_events(await page.user.request(f"POST /ai-sdk/reply{query}", body)))
        await asyncio.sleep(5)
        assert (await page.load())["running"]
        assert (screen(page.messages), await page.user.turns("state")) == (["hi"], [("running",)])
        cafe.is_down = False
        *chunks, _ = await reading
        kinds = ["start", "start-step", "text-start", "text-delta", "text-end", "finish-step", "finish"]
        assert [one["type"] for one in chunks] == kinds
        assert "delayed" not in str(chunks)

    run(scenario)


def test_reminders_pass_a_delayed_turn_on_time_also_after_a_failover():
    async def scenario():
        cafe = Cafe(guard="majority")
        page = await cafe.open("abc")
        await page.say("remind")
        cafe.lab.kill(page.user.avoid_owner((await page.user.turns())[0]["task"]))
        await asyncio.sleep(21)
        assert await page.shown() == ["remind", " (delayed)", "Tea! 1"]
        cafe.is_down = False
        await asyncio.sleep(10)
        assert await page.shown() == ["remind", "Answer to remind", "Tea! 1"]

    run(scenario)


def test_a_reminder_does_not_replace_what_a_delayed_turn_has_read():
    async def scenario():
        cafe = Cafe()
        page = await cafe.open()
        await page.say("remind and count")
        await asyncio.sleep(25)
        cafe.is_down = False
        await asyncio.sleep(10)
        assert await page.shown() == ["remind and count", "Answer to remind and count", "Tea! 1"]
        assert cafe.counts == {0}

    run(scenario)


def test_stop_ends_the_wait_at_once_and_regenerate_and_edit_work_afterwards():
    async def scenario():
        cafe = Cafe()
        page = await cafe.open()
        await page.say("hi")
        for rewrite in (page.regenerate, lambda: page.edit(0, "ho")):
            await page.user.ask("POST /ai-sdk/reply/ada/stop", {})
            await asyncio.sleep(0.5)
            assert await page.shown() == ["hi", ""]
            assert page.messages[-1]["metadata"]["stopped"]
            await rewrite()
            assert (await page.shown())[1:] == [" (delayed)"]
        cafe.is_down = False
        await asyncio.sleep(10)
        assert await page.shown() == ["ho", "Answer to ho"]
        assert await page.user.turns("state") == [("stopped",), ("stopped",), ("done",)]

    run(scenario)


def test_a_message_behind_a_delayed_turn_is_delayed_too_and_answered_after_it():
    async def scenario():
        cafe = Cafe()
        page = await cafe.open()
        await page.say("one")
        await page.say("two")
        assert await page.shown() == ["one", " (delayed)", "two", " (delayed)"]
        cafe.is_down = False
        await asyncio.sleep(10)
        assert await page.shown() == ["one", "Answer to one", "two", "Answer to two"]

    run(scenario)


def test_the_user_is_told_when_the_time_is_over_and_that_the_turn_has_acted():
    async def scenario():
        cafe = Cafe(retry_for="10s")
        page = await cafe.open()
        await page.say("buy")
        await asyncio.sleep(20)
        assert await page.shown() == ["buy", f"output-available | {ENDED_AFTER_ACTION}"]
        assert (page.messages[-1]["metadata"]["error"], cafe.bought) == (UNAVAILABLE, 1)

    run(scenario)

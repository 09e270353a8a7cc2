"""What a chat's user and an operator see while an action is paused, and what they can do."""

import asyncio
from contextlib import aclosing

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User, person
from tests.simulation.chats.watched_pages import WatchedPage

from actonce import Effect, SinkRefused, idempotency_key


class Shop:
    """Takes an order and loses its answer, unless it is down."""

    def __init__(self):
        self.orders = []
        self.is_down = False

    async def open(self, names="a"):
        agent = new_agent("cafe", guard="majority")
        agent.task("reply", retry_for="2h")(self.reply)
        agent.chat("reply", history="client")
        self.lab = Lab(agent, names, SETTINGS, roster=tuple(names))
        await self.lab.form()
        self.operator = User(self.lab)
        return WatchedPage(await person(self.operator))

    async def reply(self, ctx, message):
        if message["text"] != "buy":
            return await ctx.step("model", self.model)
        ctx.emit("Ordering.")
        return f"Order {await ctx.effect(Effect('buy', short_key=True), self.buy, 'tea')}"

    async def model(self):
        if self.is_down:
            raise ConnectionRefusedError
        return "Hello"

    async def buy(self, item):
        if self.is_down:
            raise SinkRefused("closed")
        self.orders.append(idempotency_key())
        raise TimeoutError("secret")

    async def resolve(self, **body):
        (row,) = await self.operator.ask("GET /doubts")
        return await self.operator.request(f"POST /doubts/{row['effect']}", body)


async def cause(page):
    return (await page.read())["messages"][-1].get("metadata", {}).get("delayedBy")


def test_every_replica_tells_of_a_paused_order_until_an_operator_gives_its_result():
    async def scenario():
        shop = Shop()
        page = await shop.open("abc")
        await page.say("buy")
        await asyncio.sleep(3)
        for name in "abc":
            page.user.at = shop.operator.at = name
            assert (await page.shown(), await cause(page)) == (["buy", "Ordering. (delayed)"], "doubt")
            assert "secret" not in str(page.messages)
            (row,) = await shop.operator.ask("GET /doubts")
            assert (row["user"], row["body"]["args"], [row["short_key"]]) == ("ada", ["tea"], shop.orders)
            assert "secret" in row["error"]
        shop.lab.kill(page.user.avoid_owner(row["task"]))
        shop.operator.at = page.user.at
        for _ in range(40):
            assert await cause(page) == "doubt"
            await asyncio.sleep(0.5)
        changes = await page.user.request("GET /chat-reminders/reply/ada?changes=true")
        assert (await shop.resolve(answer="posted", result=7)).status == 200
        async with asyncio.timeout(100), aclosing(changes.stream) as parts:
            async for part in parts:
                if b"version" in part and await page.shown() == ["buy", "Order 7"]:
                    break
        assert (await cause(page), len(shop.orders)) == (None, 1)

    run(scenario)


def test_a_chat_goes_on_after_its_paused_turn_is_stopped():
    async def scenario():
        shop = Shop()
        page = await shop.open()
        await page.say("buy")
        await asyncio.sleep(30)
        await page.user.ask("POST /ai-sdk/reply/ada/stop", {})
        await page.say("hi")
        _, stopped, _, answer = await page.shown()
        assert "an action had already been started" in stopped
        assert (answer, len(shop.orders)) == ("Hello", 1)
        assert "secret" in (await shop.operator.ask("GET /doubts"))[0]["error"]

    run(scenario)


class SlowShop(Shop):
    """Takes an order and never answers, but can look it up."""

    async def reply(self, ctx, message):
        await ctx.effect(Effect("buy", lookup=self.find, timeout=10), self.buy, "tea")

    async def buy(self, item):
        self.orders.append(idempotency_key())
        await asyncio.Event().wait()

    async def find(self, key):
        return key in self.orders


def test_stop_during_an_order_that_can_be_looked_up_needs_no_operator():
    async def scenario():
        shop = SlowShop()
        page = await shop.open()
        await page.user.send("buy")
        await asyncio.sleep(2)
        await page.user.ask("POST /ai-sdk/reply/ada/stop", {})
        await asyncio.sleep(60)
        assert [row["state"] for row in await shop.operator.ask("GET /posts")] == ["posted"]
        assert (await shop.operator.ask("GET /doubts"), len(shop.orders)) == ([], 1)

    run(scenario)


@pytest.mark.parametrize(("text", "culprit"), [("buy", "action"), ("hi", "step")])
def test_an_outage_names_its_culprit(text, culprit):
    async def scenario():
        shop = Shop()
        shop.is_down = True
        page = await shop.open()
        await page.say(text)
        assert await cause(page) == culprit

    run(scenario)


@pytest.mark.parametrize(
    ("answer", "result", "status"), [("skip", 0, 400), ("resend", {}, 400), ("posted", [0] * 20_000, 413)]
)
def test_a_result_that_cannot_count_is_refused_and_the_order_stays_paused(answer, result, status):
    async def scenario():
        shop = Shop()
        page = await shop.open()
        await page.say("buy")
        response = await shop.resolve(answer=answer, result=result)
        assert (response.status, b"result" in response.body, await cause(page)) == (status, True, "doubt")

    run(scenario)

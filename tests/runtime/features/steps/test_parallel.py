"""Parallel steps of one name: each call gets its own result, in whatever order a replay makes them."""

import asyncio
import dataclasses
from functools import partial
from itertools import product

import pytest
from tests.runtime.features.steps.scripted import Script

from actonce import Step


@dataclasses.dataclass
class ToolCall:
    city: str


class Opaque:
    def __init__(self, city):
        self.city = city


class Weather(Script):
    async def tool(self, city):
        city = city["city"] if isinstance(city, dict) else getattr(city, "city", city)
        self.count(city)
        await self.lab.lapse(0.1)
        return city.upper()

    def step(self, ctx, style, city):
        match style:
            case "text":
                return ctx.step("tool", self.tool, city)
            case "dict":
                return ctx.step("tool", self.tool, city={"city": city})
            case "model":
                return ctx.step("tool", partial(self.tool, ToolCall(city)))
            case "closure":
                return ctx.step("tool", lambda: self.tool(city))
            case "key":
                return ctx.step(Step("tool", key=city), self.tool, Opaque(city))
            case "opaque":
                return ctx.step("tool", self.tool, Opaque(city))


@pytest.mark.parametrize("style", ["text", "dict", "model", "closure", "key"])
@pytest.mark.parametrize(
    ("way", "first"),
    [("gather", "abc"), ("gather", "ab"), ("group", "abc"), *product(["staggered", "eager"], ["abc", "a"])],
)
def test_a_replay_in_another_order(style, way, first):
    """The first run gets through `first`, and the replay goes backwards."""
    script = Weather()

    @script.task()
    async def job(ctx, payload):
        cities = "cba" if script.crashes else first

        async def branch(city):
            if way in ("staggered", "eager"):
                await script.lab.lapse(cities.index(city))
            return await script.step(ctx, style, city)

        if way == "gather":
            found = await asyncio.gather(*(script.step(ctx, style, city) for city in cities))
        else:
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(branch(city), eager_start=way == "eager") for city in cities]
            found = [task.result() for task in tasks]
        await script.crash()
        return found

    assert script.run() == (True, ["C", "B", "A"])
    assert script.calls == {"a": 1, "b": 1, "c": 1}


def test_calls_that_the_handler_lists_keep_their_position_whichever_starts_first():
    script = Weather()

    @script.task()
    async def job(ctx, payload):
        steps = [script.step(ctx, "opaque", city) for city in "abc"]
        order = [2, 1, 0] if script.crashes else [0, 1, 2]
        found = dict(zip(order, await asyncio.gather(*(steps[index] for index in order)), strict=True))
        await script.crash()
        return [found[index] for index in range(3)]

    assert script.run() == (True, ["A", "B", "C"])
    assert script.calls == {"a": 1, "b": 1, "c": 1}


def test_calls_that_nothing_tells_apart_need_a_key():
    script = Weather()

    @script.task(retries=0)
    async def job(ctx, payload):
        async def branch(call):
            return await ctx.step("tool", script.tool, call)

        return await asyncio.gather(*(branch(Opaque(city)) for city in "ab"))

    ok, error = script.run()
    assert not ok
    assert "give each a key" in error


def test_a_branch_with_a_name_of_its_own_may_change_its_arguments():
    script = Weather()

    @script.task()
    async def job(ctx, payload):
        async def branch(city):
            with ctx.may_differ():
                return await ctx.step(f"read {city}", script.tool, f"{city} {script.crashes}")

        found = await asyncio.gather(*map(branch, "ab"))
        await script.crash()
        return found

    assert script.run() == (True, ["A 0", "B 0"])


def test_the_main_flow_and_a_branch_share_a_name():
    script = Weather()

    @script.task()
    async def job(ctx, payload):
        async def branch():
            return await script.step(ctx, "text", "b")

        early = asyncio.create_task(branch()) if script.crashes else None
        await asyncio.sleep(0)
        found = await script.step(ctx, "text", "a")
        await script.crash()
        return [found, await early]

    assert script.run() == (True, ["A", "B"])


def test_posts_of_unfinished_steps_stay_with_their_call():
    script = Script()

    @script.task()
    async def job(ctx, payload):
        async def say(text):
            receipt = await ctx.post("room", text)
            await script.lab.lapse(1)
            if text == "b":
                await script.crash()
            elif not script.crashes:
                await asyncio.Event().wait()
            return receipt

        async def branch(text):
            return await ctx.step("say", say, text)

        await asyncio.gather(*map(branch, "cba" if script.crashes else "ab"))

    assert script.run() == (True, None)
    assert sorted(post.body for post in script.lab.feed.posts) == ["a", "b", "c"]

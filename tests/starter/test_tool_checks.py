"""What the loop checks around a tool: its schema, its arguments, and its changes to the handler's variables."""

import json
from enum import Enum
from typing import Literal

import pytest
from pydantic import BaseModel, Field
from tests.marks import require
from tests.starter.tool_turns import agent_of, turn_of

from actonce import Context
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def calling(tool, *arguments):
    async def reply(ctx, _):
        return json.loads(await turn_of(ctx, [tool], *((tool.__name__, one) for one in arguments)))

    return agent_of(reply)


async def refund(ctx, cents: int | None = None, keys: str = ""):
    await ctx.post("out", cents or "all")
    return await ctx.wait_for("booked", timeout="1h")


def test_an_unknown_argument_goes_back_to_the_model():
    with Harness(calling(refund, {"amount": 5}, {"cents": 5}), strict=True) as bot:
        turn = bot.submit("reply")
        turn.signal("booked", "Booked.")
        assert turn.result() == ["The arguments are wrong: the tool has no argument 'amount'", "Booked."]
        assert bot.posts() == [5]


def test_a_call_that_an_earlier_release_has_begun_is_not_refused(monkeypatch):
    with Harness(calling(refund, {"cents": 5, "note": "Sorry"}), strict=True) as bot:
        with monkeypatch.context() as earlier:
            earlier.setattr(Context, "patched", lambda *_: False)
            turn = bot.submit("reply")
        turn.signal("booked", "Booked.")
        assert (turn.result(), bot.posts()) == (["Booked."], [5])


def test_the_model_learns_that_a_question_got_no_answer():
    with Harness(calling(refund, {})) as bot:
        turn = bot.submit("reply")
        bot.skip("2h")
        assert "none came in time" in turn.result()[0]


class Size(Enum):
    SMALL = "small"


class Tea(BaseModel):
    kind: Literal["tea"]
    size: Size = Field(description="Of the cup.")


class Cake(BaseModel):
    kind: Literal["cake"]


class Line(BaseModel):
    item: Tea | Cake = Field(discriminator="kind")


class Box(BaseModel):
    size: Size
    boxes: list["Box"] = []


@pytest.mark.parametrize(
    ("model", "value", "is_recursive"),
    [
        (Line, '{"item": {"kind": "tea", "size": "%s"}}', False),
        (Box, '{"size": "small", "boxes": [{"size": "%s"}]}', True),
    ],
)
def test_a_schema_has_its_definitions_inline_and_means_the_same(model, value, is_recursive):
    async def order(ctx, what: model): ...

    require("openai")
    schema = require("actonce.loop.tools").describe_all([order])[0]["function"]["parameters"]
    assert schema.keys() - {"$defs"} == {"properties", "required", "title", "type"}
    assert ("small" in str(schema["properties"]), "$defs" in str(schema)) == (True, is_recursive)
    validator = require("jsonschema").Draft202012Validator(schema)
    assert [validator.is_valid({"what": json.loads(value % size)}) for size in ("small", "huge")] == [True, False]


class Basket:
    def __init__(self):
        self.items = []

    async def method(self, ctx):
        self.items.append("tea")


def shop_with(name, *, acts=True):
    """Call the named tool, wait, and return the posts that follow."""
    seen_by_test = []

    async def fill(items):
        items.append("tea")

    async def reply(ctx, _):
        cart = []
        total = 0
        basket = Basket()
        stored = ctx.conversation.list("cart")
        notes = ctx.memory.text("notes")

        async def append(ctx):
            cart.append("tea")

        async def assign(ctx):
            nonlocal total
            total += 1

        async def in_step(ctx):
            await ctx.step("fill", fill, cart)

        async def remember(_):
            stored.append("tea")
            notes.append("tea")
            ctx.conversation["total"] = total

        async def own_variable(ctx):
            await ctx.step("fill", fill, list(cart))

        async def shared(ctx):
            seen_by_test.append("tea")

        await turn_of(ctx, [append, assign, in_step, basket.method, remember, own_variable, shared], (name, {}))
        await ctx.sleep(60)
        if acts:
            await ctx.post("out", list(stored))

    with Harness(agent_of(reply), strict=True) as bot:
        bot.submit("reply").result(within="5m")
        return bot.posts()


@pytest.mark.parametrize(
    ("tool", "variable"), [("append", "cart"), ("assign", "total"), ("in_step", "cart"), ("method", "basket")]
)
def test_a_strict_test_fails_where_an_action_follows_a_lost_change(tool, variable):
    with pytest.raises(AssertionError, match=f"tool '{tool}' changes `{variable}`"):
        shop_with(tool)


@pytest.mark.parametrize(("tool", "cart"), [("remember", ["tea"]), ("own_variable", []), ("shared", [])])
def test_a_change_that_is_not_lost_passes(tool, cart):
    assert shop_with(tool) == [cart]


def test_a_lost_change_passes_without_an_action():
    assert shop_with("append", acts=False) == []

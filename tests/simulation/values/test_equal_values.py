"""A value comes back equal on every path, or is refused with its cure."""

import enum
from collections import Counter
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, Json, PayloadInvalid, Step, TaskFailed
from actonce.core.values import payloads
from actonce.core.values.exact.notes import without_hidden
from actonce.core.values.payloads import as_in_release_0_9, pack_payload, pack_result
from actonce.core.values.typed import restore, unpack_typed
from actonce.engine.handler import adapter_api
from actonce.tasks.intake.inbox import Inbox
from actonce.testing import Harness
from actonce_crdt import pack_value, type_notes_of, unpack_value

PRICE = Decimal("12.50")
ID = UUID(int=7)
DAY = date(2030, 1, 2)
ROW = {
    "price": PRICE,
    "id": ID,
    "at": datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    "others": [DAY, time(9, 30), timedelta(days=2), b"\xff", "12.50", None],
    "by_key": {DAY: 1, ID: 2, Decimal(3): 3, 4: 4},
}


class Status(enum.Enum):
    PAID = "paid"


class Color(enum.StrEnum):
    RED = "red"


class Point(NamedTuple):
    x: int
    on: date


@dataclass
class Quote:
    price: Decimal
    tags: set[UUID] = field(default_factory=set)
    file: Path = Path("a")
    extra: Any = None


@dataclass
class Offer(Quote):
    until: date = DAY


class Charge(pydantic.BaseModel):
    price: Decimal = pydantic.Field(alias="Price")
    rounded: Decimal = Decimal(1)
    key: str = pydantic.Field("hunter2", exclude=True)

    @pydantic.field_serializer("rounded")
    def as_number(self, value):
        return int(value)


class Tagged(msgspec.Struct, array_like=True, tag=True):
    price: Decimal


class Line(TypedDict):
    status: Status
    quote: Quote


def seen_on_every_path(value):
    """What a program without any annotation gets back, in its first run and in a replay."""
    agent = new_agent("shop")
    bank = CallableSink(lambda body, key: value)
    agent.sink("bank", bank)
    seen = []

    @agent.task("child")
    async def child(ctx, payload):
        ctx.memory["value"] = payload
        ctx.memory.list("values").append(payload)
        return payload

    @agent.task("parent", retries=1)
    async def parent(ctx, payload):
        found = [payload, await ctx.step("step", lambda: value), await ctx.effect("effect", lambda: value)]
        found += [await ctx.post("bank", "hello"), *await ctx.gather(await ctx.spawn("child", value))]
        found += [ctx.memory["value"], ctx.memory.list("values")[0], await ctx.wait_for("go")]
        call = await ctx.next_call("ask")
        await call.answer(value)
        seen.extend([*found, call.value])
        if ctx.attempt == 1:
            raise ValueError("once more")
        return value

    with Harness(agent, sinks={"bank": bank}) as bot:
        task = bot.submit("parent", value)
        task.signal("go", value)
        return [task.call("ask", value), task.result(within="1h"), *seen]


def check_every_path(value):
    seen = seen_on_every_path(value)
    assert [repr(one) for one in seen] == [repr(value)] * 20


@pytest.mark.parametrize("value", [PRICE, ROW])
def test_a_value_without_an_annotation_comes_back_equal_on_every_path(value):
    check_every_path(value)


def test_the_check_notices_values_without_leaves(bug_patch):
    bug_patch.setattr(payloads, "find_leaves", lambda value, plain: None)
    with pytest.raises(AssertionError):
        check_every_path(PRICE)


def test_a_task_that_began_before_the_upgrade_reads_plain_data_on_every_path(monkeypatch):
    monkeypatch.setattr(Inbox, "_version_of_new_task", lambda self, parent: 0)
    _answer, _result, *in_handler = seen_on_every_path(PRICE)
    from_memory = (5, 6, 14, 15)
    assert [one for at, one in enumerate(in_handler) if at not in from_memory] == ["12.50"] * 14


def test_a_cursor_an_item_a_scheduled_payload_and_a_past_effect_come_back_equal():
    agent = new_agent("shop")
    seen = {}

    @agent.task("note")
    async def note(ctx, payload):
        seen[payload[0]] = payload[1]

    @agent.poll("1s", kind="note", name="rows")
    async def rows(ctx, cursor):
        seen["cursor"] = cursor
        return [("k", ["item", PRICE])], PRICE

    @agent.task("plan", retries=0)
    async def plan(ctx, payload):
        await ctx.schedule("daily", "note", ["schedule", PRICE], every="1h")
        await ctx.effect("pay", lambda: PRICE)
        raise ValueError("no hotel")

    @agent.on_failure("plan")
    async def undo(ctx, failure):
        seen.update(payload=failure.payload, effect=failure.effects[0].result)

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.sure(lambda: seen.get("cursor") is not None and "item" in seen)

    run(scenario)
    with Harness(agent) as bot:
        bot.submit("plan", PRICE)
        bot.skip("61m")
    assert seen == dict.fromkeys(["cursor", "item", "schedule", "payload", "effect"], PRICE)


def back(value, annotation=None):
    return unpack_typed(pack_result("the result", value, annotation), annotation, what="the result")


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        ((1, "a"), tuple[int, str]),
        (Point(1, DAY), Point),
        (Counter("aab"), Counter[str]),
        ({"status": Status.PAID, "quote": Quote(PRICE)}, Line),
        ({Status.PAID: PRICE}, dict[Status, Any]),
        (Status.PAID, Literal[Status.PAID]),
        ([Status.PAID, "paid", PRICE, "1"], list[Status | Decimal | str]),
        ((Quote(PRICE), ROW), tuple[Quote, dict]),
        (Offer(PRICE, until=date(2031, 1, 1)), Quote),
        (ROW["at"], datetime),
        # Python ignores annotations, so these wrong ones have worked.
        (PRICE, float),
        (3, float),
        ("text", None | int),
        ([1, 2, 3], tuple[int, int]),
    ],
)
def test_an_annotated_result_comes_back_equal(value, annotation):
    assert repr(back(value, annotation)) == repr(value)


@pytest.mark.parametrize(
    ("value", "annotation", "expected"),
    [
        (Quote(PRICE, {ID}), None, {"price": PRICE, "tags": {ID}, "file": Path("a"), "extra": None}),
        (Charge(Price=PRICE), None, {"Price": PRICE, "rounded": 1}),
        (Tagged(PRICE), None, ["Tagged", PRICE]),
        (pydantic.RootModel[dict[float, Decimal]]({1.5: PRICE}), None, {1.5: PRICE}),
        (Quote(PRICE, extra=Tagged(PRICE)), Quote, Quote(PRICE, extra=["Tagged", PRICE])),
        ((PRICE, Color.RED), None, [PRICE, "red"]),
        ({"id": ID, "status": Status.PAID}, dict[str, str], {"id": str(ID), "status": "paid"}),
        ({"price": PRICE, "status": Status.PAID}, Json, {"price": "12.50", "status": "paid"}),
    ],
)
def test_only_the_outer_class_changes_or_what_the_annotation_asks_for(value, annotation, expected):
    assert repr(back(value, annotation)) == repr(expected)


def test_a_result_without_a_model_in_its_annotation_stores_no_excluded_field():
    assert b"hunter2" not in pack_result("the result", Charge(Price=PRICE), None)


def test_a_caller_without_all_rights_gets_the_leaves():
    packed = pack_payload("the result", Charge(Price=PRICE), with_type_notes=True)
    found = restore(unpack_value(packed), None, what="the result", notes=without_hidden(type_notes_of(packed)))
    assert found["Price"] == PRICE


@pytest.mark.parametrize(
    ("value", "annotation", "message"),
    [
        ({"status": Status.PAID}, dict, r"needs a type: result\.status: .* enum Status .* returns="),
        ({Status.PAID: 1}, None, "needs a type"),
        (Quote(PRICE, extra=Status.PAID), Quote, r"needs a type: result\.extra"),
        ({1, 2}, set[int], "set is not JSON-like. Convert it to a list"),
        ([Path("a")], None, "is not JSON-like. Convert it"),
    ],
)
def test_what_cannot_come_back_equal_is_refused_with_its_cure(value, annotation, message):
    with pytest.raises(PayloadInvalid, match=message):
        back(value, annotation)


def paying_agent(paid, *, is_annotated):
    agent = new_agent("shop")

    def pay():
        paid.append(1)
        return Status.PAID

    if is_annotated:
        pay.__annotations__ = {"return": Status}

    @agent.task("pay")
    async def handler(ctx, uses_result):
        status = await ctx.effect("pay", pay)
        return status == Status.PAID if uses_result else adapter_api.told_to_model(status, "nothing")

    return agent


def test_an_effect_whose_result_is_refused_is_not_repeated_and_the_cure_gives_its_result():
    paid = []
    with Harness(paying_agent(paid, is_annotated=False)) as bot:
        task = bot.submit("pay", True)
        with pytest.raises(TaskFailed, match=r"the side effect has happened, but .* needs a type"):
            task.result()
        task.retry()
        assert task.state == "failed"
        bot.deploy(paying_agent(paid, is_annotated=True))
        task.retry()
        assert task.result() is True
    assert paid == [1]


def test_a_handler_that_only_shows_such_a_result_to_a_model_goes_on():
    with Harness(paying_agent([], is_annotated=False)) as bot:
        assert bot.submit("pay", False).result() == "paid"


def test_an_enum_is_refused_in_a_step_and_for_the_sender_of_a_payload_or_a_call():
    agent = new_agent("shop")

    @agent.task("check")
    async def check(ctx, payload):
        assert await ctx.step(Step("typed", returns=Status), lambda: Status.PAID) is Status.PAID
        await ctx.next_call("go")
        await ctx.step("untyped", lambda: Status.PAID)

    with Harness(agent) as bot:
        with pytest.raises(PayloadInvalid, match="the payload needs a type"):
            bot.submit("check", Status.PAID)
        task = bot.submit("check")
        with pytest.raises(PayloadInvalid, match="the value needs a type"):
            task.call("go", Status.PAID)
        with pytest.raises(Exception, match="ended"):
            task.call("go")
        with pytest.raises(TaskFailed, match="step 'untyped' needs a type"):
            task.result()


def test_the_result_of_a_services_client_keeps_its_decimals():
    class Payment:
        def to_dict(self):
            return {"euros": PRICE}

    agent = new_agent("shop")

    @agent.task("pay")
    async def pay(ctx, payload):
        return (await ctx.effect("pay", Payment)).euros * 2

    with Harness(agent) as bot:
        assert bot.submit("pay").result() == 25


def test_what_an_earlier_release_has_stored_reads_the_same():
    assert as_in_release_0_9(pack_payload("the value", PRICE, with_type_notes=True)) == pack_value("12.50")
    stored = as_in_release_0_9(pack_payload("the value", Offer(PRICE, extra=Status.PAID), with_type_notes=True))
    assert unpack_typed(stored, None, what="the value") == unpack_value(stored)
    assert unpack_typed(stored, Quote, what="the value") == Quote(PRICE, extra="paid")
    assert unpack_typed(pack_value([1, 2]), tuple[int, int], what="the value", is_legacy=True) == [1, 2]


def test_a_merge_function_gets_and_returns_equal_values():
    agent = new_agent("pond", guard="available")

    @agent.task("write")
    async def write(ctx, price):
        ctx.memory["price"] = Decimal(price)

    @agent.task("read")
    async def read(ctx, _):
        return repr(ctx.memory["price"])

    @agent.merge("price")
    async def dearest(ctx, conflict):
        return max(one.value for one in conflict.values)  # as text, 9 would be the greater

    async def scenario():
        lab = Lab(agent, "ab")
        await lab.form()
        lab.network.cut({"a"}, {"b"})
        await lab.lapse(10)
        for name, price in (("a", "12.50"), ("b", "9")):
            await lab.outcome("write", price, key=name, name=name)
        lab.network.heal()
        await lab.lapse(15)
        assert await lab.outcome("read") == (True, repr(PRICE))

    run(scenario)

"""Annotations may name what only type checkers import: as text, or without quotes."""

import sys
from datetime import date
from importlib import import_module

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, PayloadInvalid, Replica
from actonce.core.values.typed import payload_type, restore, return_type
from actonce.sim.examples import make_example
from actonce.testing import Harness

SOURCE = """
import functools
import os
from dataclasses import dataclass
from datetime import date
from typing import TYPE_CHECKING, NamedTuple, TypedDict

import actonce
from actonce.integrations.effects import effect

if TYPE_CHECKING:
    from collections.abc import Sequence
    from actonce import Context

class Stop(NamedTuple):
    day: date
    notes: Sequence[str]

class Label(TypedDict):
    day: date
    notes: Sequence[str]

@dataclass
class Base:
    day: date
    notes: Sequence[str] = ()

@dataclass
class Order(Base):
    stop: Stop | None = None
    label: Label | None = None

def load(ctx: Context, order: Order) -> Order:
    return order

@effect
def marked(ctx: Context, order: Order) -> Order:
    return order

async def handle(ctx: Context, order: Order) -> list[Order]:
    found = [order, await ctx.step("load", load, None, order), await ctx.effect("send", load, None, order)]
    found.append(await ctx.wait_for("order", returns=Order))
    found += await ctx.gather(await ctx.spawn("load", order))
    assert all(type(one) is Order for one in found), found
    return found

def before_its_class(ctx: Context, order: Later) -> Later: ...

def missing_attribute(ctx: os.Missing, order: Order) -> Order: ...

def unresolved(ctx, orders: Sequence[Order]) -> Sequence[Order]: ...

def one_argument(ctx: Context): ...

def make_local():
    @dataclass
    class Local:
        day: date
        notes: Sequence[str] = ()

    def handler(ctx: Context, local: Local) -> Local: ...

    agent = actonce.Agent("local")
    agent.task("local")(handler)
    return agent, Local

class Desk:
    def __call__(self, ctx: Context, order: Order) -> Order: ...
    def method(self, ctx: Context, order: Order) -> Order: ...

@functools.wraps(load)
def wrapped(*args):
    return load(*args)

CALLABLES = [load, marked, wrapped, missing_attribute, functools.partial(load), Desk(), Desk().method]

agent = actonce.Agent("shop")
agent.task("load")(load)
agent.task("later")(before_its_class)
agent.task("handle", retries=0)(handle)
agent.task("isolated", retries=0, executor="process")(handle)

@dataclass
class Later:
    day: date
"""
DAY = date(2030, 1, 7)
PLAIN = {"day": "2030-01-07", "notes": ["ring"]}
WAIT_S = 90


@pytest.fixture(params=["text", "lazy"])
def shop(request, tmp_path, monkeypatch):
    name = f"shop_with_{request.param}_annotations"
    first_line = "from __future__ import annotations" if request.param == "text" else ""
    (tmp_path / f"{name}.py").write_text(first_line + SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    yield import_module(name)
    del sys.modules[name]


def test_the_other_annotations_of_a_function_hold(shop):
    for function in shop.CALLABLES:
        assert (payload_type(function), return_type(function)) == (shop.Order, shop.Order), function


def test_a_class_may_follow_its_handler_or_be_local(shop):
    assert shop.agent.payload_type("later") is shop.Later
    agent, local = shop.make_local()
    assert restore(PLAIN, agent.payload_type("local"), what="the payload") == local(DAY, ["ring"])


def test_the_other_fields_of_a_class_are_converted_and_checked(shop):
    order = restore({**PLAIN, "stop": ["2030-01-07", []], "label": PLAIN}, shop.Order, what="the payload")
    assert order == shop.Order(DAY, ["ring"], shop.Stop(DAY, []), {"day": DAY, "notes": ["ring"]})
    with pytest.raises(PayloadInvalid, match=r"payload\.day"):
        restore({"day": "soon"}, shop.Order, what="the payload")


def test_a_payload_whose_own_type_is_undefined_is_plain_with_a_warning(shop, caplog):
    assert (payload_type(shop.unresolved), return_type(shop.unresolved)) == (None, None)
    assert "unresolved gets its payload as plain data" in caplog.text
    assert "'Sequence' is not defined" in caplog.text


def test_a_function_with_the_wrong_parameters_is_refused(shop):
    with pytest.raises(ConfigError, match="called with ctx and payload"):
        new_agent("bot").task("reply")(shop.one_argument)
    with pytest.raises(ConfigError, match="conversation="):
        new_agent("bot").task("reply", conversation=shop.load)(shop.load)
    with pytest.raises(ConfigError, match="cannot be a sink's"):
        CallableSink(shop.one_argument)


def test_the_simulator_makes_up_a_payload(shop):
    assert make_example(shop.agent.payload_type("handle")) == {"day": "2026-01-01"}


def test_steps_effects_signals_and_results_are_typed_in_the_harness(shop):
    with Harness(shop.agent) as harness:
        task = harness.submit("handle", PLAIN)
        task.signal("order", PLAIN)
        assert task.result() == [shop.Order(DAY, ["ring"])] * 5


@pytest.mark.slow
@pytest.mark.anyio
async def test_they_are_typed_in_a_worker_process(shop, tmp_path):
    async with Replica(shop.agent, name="a", data=tmp_path / "data", listen="127.0.0.1:0", new=True) as replica:
        handle = await replica.submit("isolated", PLAIN)
        await handle.signal("order", PLAIN)
        assert await handle.result(WAIT_S) == [shop.Order(DAY, ["ring"])] * 5

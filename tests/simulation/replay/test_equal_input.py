"""A saved result goes only to a call with equal input: the programs that stop, and correct ones that must go on."""

import asyncio
import itertools
import re
import sqlite3
import sys
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone
from email.message import EmailMessage
from fractions import Fraction
from functools import cache
from ipaddress import IPv4Address
from types import MappingProxyType, ModuleType, SimpleNamespace

import httpx
import pytest
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World

from actonce import Step, TaskFailed
from actonce.features.replay.clock_readings import Readings
from actonce.features.replay.matching import Matcher
from actonce.features.replay.records import Record
from actonce.features.steps import identities
from actonce.features.steps.app_objects import HOLDERS_MAX
from actonce.features.steps.fields import Fields
from actonce.testing import Harness

STOPS = "stops"
MONDAY_S = datetime(2030, 1, 7, 9, tzinfo=UTC).timestamp()


@pytest.fixture
def world(monkeypatch):
    """Its `now` is the clock that the program reads, which `twice` moves by more than a day."""
    world = World(monkeypatch)
    world.time_s = MONDAY_S + 0.25
    world.now = lambda: datetime.fromtimestamp(world.time_s, UTC)
    monkeypatch.setattr(identities, "host_time_s", lambda: world.time_s)
    return world


def twice(world, work, meanwhile=lambda bot: None):
    """Run some work, and replay it after a sleep. Return its result, or `STOPS`."""

    async def job(ctx, payload):
        result = await work(ctx, world)
        await ctx.sleep("1h")
        return result

    with Harness(release(job)) as bot:
        task = bot.submit("job", [7, 8])
        world.time_s += 100_000.125
        meanwhile(bot)
        try:
            return task.result(within="2h")
        except TaskFailed as failure:
            world.error = str(failure)
            assert "StepsChanged" in world.error
            return STOPS


async def accept(*_, **__):
    return "done"


# Input that differs


class Voucher:
    def __init__(self, code):
        self.code = code


class Slotted:
    __slots__ = ("_token",)

    def __init__(self, token):
        self._token = token


class Order:
    def __init__(self, code):
        self.code = code
        self.lock = threading.Lock()

    async def ship(self):
        return "done"


def nested(code):
    for _ in range(20):
        code = [code]
    return code


def mail(code):
    message = EmailMessage()
    message.set_content(code)
    return message


def captured(code):
    voucher = {"code": code}
    return (lambda: accept(voucher["code"]),)


CARRIERS = {
    "text": lambda code: (accept, code),
    "small number": lambda code: (accept, int(code[-1])),
    "frozendict": lambda code: (accept, frozendict(code=code)),
    "frozendict in an object": lambda code: (accept, Voucher(frozendict(code=code))),
    "read-only view": lambda code: (accept, MappingProxyType({"code": code})),
    "template string": lambda code: (accept, t"Redeem {code}"),
    "range": lambda code: (accept, range(int(code[-1]))),
    "slice": lambda code: (accept, slice(int(code[-1]))),
    "complex number": lambda code: (accept, complex(0, int(code[-1]))),
    "fraction": lambda code: (accept, Fraction(int(code[-1]), 7)),
    "values of a dict": lambda code: (accept, {"code": code}.values()),
    "IP address": lambda code: (accept, IPv4Address(int(code[-1]))),
    "pattern": lambda code: (accept, re.compile(code)),
    "sentinel": lambda code: (accept, sentinel(code)),
    "long text": lambda code: (accept, "x" * 5000 + code),
    "object": lambda code: (accept, Voucher(code)),
    "slots": lambda code: (accept, Slotted(code)),
    "namespace": lambda code: (accept, SimpleNamespace(inner=Voucher(code))),
    "many objects": lambda code: (accept, [*map(Voucher, range(20)), Voucher(code)]),
    "method": lambda code: (Order(code).ship,),
    "mail": lambda code: (accept, mail(code)),
    "deep data": lambda code: (accept, nested(code)),
    "closure": captured,
}


@pytest.mark.parametrize("call", ["step", "effect"])
@pytest.mark.parametrize("carrier", CARRIERS)
def test_other_input_stops_the_task_and_equal_input_does_not(world, carrier, call):
    def giving(code):
        return lambda ctx, world: getattr(ctx, call)("send", *CARRIERS[carrier](code()))

    assert twice(world, giving(lambda: "code-1")) == "done"
    assert twice(world, giving(world.fresh)) == STOPS
    assert "with ctx.may_differ():" in world.error


async def bills_the_first_customer(ctx, world):
    users = [*world["users"]]
    while users:
        user = users.pop()
        amount = await ctx.step("amount", world.amount_of, user)
    return [user, amount]


def billed(world, meanwhile=lambda bot: None):
    world.settings["users"] = ["ann"]
    world.amount_of = lambda user: world.done.append(user) or {"ann": 900, "bob": 20}[user]
    return twice(world, bills_the_first_customer, lambda bot: (world.settings.update(users=["bob"]), meanwhile(bot)))


def test_bob_does_not_get_the_result_of_anns_step_and_the_step_does_not_run_again(world):
    assert billed(world) == STOPS
    assert world.done == ["ann"]
    assert "`actonce dead retry --from amount` runs it again" in world.error


@pytest.mark.parametrize(("later_user", "end"), [("ann", 1), ("bob", STOPS)])
def test_a_variable_that_a_step_assigns_is_no_input_but_its_arguments_are(world, later_user, end):
    calls = 0
    users = iter(["ann", later_user])

    async def count(user):
        nonlocal calls
        calls += 1
        return calls

    assert twice(world, lambda ctx, _: ctx.step("count", count, next(users))) == end


def test_a_step_whose_input_is_not_compared_is_caught(world, bug_patch):
    bug_patch.setattr(Matcher, "needs_equal_input", lambda *_: False)
    assert billed(world) == ["bob", 900]


def test_an_object_whose_fields_are_not_compared_is_caught(world, bug_patch):
    bug_patch.setattr(Fields, "text_of", lambda *_: b"")
    assert twice(world, lambda ctx, world: ctx.effect("send", accept, Voucher(world.fresh()))) == "done"


def test_an_item_of_a_global_list_is_compared(world):
    unpaid = [Voucher("ann"), Voucher("bob")]
    assert twice(world, lambda ctx, _: ctx.step("amount", accept, unpaid[0]), lambda bot: unpaid.pop(0)) == STOPS


def test_an_object_of_a_global_dict_is_compared_by_its_key(world):
    unpaid = {"ann": Voucher(1), "bob": Voucher(1)}

    def work(ctx, world):
        return ctx.step("amount", accept, unpaid[min(unpaid)])

    assert twice(world, work, lambda bot: setattr(unpaid["ann"], "code", 2)) == "done"
    assert twice(world, work, lambda bot: unpaid.pop("ann")) == STOPS


def test_a_service_of_the_handler_is_found_however_large_the_app_is(world, monkeypatch):
    models = ModuleType("models")
    vars(models).update({f"table_{number}": {} for number in range(2 * HOLDERS_MAX)})
    monkeypatch.setitem(sys.modules, "models", models)
    till = Voucher(1)
    assert twice(world, lambda ctx, _: ctx.step("amount", accept, till), lambda _: setattr(till, "code", 2)) == "done"


def test_the_task_of_an_earlier_release_goes_on_and_is_reported(world, monkeypatch, caplog):
    pack = Record.pack
    monkeypatch.setattr(Record, "pack", lambda record: pack(replace(record, fields=None)))
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, f"It is {world.now()}")) == "done"
    assert twice(world, lambda ctx, world: ctx.effect("send", accept, Voucher(world.fresh()))) == "done"
    assert "other input" not in caplog.text
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, world.fresh())) == "done"
    assert "step 'ask' had finished with other input, which would stop a newer task" in caplog.text


# The clock

TOKYO = timezone(timedelta(hours=9))
READINGS = {
    "datetime": lambda now: now,
    "date": lambda now: now.date(),
    "prompt": lambda now: f"Today is {now:%Y-%m-%d}, and it is {now:%H:%M}.",
    "zone": lambda now: now.astimezone(TOKYO).isoformat(timespec="seconds"),
    "float": lambda now: now.timestamp(),
    "seconds": lambda now: int(now.timestamp()),
    "milliseconds": lambda now: f"t={int(now.timestamp() * 1000)}",
    "long text": lambda now: f"{'x' * 5000} {now}",
    "long history": lambda now: [*"abcdefghij", {"at": now}, *"abcdefghij"],
    "object": Voucher,
    "beside the first day": lambda now: f"Ordered on 2030-01-07, due on 2030-01-08. Today is {now.date()}.",
}


@pytest.mark.parametrize("reading", READINGS)
def test_a_step_may_be_given_the_current_time_but_no_other(world, reading):
    show = READINGS[reading]
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, show(world.now()))) == "done"
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, show(world.now()), world.fresh())) == STOPS
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, show(world.now() - timedelta(3)))) == STOPS
    assert twice(world, lambda ctx, world: ctx.effect("send", accept, show(world.now()))) == STOPS


def test_a_clock_that_excuses_any_date_is_caught(world, bug_patch):
    bug_patch.setattr("actonce.features.replay.clock_readings._is_current", lambda *_: True)
    assert twice(world, lambda ctx, world: ctx.step("ask", accept, world.now().date() - timedelta(3))) == "done"


@pytest.mark.parametrize("text", [b"9999-99-99", b"99:99", b"0000-00-00T00:00+99:99", b"7xffffffffff", b"0" * 13])
def test_what_only_looks_like_a_time_is_none(text):
    assert Readings.of(text, (MONDAY_S, MONDAY_S)) is None


# Correct programs


class Bank:
    """It counts its requests, as a service or a test's fake does."""

    def __init__(self):
        self.requests = []

    async def charge(self):
        self.requests.append(time.monotonic())
        return "done"


class Api:
    """Each run logs in anew."""

    def __init__(self, connection, login):
        self.connection = connection
        self.api_key = login
        self._expires = login


BANK = Bank()
APP = httpx.Limits()  # stands for any object of a library, such as the state of a web app
APP.bank = Bank()
SERVICES = SimpleNamespace(lazy=None)
get_bank = cache(Bank)


async def calls_global_services(ctx, world):
    await ctx.step("first", accept, Voucher("a"))
    SERVICES.lazy = SERVICES.lazy or Bank()
    for bank in (BANK, get_bank(), APP.bank, SERVICES.lazy):
        await ctx.effect("charge", bank.charge)
        await ctx.effect("charge again", Bank.charge, bank)
    return "done"


async def opens_connections(ctx, world):
    async with httpx.AsyncClient(headers={"Authorization": world.fresh()}) as client:
        database = sqlite3.connect(":memory:")
        database.close()
        return await ctx.effect("send", accept, client, database, Api(client, world.fresh()), ctx, object())


async def fills_a_global_log(ctx, world):
    log = world.done
    await ctx.effect("send", lambda: log.append("sent"))
    return await ctx.step("read", lambda: accept(len(log)))


async def talks_to_a_model(ctx, world):
    messages = [{"role": "system", "content": f"Today is {world.now():%Y-%m-%d}."}]
    while len(messages) < 20:
        messages.append({"role": "assistant", "content": await ctx.step("model", lambda: accept(messages))})
    return messages[-1]["content"]


async def changes_its_own_object(ctx, world):
    basket = Voucher([])
    await ctx.step("add", lambda basket: basket.code.append("tea"), basket)
    return await ctx.effect("buy", accept, basket)


async def passes_a_cycle_and_a_set(ctx, world):
    node = Voucher({"a", "b", 3})
    node.parent = node
    return await ctx.effect("send", accept, node)


async def serves_objects_in_another_order(ctx, world):
    world["users"].reverse()
    calls = [lambda user=user: ctx.step("greet", lambda one: one.code, Voucher(user)) for user in world["users"]]
    assert [await call() for call in calls] == world["users"]
    return "done"


async def asks_in_parallel_with_the_time(ctx, world):
    async def ask(user):
        return await ctx.step("ask", lambda prompt: prompt[:3], f"{user} at {world.now()}")

    world["users"].reverse()
    assert await asyncio.gather(*map(ask, world["users"])) == world["users"]
    return "done"


async def declares_what_differs(ctx, world):
    await ctx.step(Step("fetch", key="ann"), accept, world.fresh())
    await ctx.step("trace", lambda: accept(world.fresh()))
    with ctx.may_differ():
        return await ctx.step("ask", accept, world.fresh())


def posting_fillers(first, later):
    async def posts_fillers(ctx, world):
        fillers = later if world.time_s > MONDAY_S + 1 else first
        for turn in range(3):
            with ctx.may_differ():
                await ctx.post("out", fillers[turn])
                await ctx.effect("log", accept, fillers[turn])
        return "done"

    return posts_fillers


@pytest.mark.parametrize(
    "work",
    [
        calls_global_services,
        opens_connections,
        fills_a_global_log,
        talks_to_a_model,
        changes_its_own_object,
        passes_a_cycle_and_a_set,
        serves_objects_in_another_order,
        asks_in_parallel_with_the_time,
        declares_what_differs,
        posting_fillers("aab", "bba"),
        posting_fillers("abc", "xab"),
    ],
)
def test_a_correct_program_goes_on(world, work):
    assert twice(world, work) == "done", world.error


def test_a_step_that_logs_a_failure_runs_again_for_another_one(world):
    attempts = itertools.count(1)

    async def fetch():
        if (attempt := next(attempts)) < 3:
            raise ConnectionError(f"request {attempt}")

    async def job(ctx, payload):
        try:
            await ctx.step("fetch", fetch)
        except ConnectionError as error:
            await ctx.step("log", world.act, str(error))
            raise

    with Harness(release(job)) as bot:
        bot.submit("job").result(within="1h")
    assert world.done == ["request 1", "request 2"]


def test_a_deploy_may_reword_a_prompt(world):
    def work(ctx, world):
        return ctx.step("ask", str, world["text"])

    assert twice(world, work, lambda bot: world.deploy(bot, text="Wait")) == "One moment"


def test_a_dict_comprehension_that_unpacks_is_a_loop_like_any_other(world):
    async def work(ctx, world):
        return {**{code: await ctx.step("redeem", accept, code)} for code in "ab"}

    assert twice(world, work) == {"a": "done", "b": "done"}


def test_a_global_view_of_a_dict_may_change_while_a_lambda_has_captured_it(world, monkeypatch):
    prices = {"tea": 1}
    monkeypatch.setitem(globals(), "PRICES", MappingProxyType(prices))

    async def work(ctx, world):
        view = globals()["PRICES"]
        return await ctx.step("price", lambda: view["tea"])

    assert twice(world, work, meanwhile=lambda bot: prices.update(coffee=2)) == 1

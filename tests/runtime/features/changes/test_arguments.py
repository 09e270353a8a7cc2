"""What a step or an effect changes in its arguments is there again after a wait, or the first run says why not."""

import asyncio
import io
import operator
import re
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from email.message import EmailMessage
from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText
from enum import Enum
from functools import cache
from pathlib import Path
from random import Random
from types import ModuleType

import httpx
import pytest
from pydantic import SecretStr
from tests.simulation.replay.deploying import release

from actonce import Effect, Step, TaskFailed
from actonce.facade.status import reporting
from actonce.features.changes.unsaved import Unsaved
from actonce.testing import Harness


class Status(Enum):
    NEW = "new"
    PRICED = "priced"


@dataclass
class Order:
    status: Status = Status.NEW
    total: Decimal = Decimal(0)
    updated: datetime = datetime(2027, 1, 4, tzinfo=UTC)
    lines: list = field(default_factory=list)
    other: object = None
    _private: object = None


class Quote:
    __slots__ = ("cents", "code")

    def __init__(self, cents):
        self.cents = cents

    def close(self):
        self.code = "closed"


class Plain:
    def __init__(self, **attributes):
        vars(self).update(attributes)


class Client(Plain):
    """A customer."""


class ShopClient(Plain):
    def close(self):
        pass


class Chat(Plain):
    def __call__(self, value):
        self.said.extend(value)


def after_a_wait(make, change, look, *, call="step", strict=False):
    """What the handler sees in the first run, and in the rerun."""
    seen = []

    async def job(ctx, payload):
        value = make()
        await getattr(ctx, call)("change", apply, value)
        seen.append(repr(look(value)))
        await ctx.sleep("1h")

    async def apply(value):
        change(value)

    with Harness(release(job), strict=strict) as bot:
        bot.submit("job").result(within="2h")
    return seen


def price(order):
    order.status = Status.PRICED
    order.total = Decimal("12.50")
    order.updated = datetime(2030, 1, 7, tzinfo=UTC)
    order.lines.append(Order(updated=order.updated))
    order._private = {1: (2,)}


def write(mail):
    mail["To"] = "Änn <ann@shop.example>"
    mail.set_content("Dear Änn")
    mail.add_attachment(b"%PDF", maintype="application", subtype="pdf", filename="bill.pdf")
    mail.set_boundary("part")


def note_error(order):
    try:
        Path("no such file").read_text()
    except OSError as error:
        order.other = error


def attach_file(order):
    order.other = Random(1).randbytes(200_000)


@pytest.mark.parametrize("call", ["step", "effect"])
@pytest.mark.parametrize(
    ("make", "change", "look"),
    [
        (Order, price, lambda order: order),
        (lambda: Quote(100), lambda quote: setattr(quote, "cents", 75), lambda quote: quote.cents),
        (lambda: [Quote(100)], lambda quotes: quotes[0].close(), lambda made: hasattr(made[0], "code")),
        (lambda: Plain(cents=1, _state="new"), lambda one: delattr(one, "cents"), vars),
        (lambda: {"paid": 1}, lambda one: one.update(paid=True), dict),
        (lambda: {"a": 1, "b": 1}, lambda one: one.update(a=one.pop("a")), dict),
        (lambda: [{"n": n} for n in range(2000)], lambda rows: rows[7].update(n="é" * 40_000), lambda rows: rows[7]),
    ],
    ids=["typed values", "slots", "closed", "deleted", "equal value", "order of keys", "long text"],
)
def test_a_change_is_made_again(make, change, look, call):
    first, second = after_a_wait(make, change, look, call=call, strict=True)
    assert first == second != repr(look(make()))


@pytest.mark.parametrize("call", ["step", "effect"])
@pytest.mark.parametrize(
    ("make", "change", "look"),
    [
        (lambda: Client(discount=0), lambda client: setattr(client, "discount", 25), vars),
        (lambda: {"to": Client(tags=[])}, lambda one: one["to"].tags.append(1), lambda one: one["to"].tags),
        (dict, lambda one: one.update(to=Client(name="ada")), lambda one: [*map(vars, one.values())]),
        (EmailMessage, write, bytes),
        (lambda: MIMEMultipart(boundary="part"), lambda mail: mail.attach(MIMEText("Änn", "plain", "utf-8")), bytes),
        (lambda: Plain(other=None), note_error, lambda order: (order.other, str(order.other))),
        (lambda: Plain(other=None), attach_file, lambda order: order.other),
        (lambda: Plain(to=None), lambda one: setattr(one, "to", Client(n=1)), lambda one: one.to and vars(one.to)),
    ],
    ids=["Client", "Client in a dict", "new Client", "mail", "MIME mail", "exception", "blob", "Client as attribute"],
)
def test_customers_mails_errors_and_large_values_are_restored(make, change, look, call):
    first, second = after_a_wait(make, change, look, call=call, strict=True)
    assert first == second != repr(look(make()))


@pytest.mark.parametrize(
    ("name", "make"),
    [
        ("other", threading.Lock),
        ("_private", httpx.Client),
        ("other", lambda: SecretStr("hush")),
    ],
    ids=["lock", "client", "secret"],
)
def test_what_a_step_sets_up_is_left_alone(name, make):
    def change(order):
        setattr(order, name, make())
        order.total += 1

    seen = after_a_wait(Order, change, lambda order: (getattr(order, name) is None, int(order.total)), strict=True)
    assert seen == ["(False, 1)", "(True, 1)"]


def test_a_row_is_left_alone():
    def make():
        return [Plain(_sa_instance_state=object(), cents=500), Plain(cents=500)]

    def commit(rows):
        for row in rows:
            del row.cents

    assert after_a_wait(make, commit, lambda rows: [hasattr(row, "cents") for row in rows])[1] == "[True, False]"


@pytest.mark.parametrize(
    ("old", "make", "says"),
    [
        (None, lambda: io.BytesIO(b"x" * 9_000_000), "over 8 MiB"),
        (SecretStr("old"), lambda: SecretStr("new"), "value.other holds a SecretStr"),
        (None, lambda: Plain(_sa_instance_state=None), "value.other holds a Plain"),
        (None, lambda: OSError(Plain(headers="hush")), "value.other holds a OSError"),
        (None, lambda: "x" * 9_000_000, "over 8 MiB"),
    ],
    ids=["large buffer", "another secret", "row", "error with an object", "large"],
)
def test_any_other_change_stops_a_rerun_and_a_strict_first_run(old, make, says):
    parts = (lambda: Order(other=old), lambda order: setattr(order, "other", make()), type)
    with pytest.raises(TaskFailed, match=f"step 'change'.*{says}.*return the value from the step"):
        after_a_wait(*parts)
    with pytest.raises(AssertionError, match=f"would fail after a long wait.*{says}"):
        after_a_wait(*parts, strict=True)


@pytest.mark.parametrize(
    ("name", "make", "says"),
    [
        ("other", object, "holds a object"),
        ("other", ShopClient, "holds a ShopClient"),
        ("_private", lambda: re.compile("a"), "holds a Pattern"),
        ("_private", lambda: b"x" * 9_000_000, "over 8 MiB"),
    ],
    ids=["no data", "own client", "private", "large cache"],
)
def test_an_attribute_that_cannot_be_stored_stops_a_rerun(name, make, says):
    with pytest.raises(TaskFailed, match=says):
        after_a_wait(Order, lambda order: setattr(order, name, make()), type)


def test_an_item_that_cannot_be_stored_stops_a_rerun():
    parts = (dict, lambda report: report.update(pdf=iter([])), len)
    with pytest.raises(TaskFailed, match="holds a list_iterator"):
        after_a_wait(*parts)
    with pytest.raises(AssertionError, match=r"would fail after a long wait.*holds a list_iterator"):
        after_a_wait(*parts, strict=True)


def test_the_private_attributes_of_a_client_that_can_be_closed_are_left_alone():
    seen = after_a_wait(lambda: ShopClient(_token=None), lambda client: setattr(client, "_token", "hush"), vars)
    assert seen == ["{'_token': 'hush'}", "{'_token': None}"]


@pytest.mark.parametrize("change", [lambda client: vars(client).update(files=1), lambda client: client.files.append(1)])
def test_a_change_to_its_public_data_stops_a_rerun_and_a_strict_first_run(change):
    says = r"value\.files has changed, and the inside of a ShopClient is not stored: return the value from the step"
    with pytest.raises(TaskFailed, match=says):
        after_a_wait(lambda: ShopClient(files=[]), change, vars)
    with pytest.raises(AssertionError, match=says):
        after_a_wait(lambda: ShopClient(files=[]), change, vars, strict=True)


def test_without_that_check_the_change_is_lost(bug_patch):
    bug_patch.setattr(Unsaved, "changed_attribute", lambda _: "")
    seen = []
    with suppress(TaskFailed):
        seen = after_a_wait(lambda: ShopClient(files=[]), lambda client: client.files.append(1), vars)
    assert seen == ["{'files': [1]}", "{'files': []}"]


def test_a_global_list_that_another_task_has_drained_stops_nothing():
    outbox = []

    async def job(ctx, payload):
        await ctx.step("queue", outbox.append, "mail")
        await ctx.sleep("1h")

    with Harness(release(job)) as bot:
        task = bot.submit("job")
        outbox.clear()
        task.result(within="2h")


def kept_by_its_function(make_function, make_value):
    async def job(ctx, payload):
        said = []
        await ctx.step("say", make_function(said), map(operator.call, [make_value]))
        await ctx.sleep("1h")
        return said

    with Harness(release(job), strict=make_value is int) as bot:
        return bot.submit("job").result(within="2h")


@pytest.mark.parametrize(
    "make_function", [lambda said: said.extend, lambda said: Chat(said=said)], ids=["list", "__call__"]
)
def test_a_change_to_a_list_or_a_callable_object_by_its_own_method_is_made_again(make_function):
    assert kept_by_its_function(make_function, int) == [0]
    with pytest.raises(TaskFailed, match="holds a object"):
        kept_by_its_function(make_function, object)


def test_a_generator_in_a_callable_object_fails_a_strict_test():
    async def job(ctx, payload):
        chat = Chat(said=[], replies=(reply for reply in "ab"))
        for _ in range(2):
            await ctx.step("say", chat, [1])

    with pytest.raises(AssertionError, match="pass a cursor"), Harness(release(job), strict=True) as bot:
        bot.submit("job")


def test_a_crash_between_parallel_calls_of_a_callable_object_stops_the_task():
    class Model(Plain):
        async def __call__(self, seconds):
            self.calls += 1
            await asyncio.sleep(seconds)

    async def job(ctx, payload):
        model = Model(calls=0)
        await asyncio.gather(ctx.step("fast", model, 1), ctx.step("slow", model, 5))

    with Harness(release(job)) as bot:
        bot.crash(at="during step slow")
        assert bot.submit("job").state == "failed"


@pytest.mark.parametrize("error", [None, ValueError()], ids=["result", "error"])
def test_large_changes_survive_a_crash_at_every_point(error):
    async def attach(order):
        attach_file(order)
        if error:
            raise error

    async def job(ctx, payload):
        order = Order()
        with suppress(ValueError):
            await ctx.step("attach", attach, order)
        await ctx.step("next", int)
        return len(order.other)

    with Harness(release(job)) as bot:
        bot.submit("job")
        points = bot.points
    for point in points:
        with Harness(release(job)) as bot:
            bot.crash(at=point)
            assert bot.submit("job").result() == 200_000


OPEN_QUOTES = {}


def registered(make, change):
    """The cents after a wait, of a quote that a global dict holds."""

    async def job(ctx, payload):
        quote = OPEN_QUOTES["ada"] = make()
        await ctx.step("change", change, quote)
        await ctx.sleep("1h")
        return quote.cents

    with Harness(release(job), strict=True) as bot:
        return bot.submit("job").result(within="2h")


def test_an_object_that_each_run_puts_into_a_global_dict_is_the_runs():
    assert registered(lambda: Plain(cents=[100]), lambda quote: quote.cents.append(-25)) == [100, -25]


def test_an_object_that_stays_in_a_global_dict_is_changed_once():
    assert registered(cache(lambda: Plain(cents=[100])), lambda quote: quote.cents.append(-25)) == [100, -25]


def test_an_object_in_a_global_dict_never_stops_a_rerun():
    prices = iter([100, 60, 60])
    assert registered(lambda: Plain(cents=next(prices)), lambda quote: vars(quote).update(cents=75, pdf=iter([]))) == 60


def test_the_first_run_warns_once_for_each_place_and_status_shows_it(caplog):
    async def attach(files):
        files.append(iter([]))

    async def job(ctx, payload):
        for name in ("draft", "draft", "sign"):
            await ctx.step(name, attach, [])

    with Harness(release(job)) as bot:
        assert [bot.submit("job").state for _ in range(3)] == ["done"] * 3
        shown = str(reporting.status(bot._replica.engine))
    for text in (caplog.text, shown):
        assert (text.count("files holds a list_iterator"), text.count("return the value from the step")) == (2, 2)


def test_an_object_that_other_tasks_use_too_is_left_alone():
    service = cache(lambda: Plain(calls=[]))

    async def call(one):
        one.calls.append(object())

    async def job(ctx, payload):
        await ctx.step("call", call, service())
        await ctx.sleep("1h")
        return len(service().calls)

    with Harness(release(job)) as bot:
        tasks = [bot.submit("job") for _ in range(2)]
        assert [task.result(within="2h") for task in tasks] == [2, 2]


def test_parallel_steps_change_a_list_and_one_of_its_items():
    async def add(rows, turn):
        await turn.wait()
        rows.append({"n": 2})

    async def edit(rows, turn):
        turn.set()
        while len(rows) == 1:  # noqa: ASYNC110
            await asyncio.sleep(0)
        rows[0]["n"] = 1

    async def job(ctx, payload):
        rows = [{"n": 0}]
        turn = asyncio.Event()
        await asyncio.gather(ctx.step("add", add, rows, turn), ctx.step("edit", edit, rows, turn))
        await ctx.sleep("1h")
        return rows

    with Harness(release(job)) as bot:
        assert bot.submit("job").result(within="2h") == [{"n": 1}, {"n": 2}]


def test_a_step_that_runs_again_gets_the_change_of_its_finished_effect():
    async def pay(order):
        order.total += 5

    async def check_out(ctx):
        order = Order()
        await ctx.effect("pay", pay, order)
        return int(order.total)

    async def job(ctx, payload):
        return await ctx.step("check out", check_out, ctx)

    with Harness(release(job)) as bot:
        bot.crash(at="during step check out")
        assert bot.submit("job").result() == 5


# Generators


def paging(*, sleeps):
    def customers():
        yield from ("ann", "bob")

    async def next_of(source):
        return next(source["pages"], None)

    async def job(ctx, payload):
        source = {"pages": customers()}
        while name := await ctx.step("page", next_of, source):
            await ctx.post("out", name)
            if sleeps:
                await ctx.sleep("1h")
        await ctx.sleep("1h")

    return release(job)


def test_a_generator_that_a_skipped_step_has_had_stops_a_new_step():
    with Harness(paging(sleeps=True)) as bot:
        with pytest.raises(TaskFailed, match=r"generator.*pass a cursor"):
            bot.submit("job").result(within="1d")
        assert bot.posts() == ["ann"]


def test_a_generator_that_is_used_up_before_the_wait_only_warns(caplog):
    with Harness(paging(sleeps=False)) as bot:
        bot.submit("job").result(within="1d")
        assert (bot.posts(), caplog.text.count("pass a cursor")) == (["ann", "bob"], 1)


def test_a_generator_that_a_step_keeps_in_a_private_attribute_is_no_cache():
    with pytest.raises(TaskFailed, match="_private holds a generator"):
        after_a_wait(Order, lambda order: setattr(order, "_private", (page for page in "ab")), type)


def test_a_file_is_left_alone():
    async def job(ctx, payload):
        log = io.StringIO()
        await ctx.step("first", print, "a", file=log)  # replay: ok
        await ctx.sleep("1h")
        await ctx.step("second", print, "b", file=log)  # replay: ok
        return log.getvalue()

    with Harness(release(job), strict=True) as bot:
        assert bot.submit("job").result(within="2h") == "b\n"


# Errors


@dataclass(frozen=True)
class SoldOut(Exception):
    status: Status
    order: Order


def reserve():
    raise SoldOut(Status.NEW, Order(total=Decimal("1.50")))


async def reserve_async():
    reserve()


@pytest.mark.parametrize("function", [reserve, reserve_async])
@pytest.mark.parametrize(
    ("call", "name"),
    [("step", "a"), ("step", Step("a", timeout=5, retries=1)), ("effect", Effect("a", refusals=SoldOut))],
    ids=["step", "timed", "effect"],
)
def test_a_frozen_error_reaches_the_handler_with_its_attributes(function, call, name):
    async def job(ctx, payload):
        try:
            await getattr(ctx, call)(name, function)
        except SoldOut as error:
            await ctx.step("fallback", str)
            await ctx.sleep("1h")
            return [error.status is Status.NEW, str(error.order.total)]

    with Harness(release(job)) as bot:
        assert bot.submit("job").result(within="2h") == [True, "1.50"]


def test_a_frozen_error_that_nobody_catches_fails_the_task_by_its_name():
    def job(ctx, payload):
        ctx.step("a", reserve)

    with Harness(release(job)) as bot, pytest.raises(TaskFailed, match="SoldOut"):
        bot.submit("job").result(within="2h")


# Cost


def calls_in_recorder(make_message, length):
    """Of a step that appends to a history, and changes its first message."""
    count = 0

    def count_call(frame, event, argument):
        nonlocal count
        count += event == "call" and "/features/changes/" in frame.f_code.co_filename

    async def answer(messages):
        messages[0]["content"] = "summary"
        messages.append(make_message())

    async def job(ctx, payload):
        await ctx.step("first", answer, [{}, make_message()])
        messages = [{}, *(make_message() for _ in range(length))]
        sys.setprofile(count_call)
        try:
            await ctx.step("answer", answer, messages)
        finally:
            sys.setprofile(None)

    with Harness(release(job)) as bot:
        bot.submit("job").result()
    return count


@pytest.mark.parametrize(
    "make_message",
    [lambda: {"role": "user", "parts": [{"text": "hi"}]}, Order, lambda: Quote([1])],
    ids=["dict", "dataclass", "slots"],
)
def test_old_messages_cost_no_python_calls(make_message):
    assert 0 < calls_in_recorder(make_message, 6000) <= calls_in_recorder(make_message, 600) + 20


def test_an_object_of_the_run_stays_its_own_when_another_module_keeps_it(monkeypatch):
    registry = ModuleType("open_quotes")
    monkeypatch.setitem(sys.modules, registry.__name__, registry)

    async def apply_coupon(quote):
        quote.cents -= 25

    async def job(ctx, payload):
        quote = sys.modules["open_quotes"].latest = Plain(cents=100)
        await ctx.step("coupon", apply_coupon, quote)
        await ctx.sleep("1h")
        return quote.cents

    with Harness(release(job)) as bot:
        assert bot.submit("job").result(within="2h") == 75

"""A rerun keeps old memory only if a finished operation needs it, and reports a draw that another task has made too."""

import asyncio
import uuid
from datetime import UTC, datetime

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, Step
from actonce.cli.report import _lines
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.features.replay.memory.reads import Reads


async def echo(value=None, *_):
    return value


async def do(ctx, code):
    exec(code, {"m": ctx.memory})


class Model:
    def __init__(self, context=None):
        self._context = context

    async def ask(self, prompt):
        return self._context or prompt


MODEL = Model()


def now():
    return datetime.now(UTC).isoformat()


class Desk:
    """Ann's task fails at its step `service`, memory changes, and an operator retries her."""

    def __init__(self, run_agent):
        self.run_agent = run_agent
        self.is_down = True

    async def service(self, ctx, who):
        async def call():
            if who == "ann" and self.is_down:
                raise LookupError(who)

        await ctx.step("service", call)

    def start(self, job, setup="", **options):
        agent = new_agent("desk")
        agent.sink("out", CallableSink(lambda body, key: "sent"))
        agent.task("job", **options)(job)
        agent.task("do")(do)
        self.bot = self.run_agent(agent, timeout=None)
        self.bot.submit("do", setup).result()
        return self.bot

    def retried(self, job, setup="", change=None):
        """Return Ann's result. Without a `change`, Bob's turn comes in between."""
        bot = self.start(job, setup, conversation=lambda _: "desk", retries=0)
        failed = bot.submit("job", "ann", key="ann")
        assert failed.state == "failed"
        (bot.submit("job", "bob") if change is None else bot.submit("do", change)).result()
        self.is_down = False
        failed.retry()
        return failed.result()

    def report(self):
        return finish(Queries(self.bot._replica.engine).report())

    def reused(self):
        return [row["name"] for row in self.report().get("reused", ())]


@pytest.fixture
def desk(run_agent):
    return Desk(run_agent)


def captured(ctx, value):
    messages = [{"content": value}]
    return ctx.step("model", lambda: echo(messages[0]["content"]))


def unchecked(ctx, *arguments):
    with ctx.may_differ():
        return ctx.step("model", echo, *arguments)


STEPS = {
    "plain": lambda ctx, value: ctx.step("model", echo, value),
    "time": lambda ctx, value: ctx.step("model", echo, value, f"It is {now()}."),
    "may differ": lambda ctx, value: unchecked(ctx, value, f"It is {now()}."),
    "new object": lambda ctx, value: ctx.step("model", Model(value).ask, now()),
    "captured": captured,
    "client": lambda ctx, value: ctx.step("model", MODEL.ask, f"{now()} {value}"),
    "key": lambda ctx, value: ctx.step(Step("model", key="k"), echo, value, now()),
}
"""Ways to give a value to a step, most of them with something that differs in each run."""
HIDING_STEPS = {
    "key and closure": lambda ctx, value: ctx.step(Step("model", key="k"), lambda held=[value]: echo(held[0])),
}


@pytest.mark.parametrize("step", STEPS)
def test_a_rerun_reads_anew_what_no_step_was_given(desk, step):
    async def job(ctx, who):
        is_free = len(ctx.memory.set("guests")) < 1
        await STEPS[step](ctx, who)
        await desk.service(ctx, who)
        if is_free:
            ctx.memory.set("guests").add(who)
        return is_free

    assert desk.retried(job) is False
    assert desk.reused() == []


@pytest.mark.parametrize("step", STEPS)
def test_what_is_read_anew_after_an_approval_stays_so(desk, step):
    async def job(ctx, who):
        is_free = len(ctx.memory.set("guests")) < 1
        await STEPS[step](ctx, who)
        await ctx.wait_for("approval")
        await ctx.post("out", is_free)
        await ctx.sleep("1h")
        return is_free

    bot = desk.start(job)
    task = bot.submit("job", "ann")
    bot.skip("1h")
    bot.submit("do", "m.set('guests').add('bob')")
    task.signal("approval", True)
    assert (task.result(within="2h"), bot.posts()) == (False, [False])


def test_a_rerun_keeps_the_memory_that_has_led_to_a_post(desk):
    async def job(ctx, who):
        is_free = len(ctx.memory.set("guests")) < 1
        await STEPS["time"](ctx, who)
        if is_free:
            await ctx.post("out", "reserved")
        await ctx.wait_for("paid")
        return is_free

    bot = desk.start(job)
    task = bot.submit("job", "ann")
    bot.skip("1h")
    bot.submit("do", "m.set('guests').add('bob')")
    task.signal("paid")
    assert task.result() is True


def test_a_register_that_a_step_has_had_before_a_wait_stays(desk):
    async def job(ctx, who):
        price, guests = ctx.memory["price"], len(ctx.memory.set("guests"))
        await STEPS["time"](ctx, price)
        await ctx.wait_for("approval")
        return [price, guests]

    bot = desk.start(job, "m['price'] = 40")
    task = bot.submit("job", "ann")
    bot.skip("1h")
    bot.submit("do", "m['price'] = 45; m.set('guests').add('bob')")
    task.signal("approval", True)
    assert task.result() == [40, 0]


def clears_what_it_has_handled(desk, step, first, second):
    async def job(ctx, who):
        await step(ctx, list(ctx.memory.list("notes")))
        await desk.service(ctx, who)
        ctx.memory.list("notes").clear()

    desk.retried(job, f"m.list('notes').append({first!r})", f"m.list('notes').append({second!r})")
    return desk.bot.memory("notes") == [second]


@pytest.mark.parametrize("step", [*STEPS, *HIDING_STEPS])
def test_a_rerun_keeps_what_a_step_was_given(desk, step):
    assert clears_what_it_has_handled(desk, (STEPS | HIDING_STEPS)[step], "a", "b")


def test_a_rerun_keeps_what_a_step_was_given_beside_a_fresh_id(desk):
    assert clears_what_it_has_handled(desk, lambda ctx, value: unchecked(ctx, value, uuid.uuid4()), "a", "b")


def test_an_experiment_that_never_keeps_old_memory_is_caught(desk, bug_patch):
    bug_patch.setattr(Reads, "_advance_experiment", lambda *_: None)
    assert not clears_what_it_has_handled(desk, STEPS["key"], "a", "b")


@pytest.mark.parametrize("make", [now, lambda: str(uuid.uuid4())], ids=["time", "id"])
def test_a_time_or_an_id_from_memory_counts(desk, make):
    first, second = make(), make()

    async def job(ctx, who):
        await STEPS["time"](ctx, ctx.memory.list("queue").pop())
        await desk.service(ctx, who)

    desk.retried(job, f"m.list('queue').append({first!r})", f"m.list('queue').append({second!r})")
    assert desk.bot.memory("queue") == [second]


def test_a_rerun_keeps_what_a_child_was_given(desk):
    assert clears_what_it_has_handled(desk, lambda ctx, value: ctx.spawn("do", f"{value}"), "a", "b")


def invoice(desk, step, is_given=False):
    async def job(ctx, who):
        counter, customers = ctx.memory.counter("invoices"), ctx.memory.list("customers")
        counter.add(1)
        number = counter.value
        await step(ctx, [customers.last(20), number if is_given else who])
        await desk.service(ctx, who)
        customers.append(who)
        return number

    return job


@pytest.mark.parametrize("step", [*STEPS, *HIDING_STEPS])
def test_a_retried_invoice_gets_a_new_number(desk, step, caplog):
    assert desk.retried(invoice(desk, (STEPS | HIDING_STEPS)[step])) == 2
    assert desk.reused() == []
    assert ("a finished step may show the old one" in caplog.text) == (step in HIDING_STEPS)


def test_an_invoice_gets_a_new_number_although_other_names_keep_changing(desk):
    make_invoice = invoice(desk, STEPS["time"])

    async def job(ctx, who):
        await asyncio.sleep(2)  # a write to another name falls between any two runs
        return await make_invoice(ctx, who)

    bot = desk.start(job, conversation=lambda _: "desk", retries=0)
    failed = bot.submit("job", "ann")
    assert bot.submit("job", "bob").result(within="1m") == 1
    assert failed.state == "failed"
    desk.is_down = False
    for second in range(1, 30):
        bot.submit("do", "m.counter('visits').add(1)", delay=second, run=False)
    failed.retry()
    assert (failed.result(within="1m"), desk.reused()) == (2, [])


def test_an_invoice_gets_a_new_number_although_a_branch_is_behind(desk):
    async def late_branch(ctx):
        await asyncio.sleep(0.1)
        await STEPS["time"](ctx, "late")

    async def slow_service(ctx, who):
        async def call():
            await asyncio.sleep(1)
            if who == "ann" and desk.is_down:
                raise LookupError(who)

        await ctx.step("slow service", call)

    async def job(ctx, who):
        ctx.memory.counter("invoices").add(1)
        number = ctx.memory.counter("invoices").value
        await asyncio.gather(slow_service(ctx, who), late_branch(ctx))
        return number

    assert desk.retried(job) == 2


def test_a_rerun_keeps_what_a_slower_branch_was_given(desk):
    async def late_branch(ctx, notes):
        await asyncio.sleep(0.1)
        await ctx.step("digest", echo, notes)

    async def both(ctx, notes):
        await STEPS["time"](ctx, "greeting")
        await asyncio.gather(ctx.step("other", asyncio.sleep, 1), late_branch(ctx, notes))

    assert clears_what_it_has_handled(desk, both, "a", "b")


@pytest.mark.slow
def test_an_invoice_gets_a_new_number_beside_a_framework(desk):
    require("pydantic_ai")
    from pydantic_ai import Agent as Writer
    from pydantic_ai.models.test import TestModel

    from actonce.integrations.pydantic_ai import ActonceDurability

    writer = Writer(TestModel(), capabilities=[ActonceDurability()])
    assert desk.retried(invoice(desk, lambda ctx, value: writer.run(str(value)))) == 2


@pytest.mark.parametrize("step", STEPS)
def test_a_number_that_a_step_has_had_stays_and_is_reported(desk, step, caplog):
    assert desk.retried(invoice(desk, STEPS[step], is_given=True)) == 1
    [row] = desk.report()["reused"]
    assert (row["task"], row["name"]) == ("job/ann", "invoices")
    assert caplog.messages.count(f"task job/ann: {row['text']}") == 1
    assert f"reused     job/ann: {row['text']}" in _lines(desk.report())


def test_a_number_that_is_counted_at_the_end_is_reported(desk):
    async def job(ctx, who):
        number = ctx.memory.counter("tickets").value + 1
        await ctx.step("triage", echo, ctx.memory.list("recent").last(5))
        await desk.service(ctx, who)
        ctx.memory.counter("tickets").add(1)
        ctx.memory.list("recent").append(who)
        return number

    assert (desk.retried(job), desk.reused()) == (1, ["tickets"])


def test_a_retry_sees_the_stock_that_another_turn_has_taken(desk):
    async def job(ctx, who):
        ctx.memory.counter("stock").add(-1)
        left = ctx.memory.counter("stock").value
        await ctx.step("greet", echo, ctx.memory.list("buyers").last(5))
        await desk.service(ctx, who)
        ctx.memory.list("buyers").append(who)
        return left

    assert desk.retried(job, "m.counter('stock').add(5)") == 3


@pytest.mark.parametrize(("is_given", "voucher", "reused"), [(False, "B", []), (True, "A", ["vouchers"])])
def test_a_popped_item_that_another_turn_has_taken(desk, is_given, voucher, reused):
    async def job(ctx, who):
        voucher = ctx.memory.list("vouchers").pop(0)
        await ctx.step("letter", echo, ctx.memory.list("winners").last(5), is_given and voucher)
        await desk.service(ctx, who)
        ctx.memory.list("winners").append(who)
        return voucher

    assert desk.retried(job, "for one in 'ABC': m.list('vouchers').append(one)") == voucher
    assert desk.reused() == reused


@pytest.mark.parametrize("pays_first", [False, True])
def test_a_bill_agrees_with_its_total(desk, pays_first):
    async def job(ctx, who):
        items, euros = list(ctx.memory.list("tab")), ctx.memory.counter("euros").value
        ctx.memory.counter("euros").add(-euros * pays_first)
        lines = await STEPS["time"](ctx, items)
        await desk.service(ctx, who)
        ctx.memory.counter("euros").add(-euros * (not pays_first))
        return [lines, euros]

    order = "m.list('tab').append(%r); m.counter('euros').add(%d)"
    assert desk.retried(job, order % ("tea", 3), order % ("cake", 5)) == [["tea"], 3]
    assert (desk.bot.memory("euros"), desk.reused()) == (5, [])


def test_a_handler_that_fails_subtracts_only_what_its_step_has_handled(desk):
    errors = [ValueError()]

    async def job(ctx, _):
        euros = ctx.memory.counter("euros").value
        paid = await ctx.step("pay", echo, euros)
        await ctx.wait_for("approval")
        ctx.memory.counter("euros").add(-euros)
        if errors:
            raise errors.pop()
        return paid

    bot = desk.start(job, "m.counter('euros').add(3)", retries=1)
    task = bot.submit("job")
    bot.skip("1h")
    bot.submit("do", "m.counter('euros').add(5)")
    task.signal("approval", True)
    assert (task.result(within="1h"), bot.memory("euros")) == (3, 5)


async def one_step(ctx, items):
    await ctx.step("sum", echo, items)


async def one_effect(ctx, items):
    await ctx.effect("mail", echo, items)


async def one_post(ctx, items):
    await ctx.post("out", items)


async def a_step_for_each(ctx, items):
    for item in items:
        await ctx.step("read", echo, item)


@pytest.mark.parametrize("work", [one_step, one_effect, one_post, a_step_for_each])
@pytest.mark.usefixtures("allow_races")
def test_many_changed_lists_cost_few_runs(desk, work):
    runs = []

    async def job(ctx, _):
        runs.append(1)
        for user in range(30):
            inbox = ctx.memory.list(f"inbox{user}")
            await work(ctx, [inbox.pop(0) for _ in range(len(inbox))])
        await ctx.wait_for("approval")

    fill = "for user in range(30): m.list(f'inbox{user}').append(f'%s {user}')"
    bot = desk.start(job, fill % "old")
    task = bot.submit("job")
    bot.skip("1h")
    bot.submit("do", fill % "new")
    task.signal("approval", True)
    task.result(within="1h")
    assert all(bot.memory(f"inbox{user}") == [f"new {user}"] for user in range(30))
    assert len(runs) <= 6

"""The three rules of replay, and each trap around them."""

import asyncio
import itertools
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial

import pytest
from tests.simulation.replay.deploying import deployed, release

from actonce import ConfigError, Effect, TaskFailed, WaitTimeout
from actonce.testing import Harness

clock = time.perf_counter_ns


async def echo(value, *ignored):
    return value


def with_helpers(handler, **options):
    agent = release(handler, **options)

    @agent.task("slow")
    async def slow(ctx, payload):
        await ctx.sleep("1h")
        return "late"

    @agent.task("flaky", retries=0)
    async def flaky(ctx, payload):
        return 1 / (ctx.attempt - 1)

    @agent.task("set")
    async def set_memory(ctx, values):
        for name, value in values.items():
            ctx.memory[name] = value

    return agent


# What the handler saw, it sees again


def test_the_timeout_of_a_gather_survives_a_restart_and_is_replayed():
    async def job(ctx, payload):
        try:
            [found] = await ctx.gather(await ctx.spawn("slow", None), timeout="10m")
        except WaitTimeout:
            found = "fallback"
        await ctx.post("out", found)
        await ctx.sleep("2h")
        return found

    with Harness(with_helpers(job)) as bot:
        task = bot.submit("job")
        bot.skip("6m")
        bot.crash()
        bot.skip("3m")
        assert bot.posts() == []
        bot.skip("2m")
        assert bot.posts() == ["fallback"]
        assert (task.result(within="3h"), bot.tasks("slow")[0].result()) == ("fallback", "late")


def test_a_sync_gather_checks_its_timeout_and_waits_anew_after_a_retry():
    def job(ctx, payload):
        child = ctx.spawn("slow", None)
        with pytest.raises(ConfigError):
            ctx.gather(child, timeout="soon")
        return ctx.gather(child, timeout="40m")

    with Harness(with_helpers(job)) as bot:
        task = bot.submit("job")
        with pytest.raises(TaskFailed, match="did not all end in time"):
            task.result(within="45m")
        task.retry()
        assert task.result(within="1h") == ["late"]


@pytest.mark.parametrize("is_caught", [True, False])
def test_a_failed_child_stays_failed_only_for_a_parent_that_went_on(is_caught):
    async def job(ctx, payload):
        [found] = await ctx.gather(await ctx.spawn("flaky", None), return_exceptions=is_caught)
        await ctx.sleep("1h")
        return type(found).__name__

    with Harness(with_helpers(job, retries=0)) as bot:
        task = bot.submit("job")
        bot.tasks("flaky")[0].retry()
        if not is_caught:
            task.retry()
        assert task.result(within="2h") == ("TaskFailed" if is_caught else "float")


def shop(done, limit_s):
    async def job(ctx, payload):
        try:
            async with asyncio.timeout(limit_s):
                await ctx.step("stock", lambda: asyncio.sleep(0 if done else 60))
        except TimeoutError:
            await ctx.effect("refund", done.append, "refund")
        else:
            await ctx.effect("ship", done.append, "ship")
        await ctx.sleep("1h")

    return release(job)


def test_a_step_that_is_no_longer_cancelled_stops_the_task_and_a_rollback_keeps_its_path():
    done = []
    with Harness(shop(done, 10)) as bot:
        task = bot.submit("job")
        bot.deploy(shop(done, None))
        with pytest.raises(TaskFailed, match="has cancelled 'stock' before"):
            task.result(within="2h")
        bot.deploy(shop(done, 10))
        task.retry()
        task.result(within="2h")
        assert done == ["refund"]


def test_the_timeout_of_an_attempt_fixes_no_cancellation():
    async def job(ctx, payload):
        return await ctx.step("work", asyncio.sleep, 60 if ctx.attempt == 1 else 0, "done")

    with Harness(release(job, timeout=5)) as bot:
        assert bot.submit("job").result(within="5m") == "done"


@dataclass
class Basket:
    items: list = field(default_factory=list)
    tags: set = field(default_factory=set)
    notes: dict = field(default_factory=lambda: {"old": 1})
    total: int = 0


@pytest.mark.parametrize("item", ["tea", object(), Counter()], ids=["data", "object", "subclass"])
def test_what_a_step_changes_in_its_arguments_is_restored_or_stops_the_rerun(item):
    calls = []

    def fill(basket, log):
        log.append("called")
        basket.items.append(item)
        basket.tags.add("hot")
        basket.notes["new"] = basket.notes.pop("old")
        basket.total += 3

    async def job(ctx, payload):
        basket = Basket(items=[clock()])
        with ctx.may_differ():
            await ctx.step("fill", fill, basket, calls)
        await ctx.sleep("1h")
        return [basket.items[1:], sorted(basket.tags), basket.notes, basket.total]

    with Harness(release(job)) as bot:
        task = bot.submit("job")
        calls.append("by another task")
        if type(item) is not object:
            assert task.result(within="2h") == [[item], ["hot"], {"new": 1}, 3]
        else:
            with pytest.raises(TaskFailed, match="return the value from the step"):
                task.result(within="2h")
        assert calls == ["called", "by another task"]


def test_a_loop_may_poll_memory():
    async def job(ctx, payload):
        while not ctx.memory.get("paid"):
            await ctx.post("out", "please pay")
            await ctx.sleep("1d")
        await ctx.post("out", "thanks")
        ctx.memory["paid"] = False

    with Harness(with_helpers(job, concurrency=1)) as bot:
        task = bot.submit("job")
        bot.skip("30h")
        bot.submit("set", {"paid": True})
        task.result(within="1d")
        assert (bot.posts(), bot.memory("paid")) == (["please pay", "please pay", "thanks"], False)


@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.usefixtures("allow_races")
def test_the_approved_price_is_the_one_that_was_read_and_overwrites_no_newer_one(writes):
    async def job(ctx, payload):
        price = ctx.memory["price"]
        await ctx.post("out", f"Pay {price}?")
        await ctx.wait_for("approval")
        if writes:
            ctx.memory["price"] = price + 1
        await ctx.post("other", [price, ctx.memory["price"]])

    with Harness(with_helpers(job)) as bot:
        bot.submit("set", {"price": 40})
        task = bot.submit("job")
        bot.submit("set", {"price": 400})
        bot.skip("1h")
        task.signal("approval", True)
        assert (task.state, bot.posts("other")) == (("failed", []) if writes else ("done", [[40, 400]]))
        assert bot.memory("price") == 400


# A wait seals the history before it


def test_an_inserted_question_does_not_take_the_answer_to_the_open_one():
    async def old(ctx, payload):
        await ctx.post("out", "Refund?")
        await ctx.wait_for("approval")

    async def new(ctx, payload):
        await ctx.post("out", "Close the account?")
        await ctx.wait_for("approval")
        await ctx.post("other", "closed")
        await ctx.post("out", "Refund?")
        await ctx.wait_for("approval")

    bot, task = deployed(old, new)
    with bot, pytest.raises(TaskFailed, match="now asks something else"):
        task.result()


# Nothing new acts while a record is unexplained


def test_an_added_id_shifts_no_recorded_one_into_an_action():
    async def old(ctx, payload):
        order = await ctx.uuid()
        await ctx.post("out", str(order))
        await ctx.wait_for("approval")

    async def new(ctx, payload):
        await ctx.uuid()
        order = await ctx.uuid()
        await ctx.post("out", str(order))
        await ctx.wait_for("approval")
        await ctx.post("other", str(order))

    bot, task = deployed(old, new)
    with bot:
        assert task.state == "failed"
        task.retry()
        task.signal("approval", True)
        assert bot.posts("other") == bot.posts("out")


def test_a_half_finished_loop_over_a_set_tells_nobody_another_ones_result():
    directions = itertools.chain([1], itertools.repeat(-1))

    async def job(ctx, users):
        for user in users[:: next(directions)]:
            await ctx.post("out", [user, await ctx.step("fetch", echo, f"balance of {user}")])

    with Harness(release(job)) as bot:
        bot.crash(at="after step fetch")
        task = bot.submit("job", ["ann", "bob"])
        assert (task.state, bot.posts()) == ("failed", [])
        task.retry()
        assert bot.posts() == [["bob", "balance of bob"], ["ann", "balance of ann"]]


def test_a_patch_is_false_before_a_child_with_a_key():
    async def old(ctx, payload):
        await ctx.spawn("ship", 1, key="parcel")

    async def new(ctx, payload):
        await ctx.spawn("audit" if ctx.patched("audit") else "ship", 1, key="parcel")

    bot, task = deployed(old, new, "after spawn ship")
    with bot:
        assert (task.state, bot.posts()) == ("done", ["ship 1"])


def test_a_sibling_may_sleep_for_long_before_it_comes_to_its_record():
    async def job(ctx, payload):
        async def late():
            await asyncio.sleep(100)
            await ctx.effect("mail", echo, "late")

        async def other():
            await ctx.step("slow", asyncio.sleep, 120)
            return await ctx.effect("mail", echo, "other")

        return await asyncio.gather(late(), other())

    bot, task = deployed(job, job, "after step slow")
    with bot:
        assert task.result(within="10m") == [None, "other"]


@pytest.mark.parametrize("beat", ["post", "effect"])
def test_a_heartbeat_beside_a_step_neither_stops_a_rerun_nor_swallows_the_answer(beat):
    async def job(ctx, payload):
        work = asyncio.create_task(ctx.step("model", asyncio.sleep, 60, "answer"))
        while not work.done():
            with ctx.may_differ():
                await (ctx.post("out", f"busy {clock()}") if beat == "post" else ctx.effect("typing", echo, "on"))
            await asyncio.sleep(4)
        await ctx.post("out", await ctx.step("polish", echo, work.result()))

    bot, task = deployed(job, job, "after step model")
    with bot:
        task.result(within="1m")
        assert bot.posts()[-1] == "answer"


def test_ids_stay_with_their_branches_behind_a_lock_in_any_order():
    directions = itertools.chain([1], itertools.repeat(-1))

    async def job(ctx, payload):
        lock = asyncio.Lock()

        async def order(user):
            async with lock:
                made = [user, str(await ctx.uuid())]
                await ctx.post("out", made)
                return made

        return await asyncio.gather(*map(order, "abc"[:: next(directions)]))

    bot, task = deployed(job, job, "after post out#2")
    with bot:
        assert sorted(task.result(within="1m")) == sorted(bot.posts())


def test_an_apology_before_a_raise_does_not_swallow_the_answer():
    async def job(ctx, payload):
        if ctx.attempt == 1:
            with ctx.may_differ():
                await ctx.post("out", "sorry")
            raise ConnectionError
        else:
            await ctx.post("out", "answer")

    with Harness(release(job)) as bot:
        bot.submit("job").result(within="1m")
        assert bot.posts() == ["sorry", "answer"]


class Cart:
    def __init__(self):
        self.total = 40
        self.client = None

    async def discount(self):
        self.client = self.client or asyncio.Lock()
        self.total -= 10


@pytest.mark.parametrize("kind", ["step", "effect"])
def test_a_method_keeps_its_change_to_an_object_of_the_handler(kind):
    async def job(ctx, payload):
        cart = Cart()
        await getattr(ctx, kind)("discount", cart.discount)
        await ctx.post("out", cart.total)
        await ctx.sleep("1h")
        return cart.total

    bot, task = deployed(job, job, f"after {kind} discount")
    with bot:
        assert (task.result(within="2h"), bot.posts()) == (30, [30])


def test_nothing_of_a_shared_object_is_stored_with_a_task():
    shared = {"cache": {}}

    async def job(ctx, payload):
        await ctx.step("load", dict.update, shared["cache"], {"other user": "secret"})
        await ctx.sleep("1h")

    with Harness(release(job)) as bot:
        steps = bot._replica.engine.ledger.state.steps_of(bot.submit("job").id)
        assert steps
        assert not any(b"secret" in step.result for step in steps)


def test_a_fallback_that_has_acted_is_taken_again_after_one_of_its_steps_has_failed():
    done = []

    async def job(ctx, payload):
        try:
            await ctx.step("stock", lambda: 1 / (ctx.attempt - 1))
        except ZeroDivisionError:
            await ctx.effect("refund", done.append, "refund")
            await ctx.step("log", lambda: 1 / (ctx.attempt - 1))
        else:
            await ctx.effect("ship", done.append, "ship")

    with Harness(release(job)) as bot:
        bot.submit("job").result(within="1m")
        assert done == ["refund"]


@pytest.mark.parametrize("orders", [["tea", "mug"], [50101, 50102]])
def test_a_filter_that_a_deploy_adds_to_a_loop_drops_no_other_member(orders):
    async def old(ctx, orders):
        for order in orders:
            await ctx.post("out", f"shipped {order}")

    async def new(ctx, orders):
        for order in orders[1:]:
            await ctx.post("out", f"shipped {order}")

    with Harness(release(old)) as bot:
        bot.deploy(release(new), at="after post out")
        task = bot.submit("job", orders)
        assert task.state == "failed"
        task.retry(unrelated="out")
        assert bot.posts() == [f"shipped {order}" for order in orders]


def test_a_constant_that_a_deploy_removes_from_a_loop_gives_its_outcome_to_no_other():
    async def old(ctx, payload):
        for team in ("sales", "legal"):
            await ctx.effect("notify", echo, team)
            await ctx.sleep("1h")

    async def new(ctx, payload):
        for team in ("legal",):
            await ctx.effect("notify", echo, team)
            await ctx.sleep("1h")

    bot, task = deployed(old, new, "during sleep")
    with bot:
        assert task.state == "failed"


@pytest.mark.parametrize("then", ["cba", "bc"])
def test_a_loop_with_keys_may_change_its_order_and_lose_its_finished_items(then):
    lists, paid = itertools.chain(["abc"], itertools.repeat(then)), []

    async def job(ctx, payload):
        for item in next(lists):
            await ctx.effect(Effect("pay", key=item), paid.append, item)
        await ctx.step("summary", echo, None)

    bot, task = deployed(job, job, "after effect pay")
    with bot:
        assert (task.state, sorted(paid)) == ("done", ["a", "b", "c"])


async def shares_a_list(ctx):
    rows, limit = [], asyncio.Semaphore(2)

    async def load(rows, name):
        await asyncio.sleep(1)
        rows.append(name)

    async def one(name):
        async with limit:
            with ctx.may_differ():  # what `rows` holds by now depends on the other steps' speed
                await ctx.step("load", load, rows, name)

    await asyncio.gather(*map(one, "abc"))
    return rows


async def moves_an_item(ctx):
    item = {"done": False}
    board = {"todo": [item], "doing": []}
    await ctx.step("start", partial(lambda board: board["doing"].append(board["todo"].pop()), board))
    item["done"] = True
    return board


async def races_a_timer(ctx):
    report = asyncio.create_task(ctx.step("report", asyncio.sleep, 5))
    on_time, _ = await asyncio.wait([report], timeout=3)
    await report
    return bool(on_time)


async def counts_after_pauses(ctx):
    numbers = itertools.count()

    async def one(work_s, pause_s):
        await ctx.step("work", asyncio.sleep, work_s)
        await asyncio.sleep(pause_s)
        await ctx.effect("invoice", echo, number := next(numbers))
        return number

    return await asyncio.gather(one(1, 1), one(1.8, 0.5))


async def has_a_budget(ctx):
    number = 0
    try:
        async with asyncio.timeout(5):
            while True:
                number = await ctx.step("read", asyncio.sleep, 1.5, number + 1)
                await asyncio.sleep(1.6)
    except TimeoutError:
        return number


@pytest.mark.parametrize("work", [moves_an_item, shares_a_list, races_a_timer, counts_after_pauses, has_a_budget])
def test_steps_that_take_no_time_in_a_rerun_change_no_result(work):
    async def job(ctx, payload):
        result = await work(ctx)
        await ctx.post("out", result)
        await ctx.sleep("1h")
        return result

    with Harness(release(job)) as bot:
        assert [bot.submit("job").result(within="2h")] == bot.posts()


def test_a_skipped_round_gives_its_record_to_no_later_one():
    lists, loaded = iter([[1, 2, 3], [2, 3]]), []

    async def job(ctx, payload):
        for row in next(lists):
            await ctx.effect("load", loaded.append, row)

    bot, task = deployed(job, job, "after effect load#2")
    with bot:
        assert (task.state, loaded) == ("failed", [1, 2])


def test_a_schedule_that_is_renamed_while_it_is_made_is_not_made_twice():
    def reminds(name):
        async def job(ctx, payload):
            await ctx.schedule(name, "ship", every="1d")

        return job

    bot, task = deployed(reminds("daily"), reminds("morning"), "during step")
    with bot:
        assert task.state == "failed"


def test_an_error_that_was_posted_outlasts_the_failure_of_another_step():
    async def job(ctx, payload):
        try:
            verdict = await ctx.step("read", lambda: 1 / (ctx.attempt - 1))
        except ZeroDivisionError:
            verdict = "rejected"
        await ctx.post("out", verdict)
        await ctx.step("archive", lambda: 1 / (ctx.attempt - 1))
        return verdict

    with Harness(release(job)) as bot:
        assert [bot.submit("job").result(within="1m")] == bot.posts() == ["rejected"]


@pytest.mark.parametrize("style", ["method", "in a step"])
def test_members_in_another_order_are_each_served_once(style):
    directions, served = itertools.chain([1], itertools.repeat(-1)), []

    @dataclass
    class Contact:
        name: str

        async def serve(self):
            served.append(self.name)

    async def job(ctx, names):
        async def invite():
            for name in names[:: next(directions)]:
                with ctx.may_differ():
                    await ctx.effect("serve", lambda name, time: served.append(name), name, clock())

        if style == "in a step":
            return await ctx.step("invite", invite)
        for name in names[:: next(directions)]:
            await ctx.effect("serve", Contact(name).serve)

    with Harness(release(job)) as bot:
        bot.crash(at="before effect serve#3")
        assert (bot.submit("job", ["ann", "bob", "cyd"]).state, served) == ("done", ["ann", "bob", "cyd"])


@pytest.mark.parametrize("has_key", [False, True])
@pytest.mark.parametrize(("loop", "says"), [("for", "was for another item"), ("while", "give those calls keys")])
def test_a_loop_in_another_order_does_not_swap_the_results_of_equal_calls(loop, says, has_key):
    directions = itertools.chain([1], itertools.repeat(-1))

    async def job(ctx, users):
        async def tell(user):
            await ctx.post("out", [user, str(await ctx.uuid())], key=user if has_key else None)

        users = users[:: next(directions)]
        if loop == "for":
            for user in users:
                await tell(user)
        else:
            while users:
                await tell(users.pop(0))
        await ctx.sleep("1h")

    with Harness(release(job)) as bot, pytest.raises(TaskFailed, match=says):
        bot.submit("job", ["ann", "bob"]).result(within="2h")


def test_an_unfinished_step_does_not_change_a_shared_argument_twice():
    async def take(seats, seconds):
        seat = seats.pop()
        return await asyncio.sleep(seconds, seat)

    async def job(ctx, payload):
        seats = [1, 2, 3]
        return await asyncio.gather(ctx.step("quick", take, seats, 1), ctx.step("slow", take, seats, 5))

    bot, task = deployed(job, job, "after step quick")
    with bot, pytest.raises(TaskFailed, match="return the value from the step"):
        task.result()


def test_a_branch_that_has_posted_is_taken_again_after_memory_has_changed():
    async def job(ctx, payload):
        if not ctx.memory.get("is_over"):
            await ctx.post("out", "10 points")
            ctx.memory.counter("points").add(10)
        await ctx.sleep("1h")

    with Harness(with_helpers(job)) as bot:
        task = bot.submit("job")
        bot.submit("set", {"is_over": True})
        task.result(within="2h")
        assert bot.memory("points") == 10


def test_a_number_from_a_counter_that_the_handler_adds_to_outlasts_a_wait():
    async def job(ctx, delay):
        ctx.memory.counter("invoices").add(1)
        ctx.memory.list("names").append(delay)
        seen = [ctx.memory.counter("invoices").value, list(ctx.memory.list("names"))]
        await ctx.post("out", seen)
        await ctx.sleep(delay)
        return seen

    with Harness(release(job)) as bot:
        task = bot.submit("job", "1h")
        bot.submit("job", "1s").result(within="1m")
        assert task.result(within="2h") == bot.posts()[0] == [1, ["1h"]]
        assert (bot.memory("invoices"), bot.memory("names")) == (2, ["1s", "1h"])

"""A task may not overwrite shared memory that it has read, or take from it, if another task could do the same."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.features.memory.shop import echo, filled, refusal_of, shop
from tests.runtime.harness import Lab, run

from actonce import Concurrency
from actonce.model.run import RULES_VERSION
from actonce.testing import Harness

ONE_FOR_EACH_USER = Concurrency(1, key=lambda user: user)


def add_to_register(memory):
    memory["balance"] += 1


def add_to_missing_register(memory):
    memory["visits"] = memory.get("visits", 0) + 1


def put_with_ttl(memory):
    memory.put("balance", memory.get("balance", returns=int) + 1, ttl="1h")


def add_to_field(memory):
    memory.map("stock")["tea"] -= 1


def rewrite_all_fields(memory):
    stock = memory.map("stock")
    for item, count in stock.items():
        stock[item] = count * 2


def pop_item(memory):
    return memory.list("vouchers").pop(0)


def pop_field(memory):
    return memory.map("stock").pop("tea")


def read_and_delete_field(memory):
    count = memory.map("stock")["tea"]
    del memory.map("stock")["tea"]
    return count


def read_and_delete_register(memory):
    balance = memory["balance"]
    del memory["balance"]
    return balance


OVERWRITES = [add_to_register, add_to_missing_register, put_with_ttl, add_to_field, rewrite_all_fields]
TAKES = [pop_item, pop_field, read_and_delete_field, read_and_delete_register]


def on_shared_memory(use):
    async def handler(ctx, _):
        return use(ctx.memory)

    return handler


async def deposit(ctx, _):
    balance = ctx.memory["balance"]
    await asyncio.sleep(1)
    ctx.memory["balance"] = balance + 1


async def give_voucher(ctx, _):
    voucher = ctx.memory.list("vouchers").pop(0)
    await asyncio.sleep(1)
    return voucher


def two_at_once(bot, **terms):
    tasks = [bot.submit("job", "ann", run=False, **terms) for _ in range(2)]
    return [task.result(within="1m") for task in tasks]


# Refusals


@pytest.mark.parametrize("use", OVERWRITES)
def test_an_overwrite_is_refused_with_its_cures(run_agent, use):
    bot = filled(run_agent, shop(on_shared_memory(use)))
    message = refusal_of(bot.submit("job"))
    for cure in ("ctx.memory.counter", "ctx.conversation", "concurrency=1", "@agent.merge(", "if key not in cache"):
        assert cure in message
    assert (bot.memory("balance"), bot.memory("visits"), bot.memory("stock")) == (10, None, {"tea": 3})


@pytest.mark.parametrize("use", TAKES)
def test_taking_is_refused_with_its_cures(run_agent, use):
    bot = filled(run_agent, shop(on_shared_memory(use)))
    message = refusal_of(bot.submit("job"))
    for cure in ("conversation=", "concurrency=1", "`del`"):
        assert cure in message
    assert (bot.memory("balance"), bot.memory("vouchers"), bot.memory("stock")) == (10, ["A", "B"], {"tea": 3})


@pytest.mark.parametrize("use", [add_to_register, pop_item])
def test_the_refusal_comes_at_the_write_and_is_not_retried(run_agent, use):
    attempts = []

    async def pay(ctx, _):
        attempts.append(ctx.attempt)
        use(ctx.memory)
        await ctx.post("out", "paid")

    bot = filled(run_agent, shop(pay, retries=5))
    refusal_of(bot.submit("job"))
    assert (attempts, bot.posts()) == ([1], [])


def test_the_refusal_names_the_map_but_not_its_field(run_agent):
    async def cancel(ctx, _):
        ctx.memory.map("orders").pop("ann@example.com")

    message = refusal_of(filled(run_agent, shop(cancel)).submit("job"))
    assert "a field of 'orders'" in message
    assert "example.com" not in message


@pytest.mark.parametrize("handler", [deposit, give_voucher])
@pytest.mark.parametrize("limit", [2, Concurrency(2, key=str)], ids=["kind", "key"])
def test_a_limit_of_two_is_no_cure(run_agent, handler, limit):
    bot = filled(run_agent, shop(handler, concurrency=limit))
    assert "concurrency=1" in refusal_of(bot.submit("job", "ann"))


def test_a_turn_may_not_overwrite_what_other_conversations_share(run_agent):
    bot = filled(run_agent, shop(deposit))
    assert "is overwritten" in refusal_of(bot.submit("job", conversation="ann"))


def test_a_limit_for_each_key_does_not_allow_an_overwrite(run_agent):
    bot = filled(run_agent, shop(deposit, concurrency=ONE_FOR_EACH_USER))
    assert "is overwritten" in refusal_of(bot.submit("job", "ann"))


@pytest.mark.parametrize("use", [add_to_register, pop_item])
def test_a_sync_handler_is_refused(run_agent, use):
    bot = filled(run_agent, shop(lambda ctx, _: use(ctx.memory)))
    assert "concurrency=1" in refusal_of(bot.submit("job"))


# The cures give the right result to two tasks at once


def test_one_task_at_a_time_loses_no_deposit(run_agent):
    bot = filled(run_agent, shop(deposit, concurrency=1))
    two_at_once(bot)
    assert bot.memory("balance") == 12


@pytest.mark.parametrize("limit", [1, ONE_FOR_EACH_USER], ids=["kind", "key"])
def test_one_task_at_a_time_gives_each_voucher_once(run_agent, limit):
    assert sorted(two_at_once(filled(run_agent, shop(give_voucher, concurrency=limit)))) == ["A", "B"]


def test_turns_give_each_voucher_once(run_agent):
    assert two_at_once(filled(run_agent, shop(give_voucher)), conversation="desk") == ["A", "B"]


@pytest.mark.parametrize("use", OVERWRITES + TAKES)
def test_a_conversations_own_memory_allows_every_use(run_agent, use):
    async def turn(ctx, _):
        use(ctx.conversation)

    assert filled(run_agent, shop(turn)).submit("job", conversation="ann").state == "done"


@pytest.mark.parametrize("use", OVERWRITES + TAKES)
def test_one_task_at_a_time_allows_every_use(run_agent, use):
    assert filled(run_agent, shop(on_shared_memory(use), concurrency=1)).submit("job").state == "done"


@pytest.mark.parametrize("use", TAKES)
def test_a_turn_may_take_in_every_way(run_agent, use):
    assert filled(run_agent, shop(on_shared_memory(use))).submit("job", conversation="desk").state == "done"


def with_merge(agent, pattern):
    @agent.merge(pattern)
    async def unite(ctx, conflict):
        return sorted({item for version in conflict.values for item in version.value})

    return agent


async def add_to_cart(ctx, item):
    ctx.memory["cart"] = [*ctx.memory["cart"], item]
    await asyncio.sleep(1)


def test_a_merge_keeps_both_updates(run_agent):
    bot = filled(run_agent, with_merge(shop(add_to_cart), "car*"))
    bot.submit("job", "jam", run=False)
    bot.submit("job", "oil")
    bot.skip("1m")
    assert bot.memory("cart") == ["jam", "oil", "tea"]


def test_a_merge_of_another_name_is_no_cure(run_agent):
    bot = filled(run_agent, with_merge(shop(add_to_cart), "wishes"))
    assert "@agent.merge('cart')" in refusal_of(bot.submit("job", "jam"))


@pytest.mark.parametrize(("overlap", "hours"), [("skip", 3), ("queue", 3), ("allow", None)])
def test_a_scheduled_job_may_overwrite_unless_its_occurrences_overlap(run_agent, overlap, hours):
    agent = new_agent("clock")

    @agent.every("1h", overlap=overlap)
    async def tick(ctx, _):
        ctx.memory["hours"] = ctx.memory.get("hours", 0) + 1
        await ctx.sleep("1m")

    bot = run_agent(agent, schedules=True)
    bot.skip("3h")
    assert bot.memory("hours") == hours


# A waiting task gives up its place

WAITS = {
    "sleep": lambda ctx: ctx.sleep("1h"),
    "wait_for": lambda ctx: ctx.wait_for("go"),
    "next_call": lambda ctx: ctx.next_call("go"),
    "first": lambda ctx: ctx.first(go=ctx.wait_for("go"), late=ctx.sleep("1h")),
}


@pytest.mark.parametrize("use", [add_to_register, pop_item])
@pytest.mark.parametrize("wait", WAITS)
def test_a_wait_after_the_change_is_refused(run_agent, use, wait):
    async def job(ctx, _):
        use(ctx.memory)
        await WAITS[wait](ctx)

    bot = filled(run_agent, shop(job, concurrency=1))
    assert "after the last wait, or in a child task" in refusal_of(bot.submit("job"))


@pytest.mark.parametrize("in_step", [False, True])
def test_a_wait_between_the_read_and_the_write_is_refused(run_agent, in_step):
    async def job(ctx, _):
        async def read():
            return ctx.memory["balance"]

        balance = await (ctx.step("read", read) if in_step else read())
        await ctx.sleep("1h")
        ctx.memory["balance"] = balance + 1

    bot = filled(run_agent, shop(job, concurrency=1))
    assert "after the last wait, or in a child task" in refusal_of(bot.submit("job"))


def test_a_turn_gives_up_its_place_while_it_waits_for_a_message(run_agent):
    async def job(ctx, _):
        ctx.memory["balance"] += 1
        await ctx.next_message(timeout="1m")

    bot = filled(run_agent, shop(job, concurrency=1))
    assert "after the last wait, or in a child task" in refusal_of(bot.submit("job", conversation="bob"))


def test_a_read_after_the_last_wait_loses_no_deposit(run_agent):
    async def job(ctx, _):
        await ctx.sleep("10s")
        await deposit(ctx, None)

    bot = filled(run_agent, shop(job, concurrency=1), strict=True)
    two_at_once(bot)
    assert bot.memory("balance") == 12


def test_a_child_may_take_for_a_parent_that_waits(run_agent):
    async def job(ctx, _):
        [voucher] = await ctx.gather(await ctx.spawn("take", None))
        await ctx.sleep("10s")
        return voucher

    agent = shop(job)
    agent.task("take", concurrency=1)(give_voucher)
    assert sorted(two_at_once(filled(run_agent, agent))) == ["A", "B"]


def test_a_task_keeps_its_place_while_it_gathers(run_agent):
    async def job(ctx, _):
        balance = ctx.memory["balance"]
        await ctx.gather(await ctx.spawn("echo", None, delay="10s"))
        ctx.memory["balance"] = balance + 1

    bot = filled(run_agent, shop(job, concurrency=1))
    two_at_once(bot)
    assert bot.memory("balance") == 12


def test_a_turn_may_wait_after_its_pop(run_agent):
    async def job(ctx, _):
        voucher = ctx.memory.list("vouchers").pop(0)
        await ctx.sleep("10s")
        return voucher

    assert two_at_once(filled(run_agent, shop(job)), conversation="desk") == ["A", "B"]


# Replays


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("limit", [None, 1])
def test_a_read_inside_a_step_counts_also_if_the_step_is_replayed(run_agent, crashes, limit):
    reads = []

    async def job(ctx, _):
        async def read():
            reads.append(ctx.attempt)
            return ctx.memory["balance"]

        ctx.memory["balance"] = await ctx.step("read", read) + 1

    bot = filled(run_agent, shop(job, concurrency=limit))
    if crashes:
        bot.crash("after step read")
    task = bot.submit("job")
    if limit is None:
        assert "is overwritten" in refusal_of(task)
    else:
        task.result(within="1m")
    assert (reads, bot.memory("balance")) == ([1], 10 if limit is None else 11)


def test_a_cache_is_filled_although_a_replayed_step_has_read_the_new_value(run_agent):
    async def job(ctx, _):
        async def convert():
            return ctx.memory["rate"] * 100

        if "rate" not in ctx.memory:
            ctx.memory["rate"] = await ctx.step("fetch", echo, 2)
        price = await ctx.step("convert", convert)
        await ctx.sleep("1h")
        return price

    assert filled(run_agent, shop(job)).submit("job").result(within="2h") == 200


@pytest.mark.parametrize("version", [RULES_VERSION - 1, RULES_VERSION])
@pytest.mark.parametrize("use", [add_to_missing_register, pop_item])
def test_a_task_that_began_under_an_earlier_mesh_version_is_not_refused(version, use):
    async def scenario():
        agent = new_agent("shop", guard="available")
        agent.task("job")(on_shared_memory(use))
        agent.task("fill")(on_shared_memory(lambda memory: memory.list("vouchers").append("A")))
        lab = Lab(agent, version=version)
        await lab.form()
        await lab.outcome("fill")
        is_ok, _ = await lab.outcome("job")
        assert is_ok == (version < RULES_VERSION)

    run(scenario)


# Correct programs, of a kind without a limit or a conversation


async def fills_a_cache(ctx, _):
    rates = ctx.memory.map("rates")
    if "usd" not in rates:
        rates["usd"] = await ctx.step("fetch", echo, 2)
    return rates["usd"] == 2


async def fills_a_register_that_expires(ctx, _):
    if "token" not in ctx.memory:
        ctx.memory.put("token", await ctx.step("log in", echo, "abc"), ttl="1h")
    return ctx.memory["token"] == "abc"


async def sets_a_value_without_reading_it(ctx, _):
    ctx.memory["balance"] = 0
    return ctx.memory["balance"] == 0


async def changes_what_it_has_written_itself(ctx, _):
    ctx.memory["progress"] = 0
    for _ in range(3):
        ctx.memory["progress"] += 1
    return ctx.memory["progress"] == 3


async def derives_one_register_from_another(ctx, _):
    ctx.memory["report"] = f"The balance is {ctx.memory['balance']}."
    return ctx.memory["report"] == "The balance is 10."


async def reads_one_field_and_writes_another(ctx, _):
    stock = ctx.memory.map("stock")
    stock["jam"] = stock["tea"]
    return dict(stock) == {"jam": 3, "tea": 3}


async def adds_a_field_after_reading_all_others(ctx, _):
    stock = ctx.memory.map("stock")
    stock[ctx.task] = sum(stock.values())
    return stock[ctx.task] == 3


async def resets_every_field(ctx, _):
    stock = ctx.memory.map("stock")
    for item in list(stock):
        stock[item] = 0
    return dict(stock) == {"tea": 0}


async def deletes_what_it_has_not_read(ctx, _):
    if "tea" in ctx.memory.map("stock"):
        del ctx.memory.map("stock")["tea"]
    del ctx.memory["balance"]
    return not ctx.memory.map("stock") and "balance" not in ctx.memory


async def counts_and_reads_the_count(ctx, _):
    visits = ctx.memory.counter("visits")
    before = visits.value
    visits.add(1)
    return visits.value == before + 1


async def moves_a_member_between_sets(ctx, _):
    waiting, served = ctx.memory.set("waiting"), ctx.memory.set("served")
    waiting.add("ann")
    for name in list(waiting):
        waiting.discard(name)
        served.add(name)
    return (list(waiting), list(served)) == ([], ["ann"])


async def rewrites_a_text(ctx, _):
    notes = ctx.memory.text("notes")
    notes.set(await ctx.step("tidy", echo, f"{notes}Buy tea.\n"))
    return str(notes) == "Buy tea.\n"


async def keeps_the_latest_items_of_a_list(ctx, _):
    vouchers = ctx.memory.list("vouchers")
    vouchers.append(vouchers[-1] + "2")
    vouchers.trim(2)
    return list(vouchers) == ["B", "B2"]


async def takes_back_its_own_item(ctx, _):
    vouchers = ctx.memory.list("vouchers")
    vouchers.append("C")
    return vouchers.pop() == "C"


async def reads_before_a_wait_and_writes_elsewhere(ctx, _):
    balance = ctx.memory["balance"]
    await ctx.sleep("1h")
    ctx.memory.list("statements").append(balance)
    return list(ctx.memory.list("statements")) == [10]


@pytest.mark.parametrize(
    "program",
    [
        fills_a_cache,
        fills_a_register_that_expires,
        sets_a_value_without_reading_it,
        changes_what_it_has_written_itself,
        derives_one_register_from_another,
        reads_one_field_and_writes_another,
        adds_a_field_after_reading_all_others,
        resets_every_field,
        deletes_what_it_has_not_read,
        counts_and_reads_the_count,
        moves_a_member_between_sets,
        rewrites_a_text,
        keeps_the_latest_items_of_a_list,
        takes_back_its_own_item,
        reads_before_a_wait_and_writes_elsewhere,
    ],
)
@pytest.mark.parametrize("crashes", [False, True])
def test_a_correct_program_is_not_stopped(run_agent, program, crashes):
    bot = filled(run_agent, shop(program))
    if crashes:
        bot.crash("before return job")
    assert bot.submit("job").result(within="2h") is True


# Counters and sets


def check_a_limit(memory):
    if memory.counter("spent").value < 100:
        memory.counter("spent").add(60)


def add_and_then_check(memory):
    memory.counter("spent").add(60)
    return memory.counter("spent").value <= 100


def claim_a_member(memory):
    if "order-7" not in memory.set("paid"):
        memory.set("paid").add("order-7")


def count_the_seats(memory):
    if len(memory.set("guests")) < 1:
        memory.set("guests").add("ann")


def only_add(memory):
    memory.counter("spent").add(60)
    memory.set("paid").add("order-7")
    memory.set("paid").discard("order-6")


def read_others(memory):
    memory.counter("reports").add(1)
    return [memory.counter("spent").value, sorted(memory.set("paid"))]


def warnings_of(work, caplog, store="memory", **options):
    agent = new_agent("shop")

    @agent.task("pay", **options)
    async def pay(ctx, user):
        return work(getattr(ctx, store))

    with Harness(agent) as bot:
        for user in ("ann", "bob"):
            bot.submit("pay", user).result()
    return [text for text in caplog.messages if "both can pass a limit" in text]


@pytest.mark.parametrize("work", [check_a_limit, add_and_then_check, claim_a_member, count_the_seats])
def test_the_log_warns_once_of_a_check_that_two_tasks_can_pass(work, caplog):
    (warning,) = warnings_of(work, caplog)
    assert warning.startswith("kind 'pay' reads the shared ")


@pytest.mark.parametrize(
    ("work", "options"),
    [
        (only_add, {}),
        (read_others, {}),
        (check_a_limit, {"concurrency": 1}),
        (claim_a_member, {"concurrency": ONE_FOR_EACH_USER}),
        (check_a_limit, {"store": "conversation", "conversation": lambda user: "all"}),
    ],
)
def test_no_warning_without_such_a_check(work, options, caplog):
    assert warnings_of(work, caplog, **options) == []


async def checks_changes_and_waits(ctx, user):
    check_a_limit(ctx.memory)
    await ctx.sleep("1h")


async def checks_waits_and_changes(ctx, user):
    is_free = user not in ctx.memory.set("guests")
    await ctx.sleep("1h")
    if is_free:
        ctx.memory.set("guests").add(user)


async def waits_and_then_checks(ctx, user):
    await ctx.sleep("1h")
    check_a_limit(ctx.memory)


@pytest.mark.parametrize(
    ("handler", "warns"),
    [(checks_changes_and_waits, True), (checks_waits_and_changes, True), (waits_and_then_checks, False)],
)
def test_a_limit_of_one_task_does_not_protect_a_check_before_a_wait(handler, warns, caplog):
    agent = new_agent("shop")
    agent.task("pay", concurrency=1)(handler)
    with Harness(agent) as bot:
        bot.submit("pay", "ann").result(within="2h")
    assert ("both can pass a limit" in caplog.text) == warns

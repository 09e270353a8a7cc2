"""A task that fails or is cancelled keeps the writes before its last side effect, and a retry counts none twice."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, Effect, NonRetryable, SinkRefused, TaskFailed

ADA = ("turn", "ada")
LARGE = "x" * 300_000
down = set()


@pytest.fixture(autouse=True)
def service_is_down():
    down.clear()
    down.add("receipt")


async def service(name, *_):
    if name in down:
        raise NonRetryable(f"{name} is down")


async def declined():
    raise SinkRefused("declined", permanent=True)


def shop(work, **options):
    """Its turns are those of one conversation. A turn with a text runs that as code, and any other runs `work`."""
    agent = new_agent("shop")
    for name in ("bank", "desk"):
        agent.sink(name, CallableSink(lambda body, key: "sent"))

    @agent.task("turn", conversation=lambda _: "ada", retries=0, **options)
    async def turn(ctx, code):
        return exec(code, {"c": ctx.conversation, "m": ctx.memory}) if code else await work(ctx)

    @agent.task("pay", retries=0)
    async def pay(ctx, plan):
        if "wait" in plan:
            await ctx.sleep("1h")
        if "post" in plan:
            await ctx.post("bank", "child")
        if "fail" in plan:
            raise NonRetryable("the child fails")

    return agent


def repaired(task, **options):
    down.clear()
    task.retry(**options)
    return task.result()


async def withdraw(ctx):
    balance = ctx.conversation.get("balance", 100)
    if balance < 100:
        return "refused"
    ctx.conversation["balance"] = balance - 100
    await ctx.post("bank", {"euros": 100, "left": ctx.conversation["balance"]})
    ctx.conversation.counter("receipts").add(1)
    await ctx.step("receipt", service, "receipt")
    return ctx.conversation["balance"]


def test_a_wallet_pays_its_balance_once(run_agent):
    bot = run_agent(shop(withdraw))
    assert bot.submit("turn").state == "failed"
    assert bot.submit("turn").result() == "refused"
    assert len(bot.posts("bank")) == 1
    assert bot.memory("receipts", conversation=ADA) is None  # that write came after the payment


def test_a_retry_reads_the_old_balance_up_to_its_payment_and_then_the_new_one(run_agent):
    bot = run_agent(shop(withdraw))
    failed = bot.submit("turn")
    bot.submit("turn", "c['balance'] += 50").result()
    assert repaired(failed) == 50
    assert (bot.memory("balance", conversation=ADA), bot.memory("receipts", conversation=ADA)) == (50, 1)
    assert len(bot.posts("bank")) == 1


WRITES = {
    # The setup, the task's write, what another task does after the failure, and the value after each of the last two.
    "register": ("m['x'] = 1", "m['x'] = 2", "m['x'] = 3", 2, 3),
    "deleted register": ("m['x'] = 1", "del m['x']", "m['x'] = 3", None, 3),
    "large register": (f"m['x'] = 'y' * {len(LARGE)}", f"m['x'] = 'x' * {len(LARGE)}", "m['x'] = 3", LARGE, 3),
    "counter": ("m.counter('x').add(1)", "m.counter('x').add(10)", "m.counter('x').add(100)", 11, 111),
    "counter that is cleared": ("m.counter('x').add(1)", "m.counter('x').add(10)", "m.counter('x').clear()", 11, None),
    "cleared counter": ("m.counter('x').add(1)", "m.counter('x').clear()", "m.counter('x').add(5)", None, 5),
    "field": ("m.map('x')['a'] = 1", "m.map('x')['b'] = 2", "del m.map('x')['b']", {"a": 1, "b": 2}, {"a": 1}),
    "cleared map": ("m.map('x')['a'] = 1", "m.map('x').clear()", "m.map('x')['a'] = 2", None, {"a": 2}),
    "member": ("m.set('x').add('a')", "m.set('x').add('b')", "m.set('x').discard('b')", ["a", "b"], ["a"]),
    "item": ("m.list('x').append(1)", "m.list('x').append(2)", "m.list('x').append(3)", [1, 2], [1, 2, 3]),
    "item that is popped": ("m.list('x').append(1)", "m.list('x').append(2)", "m.list('x').pop()", [1, 2], [1]),
    "pop": ("m.list('x').append(1); m.list('x').append(2)", "m.list('x').pop(0)", "m.list('x').append(3)", [2], [2, 3]),
    "cleared list": ("m.list('x').append(1)", "m.list('x').clear()", "m.list('x').append(3)", None, [3]),
    "trim": (
        "m.list('x').append(1)",
        "m.list('x').append(2); m.list('x').trim(1)",
        "m.list('x').append(3)",
        [2],
        [2, 3],
    ),
    "appended text": ("m.text('x').set('a')", "m.text('x').append('b')", "m.text('x').append('c')", "ab", "abc"),
    "rewritten text": ("m.text('x').set('a\\n')", "m.text('x').set('b\\n')", "m.text('x').append('c')", "b\n", "b\nc"),
}
READS = {
    "regi": "m.get('x', '')",
    "coun": "m.counter('x').value",
    "fiel": "dict(m.map('x'))",
    "map": "dict(m.map('x'))",
    "memb": "list(m.set('x'))",
    "text": "str(m.text('x'))",
}


@pytest.mark.parametrize("is_shared", [False, True], ids=["conversation", "shared"])
@pytest.mark.parametrize("name", WRITES)
def test_each_write_counts_once_and_the_retry_reads_what_the_first_run_has_read(run_agent, name, is_shared):
    setup, write, meanwhile, kept, at_end = WRITES[name]
    read = next((code for word, code in READS.items() if word in name), "[list(m.list('x')), len(m.list('x'))]")
    if is_shared and "register" in name:
        read = "'x' in m"
    elif is_shared and ("field" in name or "map" in name):
        read = "list(m.map('x'))"
    seen = []

    async def work(ctx):
        names = {"m": ctx.memory if is_shared else ctx.conversation}
        before = eval(read, names)
        exec(write, names)
        seen.append([before, eval(read, names)])
        await ctx.post("bank", seen[-1])
        await ctx.step("receipt", service, "receipt")

    bot = run_agent(shop(work))
    prefix = "" if is_shared else "m = c; "
    where = {} if is_shared else {"conversation": ADA}
    bot.submit("turn", prefix + setup).result()
    failed = bot.submit("turn")
    assert (failed.state, bot.memory("x", **where)) == ("failed", kept)
    bot.submit("turn", prefix + meanwhile).result()
    bot.crash()
    failed.retry()
    assert failed.state == "failed"
    repaired(failed)
    assert bot.memory("x", **where) == at_end
    assert seen == [seen[0]] * 3
    assert len(bot.posts("bank")) == 1


async def post_in_a_step(ctx):
    async def send():
        await ctx.post("bank", 1)

    await ctx.step("send", send)


async def declined_effect(ctx):
    await ctx.effect("charge", declined)


async def refused_approval(ctx):
    await ctx.post("desk", "May I?")
    await ctx.wait_for("approval", timeout="1m")


async def payment_before_the_question(ctx):
    await ctx.post("bank", 1)
    await refused_approval(ctx)


def child(plan):
    async def spawn(ctx):
        await ctx.gather(await ctx.spawn("pay", plan))

    return spawn


@pytest.mark.parametrize(
    ("act", "is_kept"),
    [
        pytest.param(lambda ctx: ctx.step("look", service, "look"), False, id="step"),
        pytest.param(lambda ctx: ctx.post("bank", 1), True, id="post"),
        pytest.param(lambda ctx: ctx.effect("charge", service, "charge"), True, id="effect"),
        pytest.param(post_in_a_step, True, id="post in a step"),
        pytest.param(declined_effect, False, id="refused effect"),
        pytest.param(lambda ctx: ctx.effect(Effect("charge", on_doubt="skip"), service, "receipt"), True, id="doubt"),
        pytest.param(refused_approval, False, id="question"),
        pytest.param(payment_before_the_question, True, id="payment before a question"),
        pytest.param(child("post"), True, id="child"),
        pytest.param(lambda ctx: ctx.spawn("pay", "wait post"), True, id="child that goes on"),
        pytest.param(child("fail"), False, id="child that has failed"),
        pytest.param(child("post fail"), True, id="child that has acted and failed"),
    ],
)
def test_only_a_side_effect_that_may_have_happened_keeps_a_write(run_agent, act, is_kept):
    async def work(ctx):
        ctx.memory.counter("orders").add(1)
        await act(ctx)
        raise NonRetryable("the end")

    bot = run_agent(shop(work))
    task = bot.submit("turn")
    bot.skip("2m")
    assert (task.state, bot.memory("orders")) == ("failed", 1 if is_kept else None)


@pytest.mark.parametrize("wait", ["5s", "1h"], ids=["running", "suspended"])
def test_a_cancelled_task_keeps_its_writes_without_running_again(run_agent, wait):
    async def work(ctx):
        ctx.memory.list("log").append("paid")
        await ctx.post("bank", 1)
        ctx.memory.list("log").append("shipped")
        await ctx.wait_for("parcel")

    bot = run_agent(shop(work))
    task = bot.submit("turn")
    bot.skip(wait)
    task.cancel()
    assert (task.state, bot.memory("log")) == ("cancelled", ["paid"])
    task.retry()
    task.signal("parcel")
    assert (task.state, bot.memory("log")) == ("done", ["paid", "shipped"])


def test_a_task_whose_kind_is_gone_keeps_its_writes_when_it_is_cancelled(run_agent):
    async def work(ctx):
        ctx.memory.counter("paid").add(1)
        await ctx.post("bank", 1)
        await ctx.sleep("1d")

    bot = run_agent(shop(work))
    task = bot.submit("turn")
    bot.skip("1m")
    other = new_agent("shop")
    other.task("other")(service)
    bot.deploy(other)
    task.cancel()
    assert (task.state, bot.memory("paid")) == ("cancelled", 1)


def test_each_failure_keeps_what_it_has_added(run_agent):
    async def work(ctx):
        for number in range(4):
            ctx.conversation.counter("paid").add(10**number)
            ctx.conversation.list("log").append(number)
            await ctx.post("bank", [ctx.conversation.counter("paid").value, len(ctx.conversation.list("log"))])
            await ctx.step("check", service, f"check {number}")

    down.update(f"check {number}" for number in range(4))
    bot = run_agent(shop(work))
    task = bot.submit("turn")
    for number in range(4):
        assert bot.memory("log", conversation=ADA) == [one for paid in range(number) for one in (paid, "x")] + [number]
        bot.submit("turn", "c.list('log').append('x')").result()
        down.discard(f"check {number}")
        task.retry()
    assert (task.state, bot.memory("paid", conversation=ADA)) == ("done", 1111)
    assert bot.posts("bank") == [[1, 1], [11, 3], [111, 5], [1111, 7]]


def test_a_retry_keeps_its_own_writes_and_not_those_that_a_failure_has_dropped(run_agent):
    async def work(ctx):
        ctx.conversation["balance"] = ctx.conversation.get("balance", 100) - 10
        await ctx.gather(await ctx.spawn("charge", None))
        await ctx.step("receipt", service, "receipt")

    agent = shop(work)

    @agent.task("charge", retries=0)
    async def charge(ctx, _):
        await ctx.step("card", service, "card")

    down.add("card")
    bot = run_agent(agent)
    task = bot.submit("turn")
    assert (task.state, bot.memory("balance", conversation=ADA)) == ("failed", None)
    bot.submit("turn", "c['balance'] = 150").result()
    down.discard("card")
    bot.task(f"charge/{task.id}>#1").retry()
    task.retry()
    assert (task.state, bot.memory("balance", conversation=ADA)) == ("failed", 140)


def test_a_failed_attempt_keeps_nothing(run_agent):
    agent = shop(None)
    seen = []

    @agent.task("order", retries=2)
    async def order(ctx, _):
        seen.append(ctx.memory.counter("orders").value)
        ctx.memory.counter("orders").add(1)
        await ctx.post("bank", 1)
        raise OSError

    bot = run_agent(agent)
    with pytest.raises(TaskFailed):
        bot.submit("order").result(within="10m")
    assert (seen, bot.memory("orders")) == ([0, 0, 0], 1)


def deployed(before="", after=""):
    async def work(ctx):
        exec(before, {"c": ctx.conversation})
        await ctx.post("bank", 100)
        exec(after, {"c": ctx.conversation})
        await ctx.step("receipt", service, "receipt")

    return shop(work)


DEBIT = "c['balance'] -= 100; c.counter('debits').add(1)"
FEE = "c['balance'] -= 1"


@pytest.mark.parametrize(
    ("before", "after", "balance", "audits"),
    [
        pytest.param("", DEBIT, 50, None, id="moves the write behind the payment"),
        pytest.param("", "", 50, None, id="removes it"),
        pytest.param(DEBIT + "; c.counter('audits').add(1)", "", 50, 1, id="adds another"),
        pytest.param(DEBIT, FEE, 49, None, id="adds a fee"),
    ],
)
def test_a_write_counts_once_after_a_deploy(run_agent, before, after, balance, audits):
    bot = run_agent(deployed(DEBIT))
    bot.submit("turn", "c['balance'] = 100").result()
    failed = bot.submit("turn")
    bot.submit("turn", "c['balance'] += 50").result()
    bot.deploy(deployed(before, after))
    repaired(failed)
    memory = [bot.memory(name, conversation=ADA) for name in ("balance", "debits", "audits")]
    assert (memory, bot.posts("bank")) == ([balance, 1, audits], [100])


@pytest.mark.parametrize("deposit", [0, 50])
def test_a_retry_does_not_overwrite_a_deposit_with_what_it_computed_before_its_payment(run_agent, deposit):
    async def work(ctx):
        balance = ctx.conversation["balance"] = ctx.conversation.get("balance", 101) - 100
        await ctx.post("bank", 100)
        await ctx.step("receipt", service, "receipt")
        ctx.conversation["balance"] = balance - 1

    bot = run_agent(shop(work))
    failed = bot.submit("turn")
    bot.submit("turn", f"c['balance'] += {deposit}").result()
    if deposit:
        with pytest.raises(TaskFailed, match="read it again after the side effect"):
            repaired(failed)
        assert bot.memory("balance", conversation=ADA) == 51
    repaired(failed, accept_differences=bool(deposit))
    assert bot.memory("balance", conversation=ADA) == 0


def test_a_write_in_a_parallel_branch_counts_once(run_agent):
    async def work(ctx):
        async def count():
            await asyncio.sleep(1)
            ctx.memory.counter("orders").add(1)

        async def pay():
            await ctx.step("slow", asyncio.sleep, 2)  # a replay does not wait here
            await ctx.post("bank", 1)

        await asyncio.gather(count(), pay())
        await ctx.step("receipt", service, "receipt")

    bot = run_agent(shop(work))
    failed = bot.submit("turn")
    assert bot.memory("orders") == 1
    repaired(failed)
    assert bot.memory("orders") == 1


def test_a_long_loop_notes_each_write_once(run_agent):
    async def work(ctx):
        for number in range(200):
            ctx.memory.list("log").append(f"{number:01000}")
            await ctx.post("bank", number)
            if number % 20 == 0:
                await ctx.sleep("1m")
        await ctx.step("receipt", service, "receipt")

    bot = run_agent(shop(work))
    failed = bot.submit("turn")
    bot.skip("1h")
    assert (failed.state, len(bot.memory("log"))) == ("failed", 200)
    steps = bot._replica.engine.ledger.view_of(failed.id).steps_of(failed.id)
    assert sum(len(step.result) for step in steps if step.name.endswith("\0writes")) < 250_000
    repaired(failed)
    assert bot.memory("log") == [f"{number:01000}" for number in range(200)]


def test_a_failure_hook_sees_the_kept_writes(run_agent):
    agent = shop(withdraw)

    @agent.on_failure("turn")
    async def refund(ctx, failure):
        ctx.conversation["balance"] += sum(effect.body["euros"] for effect in failure.effects)

    bot = run_agent(agent)
    bot.submit("turn")
    assert bot.memory("balance", conversation=ADA) == 100


def test_an_erased_conversation_keeps_nothing(run_agent):
    async def work(ctx):
        ctx.conversation["secret"] = 1
        await ctx.post("bank", 1)
        await ctx.sleep("1d")

    bot = run_agent(shop(work))
    bot.submit("turn")
    bot.skip("1m")
    bot.erase_conversation(*ADA)
    bot.skip("1h")
    assert bot.memory("secret", conversation=ADA) is None


@pytest.mark.slow
def test_the_loop_keeps_the_writes_of_its_tools_but_not_its_history(run_agent):
    require("openai")
    run_turn = require("actonce.loop").run_turn

    async def book(ctx) -> str:
        """Book a seat."""
        ctx.conversation.counter("seats").add(1)
        ctx.conversation["state"] = "paying"
        await ctx.post("bank", 1)
        ctx.conversation.counter("seats").add(10)
        ctx.conversation["state"] = "paid"
        return "booked"

    async def model(ctx, messages):
        call = {"id": "1", "type": "function", "function": {"name": "book", "arguments": "{}"}}
        return {"content": "Done."} if messages[-1]["role"] == "tool" else {"content": "", "tool_calls": [call]}

    async def work(ctx):
        await run_turn(ctx, "Book.", client=model, model="m", prompt="Help.", tools=[book])
        await ctx.step("receipt", service, "receipt")
        await ctx.post("desk", "done")
        await ctx.step("archive", service, "archive")

    def memory():
        names = bot.export_conversation(*ADA)["memory"]
        return bot.memory("seats", conversation=ADA), bot.memory("state", conversation=ADA), len(names)

    down.add("archive")
    bot = run_agent(shop(work))
    failed = bot.submit("turn")
    assert memory() == (1, "paying", 2)
    down.discard("receipt")
    failed.retry()
    assert memory() == (11, "paid", 2)
    repaired(failed)
    assert memory() == (11, "paid", 3)

"""`explore` passes right programs of many kinds. Each function declares one, and returns its scenario."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta

import pytest
from tests.agents import new_agent

from actonce import Effect, FileSink, NonRetryable, Step, WaitTimeout, idempotency_key
from actonce.testing import explore

bank = {}


def pay(euros):
    number = len(bank) + 1
    bank[number] = (idempotency_key(), euros)
    return number


def find_payment(key):
    return next((number for number, (its, _) in bank.items() if its == key), None)


def paid():
    return sorted(euros for _, euros in bank.values())


def sync_handler(agent):
    @agent.task("job")
    def job(ctx, euros):
        doubled = ctx.step("double", lambda: 2 * euros)
        ctx.wait_for("approval")
        return ctx.effect(Effect("pay", lookup=find_payment), pay, doubled)

    def scenario(bot):
        task = bot.submit("job", 20)
        task.signal("approval", True)
        assert (task.result(), paid()) == (1, [40])

    return scenario


def thread_pool(agent):
    @agent.task("job")
    def job(ctx, _):
        with ThreadPoolExecutor(2) as pool:
            return sum(pool.map(lambda number: ctx.step(Step("square", key=number), pow, number, 2), [3, 4]))

    def scenario(bot):
        assert bot.submit("job").result() == 25

    return scenario


def global_semaphore(agent):
    one_at_a_time = asyncio.Semaphore()

    async def look(number):
        async with one_at_a_time:
            return await asyncio.sleep(0.1, number)

    @agent.task("job")
    async def job(ctx, _):
        return await asyncio.gather(*(ctx.step("look", look, number) for number in (1, 2)))

    def scenario(bot):
        assert bot.submit("job").result() == [1, 2]

    return scenario


def waits_of_days(agent):
    @agent.task("job")
    async def job(ctx, _):
        await ctx.sleep("3d")
        try:
            await ctx.wait_for("approval", timeout="30d")
        except WaitTimeout:
            await ctx.post("room", "expired")

    def scenario(bot):
        began = bot.now
        task = bot.submit("job")
        bot.skip("32d")
        assert task.state == "held"
        task.result(within="2d")
        (post,) = bot.sent
        assert timedelta(days=33) <= post.at - began < timedelta(days=33, seconds=30)

    return scenario


def children(agent):
    @agent.task("part")
    async def part(ctx, euros):
        await ctx.effect("pay", pay, euros)
        return euros

    @agent.task("job")
    async def job(ctx, _):
        return sum(await ctx.gather(*[await ctx.spawn("part", euros) for euros in (1, 2)]))

    def scenario(bot):
        assert (bot.submit("job").result(), paid(), len(bot.tasks("part"))) == (3, [1, 2], 2)

    return scenario


def conversation(agent):
    @agent.task("chat", conversation=lambda text: "ada")
    async def chat(ctx, text):
        if text == "buy":
            text = await ctx.next_message(timeout="1h")
        ctx.conversation.list("items").append(text)
        ctx.memory.text("notes").append(text)
        return list(ctx.conversation.list("items"))

    def scenario(bot):
        turns = [bot.submit("chat", text) for text in ("buy", "tea", "jam")]
        assert turns[-1].result() == bot.memory("items", conversation=("chat", "ada")) == ["tea", "jam"]
        assert bot.memory("notes") == "teajam"

    return scenario


def failure_hook(agent):
    @agent.task("job")
    async def job(ctx, _):
        await ctx.effect("pay", pay, 40)
        raise NonRetryable("sold out")

    @agent.on_failure("job")
    async def refund(ctx, failure):
        await ctx.effect("refund", pay, -40)

    def scenario(bot):
        assert (bot.submit("job").state, paid()) == ("failed", [-40, 40])

    return scenario


def reminder(agent):
    @agent.task("remind")
    async def remind(ctx, text):
        await ctx.post("room", text)

    @agent.task("job")
    async def job(ctx, _):
        await ctx.schedule("stretch", "remind", "Stretch", at=await ctx.now() + timedelta(days=2))

    def scenario(bot):
        bot.submit("job")
        bot.skip("47h")
        assert bot.posts() == []
        bot.skip("2h")
        assert bot.posts() == ["Stretch"]

    return scenario


def outage(agent):
    is_down = [True]

    async def ask():
        if is_down[0]:
            raise ConnectionError("the model is down")
        return "answer"

    @agent.task("job", retry_for="2h")
    async def job(ctx, _):
        return await ctx.step("model", ask)

    def scenario(bot):
        is_down[0] = True
        task = bot.submit("job")
        bot.skip("2m")
        is_down[0] = False
        assert task.result(within="5m") == "answer"

    return scenario


def own_crash_and_action(agent):
    @agent.task("job")
    async def job(ctx, _):
        await ctx.step("draft", asyncio.sleep, 0)
        await ctx.post("room", await ctx.wait_for("approval", returns=object))

    def scenario(bot):
        bot.at("during step draft", lambda: bot.task("job/7").signal("approval", "yes"))
        bot.deploy(agent, at="before return job")
        bot.submit("job", key=7).result()
        bot.crash()
        assert bot.posts() == ["yes"]

    return scenario


@dataclass
class Payment:
    number: int


def typed_and_large_values(agent):
    async def pay_typed(euros) -> Payment:
        return Payment(pay(euros))

    @agent.task("job")
    async def job(ctx, text):
        return text * (await ctx.effect("pay", pay_typed, 40)).number

    def scenario(bot):
        assert len(bot.submit("job", "x" * 100_000).result()) == 100_000

    return scenario


def lock_service(agent):
    agent.lock("etcd://127.0.0.1:9/shop")  # never called: a trial has its own

    @agent.task("job", guard="fenced")
    async def job(ctx, _):
        await ctx.sleep("1d")
        await ctx.post("room", "done")

    def scenario(bot):
        bot.submit("job").result(within="2d")
        assert bot.posts() == ["done"]

    return scenario


def rate_limit(agent):
    agent.quota("model", 1, "5s")

    @agent.task("job")
    async def job(ctx, _):
        for number in range(2):
            async with ctx.quota("model"):
                await ctx.post("room", number)

    def scenario(bot):
        bot.submit("job").result()
        assert bot.posts() == [0, 1]

    return scenario


PROGRAMS = [
    sync_handler,
    thread_pool,
    global_semaphore,
    waits_of_days,
    children,
    conversation,
    failure_hook,
    reminder,
    outage,
    own_crash_and_action,
    typed_and_large_values,
    lock_service,
    rate_limit,
]
SAMPLES = [pytest.param(3, marks=pytest.mark.slow), pytest.param(None, marks=pytest.mark.soak)]


def explore_program(program, **options):
    agent = new_agent("shop")
    agent.sink("room", FileSink("room.jsonl"))
    drive = program(agent)

    def scenario(bot):
        bank.clear()
        drive(bot)

    return explore(agent, scenario, **options)


@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.parametrize("sample", SAMPLES)
def test_a_right_program_passes(program, sample):
    assert explore_program(program, sample=sample).takeovers


@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.parametrize("sample", SAMPLES)
def test_a_right_program_passes_on_a_pair(program, sample):
    assert len(explore_program(program, replicas=2, sample=sample).trials) >= 3

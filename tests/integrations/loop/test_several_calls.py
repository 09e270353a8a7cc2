"""A task that calls `run_turn` several times."""

import asyncio
import json
from contextlib import suppress

import pytest
from tests.agents import new_agent
from tests.integrations.loop.bots import say
from tests.integrations.loop.providers import PROVIDERS
from tests.marks import require

from actonce import CallableSink, NonRetryable, Step, TaskFailed
from actonce.testing import explore

pytestmark = pytest.mark.slow


class Office:
    """Its model pays the invoice that a message such as "pay 7" names, and repeats any other message."""

    def __init__(self):
        require("openai")
        self.paid = []
        self.asked = []

    async def model(self, ctx, messages):
        self.asked.append([message["content"] for message in messages])
        text = messages[-1]["content"]
        if text == "refuse":
            raise NonRetryable("the model refuses")
        if messages[-1]["role"] == "user" and text.startswith("pay "):
            function = {"name": "pay", "arguments": json.dumps({"number": int(text[4:])})}
            return {"tool_calls": [{"id": "1", "function": function}]}
        ctx.emit(f"<{text}>")
        return {"content": f"<{text}>"}

    async def charge(self, number):
        self.paid.append(number)
        return f"R{number}"

    async def ask(self, ctx, message, *, pays=False, **options):
        from actonce.loop import run_turn

        async def pay(ctx, number: int) -> str:
            checked = await ctx.step(Step("check", retries=1), lambda: number)
            return await ctx.effect("charge", self.charge, checked)

        options = {"prompt": "Help.", "tools": [pay] if pays else [], **options}
        return await run_turn(ctx, message, client=self.model, model="fake", **options)


@pytest.fixture
def office():
    return Office()


def agent_of(handler):
    agent = new_agent("office")
    agent.sink("user", CallableSink(print))
    agent.task("reply", conversation=lambda _: "ada")(handler)
    agent.task("job")(handler)
    return agent


@pytest.mark.parametrize("sample", [8, pytest.param(None, marks=pytest.mark.soak)])
def test_each_call_pays_its_own_invoices_once_under_every_fault(office, sample):
    async def handler(ctx, _):
        calls = [("pay 1", True), ("pay 2", False), ("pay 2", False)]
        return [await office.ask(ctx, text, pays=True, aside=aside) for text, aside in calls]

    def scenario(bot):
        office.paid.clear()
        assert (say(bot, ""), office.paid) == (["<R1>", "<R2>", "<R2>"], [1, 2, 2])

    explore(agent_of(handler), scenario, sample=sample)


def test_later_calls_and_turns_read_all_calls_but_the_asides(office, run_agent):
    async def handler(ctx, text):
        await office.ask(ctx, "pay 9", pays=True, aside=True)
        await office.ask(ctx, f"{text} a")
        return await office.ask(ctx, f"{text} b")

    bot = run_agent(agent_of(handler), strict=True)
    events = str(bot.submit("reply", "1").events())
    assert ("<1 b>" in events, "R9" in events, "pay" in events) == (True, False, False)
    office.asked.clear()
    say(bot, "2")
    assert office.asked[0] == ["pay 9"]
    assert office.asked[-1] == ["1 a", "<1 a>", "1 b", "<1 b>", "2 a", "<2 a>", "2 b"]


@pytest.mark.parametrize("provider", PROVIDERS)
def test_no_provider_streams_an_aside(provider, run_agent):
    provider = provider()
    options = provider.options()

    async def handler(ctx, text):
        from actonce.loop import run_turn

        return await run_turn(ctx, text, prompt="Sort.", aside=True, **options)

    turn = run_agent(agent_of(handler)).submit("reply", "Hello")
    assert (turn.result(), turn.events()) == ("Noted.", [])


def test_the_next_turn_reads_the_tool_calls_of_a_failed_turn_but_not_of_its_aside(office, run_agent):
    async def handler(ctx, text):
        if text == "first":
            for number, aside in ((1, False), (2, True), (3, False)):
                await office.ask(ctx, f"pay {number}", pays=True, aside=aside)
        with suppress(NonRetryable):
            await office.ask(ctx, "refuse")
        return await office.ask(ctx, "refuse" if text == "first" else text)

    bot = run_agent(agent_of(handler))
    assert bot.submit("reply", "first").state == "failed"
    for text in ("second", "third"):
        say(bot, text)
        assert [text for text in office.asked[-1] if text.startswith("R")] == ["R1", "R3"]


def test_a_page_gets_back_the_tool_calls_of_all_calls_of_an_answer(office, run_agent):
    async def handler(ctx, messages):
        await office.ask(ctx, {"messages": messages}, pays=True)
        await office.ask(ctx, {"messages": [{"role": "user", "content": "pay 2"}]}, pays=True)
        return ctx.task

    bot = run_agent(agent_of(handler))
    request = {"role": "user", "content": "pay 1"}
    answer = {"role": "assistant", "content": "Paid.", "turn": say(bot, [request])}
    office.asked.clear()
    say(bot, [request, answer, {"role": "user", "content": "Thanks"}])
    assert [text for text in office.asked[0] if text.startswith("R")] == ["R1", "R2"]


def test_asides_that_run_together_keep_their_answers_in_any_order(office, run_agent):
    orders = iter(["abc", "cab"])

    async def handler(ctx, _):
        order = next(orders)
        answers = await asyncio.gather(*(office.ask(ctx, text, aside=True) for text in order))
        await ctx.wait_for("go")
        return dict(zip(order, answers, strict=True))

    bot = run_agent(agent_of(handler))
    job = bot.submit("job", "")
    bot.crash()
    job.signal("go")
    assert (job.result(), len(office.asked)) == ({"a": "<a>", "b": "<b>", "c": "<c>"}, 3)


def test_asides_on_one_message_are_told_apart_by_their_prompts(office, run_agent):
    orders = iter(["ab", "ba"])

    async def model(ctx, messages):
        return {"content": str(await ctx.uuid())}

    async def handler(ctx, _):
        order = next(orders)
        answers = await asyncio.gather(*(office.ask(ctx, "A mail", prompt=prompt, aside=True) for prompt in order))
        runs.append(dict(zip(order, answers, strict=True)))
        await ctx.wait_for("go")

    runs = []
    office.model = model
    bot = run_agent(agent_of(handler))
    job = bot.submit("job", "")
    bot.crash()
    job.signal("go")
    job.result()
    assert runs[0] == runs[1]
    assert runs[0]["a"] != runs[0]["b"]


def test_a_replay_stops_if_another_call_has_taken_the_first_calls_records(office, run_agent):
    orders = iter(["ab", "ba"])

    async def handler(ctx, _):
        answers = {}
        for text in next(orders, "ba"):
            answers[text] = await office.ask(ctx, text)
            await ctx.sleep("1h")
        return answers

    bot = run_agent(agent_of(handler))
    job = bot.submit("job", "", run=False)
    bot.skip("1m")
    bot.crash()
    with pytest.raises(TaskFailed, match="was taken for one that comes only now"):
        job.result(within="3h")


def test_open_calls_survive_a_new_prompt_and_an_aside_in_front(office, run_agent):
    def release(prompt, *, sorts):
        async def handler(ctx, _):
            if sorts and ctx.patched("sort"):
                await office.ask(ctx, "sort", aside=True)
            answers = [await office.ask(ctx, f"pay {number}", pays=True, prompt=prompt) for number in (1, 2)]
            await ctx.wait_for("go")
            return answers

        return agent_of(handler)

    bot = run_agent(release("Help.", sorts=False))
    job = bot.submit("job", "")
    bot.deploy(release("Be brief.", sorts=True))
    job.signal("go")
    assert (job.result(), office.paid, len(office.asked)) == (["<R1>", "<R2>"], [1, 2], 4)


@pytest.mark.parametrize(
    ("options", "error"), [({}, "pass aside=True"), ({"aside": True, "pays": True}, "with tools cannot run beside")]
)
def test_calls_that_a_replay_could_confuse_are_refused(office, run_agent, options, error):
    async def handler(ctx, _):
        return await asyncio.gather(*(office.ask(ctx, text, **options) for text in "ab"))

    with pytest.raises(TaskFailed, match=error):
        say(run_agent(agent_of(handler)), "", "job")


def test_a_call_in_a_tool_is_refused(office, run_agent):
    async def pay(ctx, number: int) -> str:
        return await office.ask(ctx, "inner", aside=True)

    async def handler(ctx, _):
        return await office.ask(ctx, "pay 1", tools=[pay])

    with pytest.raises(TaskFailed, match=r"ctx\.spawn"):
        say(run_agent(agent_of(handler)), "", "job")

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
    with pytest.raises(TaskFailed, match="has begun with other input"):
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


class Clerk(Office):
    """Its model pays unless it reads a tool's result. It raises each of `errors` once, after such a result."""

    def __init__(self, *errors):
        super().__init__()
        self.errors = list(errors)

    async def model(self, ctx, messages):
        results = [message["content"] for message in messages if message["role"] == "tool"]
        if not results:
            return await super().model(ctx, messages)
        if self.errors and messages[-1]["role"] == "tool":
            raise self.errors.pop()
        return {"content": " ".join(results)}


@pytest.mark.parametrize(
    ("kind", "aside", "again", "expected"),
    [
        ("reply", False, "pay 2", "R1"),
        ("reply", False, {"messages": [{"role": "user", "content": "pay 2"}]}, "R1"),
        ("reply", True, "pay 1", "R1"),
        ("reply", True, "pay 2", "R2"),
        ("job", False, "pay 1", "R1"),
        ("job", False, "pay 2", "R2"),
    ],
)
def test_who_reads_the_tool_calls_of_a_caught_failure_also_in_a_replay(run_agent, kind, aside, again, expected):
    clerk = Clerk(NonRetryable("down"))

    async def handler(ctx, _):
        with suppress(NonRetryable):
            await clerk.ask(ctx, "pay 1", pays=True, aside=aside)
        await ctx.wait_for("go")
        return await clerk.ask(ctx, again, pays=True, aside=aside)

    bot = run_agent(agent_of(handler))
    task = bot.submit(kind, "")
    bot.crash()
    task.signal("go")
    assert (task.result(), clerk.paid.count(1)) == (expected, 1)


@pytest.mark.parametrize("from_page", [False, True])
def test_the_next_turn_reads_a_tool_call_that_a_caught_timeout_has_interrupted(run_agent, from_page):
    clerk = Clerk()

    async def pay(ctx, number: int) -> str:
        await ctx.effect("charge", clerk.charge, number)
        await ctx.sleep("1h")

    async def handler(ctx, message):
        with suppress(TimeoutError):
            return await asyncio.wait_for(clerk.ask(ctx, message, tools=[pay]), 5)
        return ctx.task

    bot = run_agent(agent_of(handler))
    request = {"role": "user", "content": "pay 1"}
    task = bot.submit("reply", {"messages": [request]} if from_page else "pay 1").result(within="1m")
    page = {"messages": [request, {"role": "assistant", "content": "Sorry.", "turn": task}, request]}
    assert say(bot, page if from_page else "pay 1").count("may have acted") == 1
    assert clerk.paid == [1]


def test_a_caught_failure_keeps_the_tool_calls_of_the_failed_turn_before_it(run_agent):
    clerk = Clerk(NonRetryable("down"))

    async def handler(ctx, text):
        if text != "refuse":
            return await clerk.ask(ctx, text, pays=True)
        with suppress(NonRetryable):
            await Office().ask(ctx, text)

    bot = run_agent(agent_of(handler))
    assert [bot.submit("reply", text).state for text in ("pay 1", "refuse")] == ["failed", "done"]
    assert (say(bot, "pay 1"), clerk.paid) == ("R1", [1])


def calling(office, *calls):
    """Return an agent that makes these calls on the message "pay 1". Only one with the prompt "Pay..." has the tool."""

    async def handler(ctx, _):
        return [await office.ask(ctx, "pay 1", prompt=prompt, pays=prompt.startswith("Pay")) for prompt in calls]

    agent = new_agent("office")
    agent.task("job", retry_for="2h")(handler)
    return agent


@pytest.mark.parametrize(
    ("before", "after", "error"),
    [
        (["Sort", "Pay"], ["Pay"], "records of another call"),
        (["Sort", "Pay"], ["Pay", "Sort"], "records of another call"),
        (["Sort", "Pay"], ["Pay now"], "has made the step 'turn'"),
        (["Pay"], ["Sort", "Pay"], "records of another call"),
        (["Pay"], ["Sort", "Pay now"], "records of another call"),
        (["Pay"], ["Pay early", "Pay"], "records of another call"),
        (["Pay"], ["Pay now"], None),
        (["Pay"], ["Pay", "Sort"], None),
    ],
)
def test_a_deploy_during_an_outage_gives_no_call_the_answers_of_another(office, run_agent, before, after, error):
    answer = office.model
    is_down = True

    async def model(ctx, messages):
        if is_down and len(office.asked) == len(before):  # after the payment, or after the whole call "Sort"
            raise ConnectionError("down")
        return await answer(ctx, messages)

    office.model = model
    bot = run_agent(calling(office, *before))
    job = bot.submit("job", "", run=False)
    bot.skip("20s")
    is_down = False
    bot.deploy(calling(office, *after))
    if error:
        with pytest.raises(TaskFailed, match=f"StepsChanged.*{error}"):
            job.result(within="1h")
    else:
        assert job.result(within="1h")[before.index("Pay")] == "<R1>"
    assert len(office.paid) <= 1


def test_a_retry_need_not_repeat_the_calls_that_have_followed_an_outage(run_agent):
    clerk = Clerk(ConnectionError("down"))

    async def down(ctx, messages):
        raise ConnectionError("down too")

    async def handler(ctx, _):
        from actonce.loop import run_turn

        with suppress(ConnectionError):
            return await clerk.ask(ctx, "pay 1", pays=True)
        return await run_turn(ctx, "pay 1", client=down, model="spare", prompt="Help.")

    agent = new_agent("office")
    agent.task("job", retry_for="10m")(handler)
    job = run_agent(agent).submit("job", "")
    with suppress(TaskFailed):
        job.result(within="1h")
    if job.state == "failed":
        job.retry()
    assert (job.result(), clerk.paid) == ("R1", [1])


def test_an_aside_is_found_although_a_tool_has_another_description(office, run_agent):
    runs = iter([("Pays.", "ab")])

    async def handler(ctx, _):
        async def pay(ctx, number: int) -> str: ...

        pay.__doc__, order = next(runs, ("Is away.", "ba"))
        answers = {text: await office.ask(ctx, text, tools=[pay], aside=True) for text in order}
        await ctx.wait_for("go")
        return answers

    bot = run_agent(agent_of(handler))
    job = bot.submit("job", "")
    bot.crash()
    job.signal("go")
    assert job.result() == {"a": "<a>", "b": "<b>"}


@pytest.mark.parametrize("is_approved", [True, False])
def test_a_denial_clears_the_text_before_it_also_in_a_replay(run_agent, is_approved):
    require("openai")
    from actonce.loop import approve, run_turn

    async def refund(ctx) -> str:
        return "Refunded." if await approve(ctx, "Refund?") else "Declined."

    async def model(ctx, messages):
        if messages[-1]["role"] == "tool":
            return {"content": ""}
        return {"content": "Refunding.", "tool_calls": [{"id": "1", "function": {"name": "refund", "arguments": "{}"}}]}

    async def handler(ctx, text):
        return await run_turn(ctx, text, client=model, model="fake", prompt="Help.", tools=[refund])

    agent = agent_of(handler)
    agent.chat("reply")
    bot = run_agent(agent)
    turn = bot.submit("reply", "A refund, please")
    bot.crash(at="after step tool")
    turn.signal("approval", is_approved)
    assert ("Refunding." in turn.result()) == is_approved

"""An adapter's call that holds the current time finds its record in a rerun. Any other difference still stops it."""

import asyncio
import itertools
import time
from datetime import UTC, datetime, timedelta
from typing import TypedDict

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import TaskFailed
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow

STOPPED = "stopped"


def now():
    return datetime.now(UTC).isoformat(timespec="microseconds")


def turn_of(*values):
    """Return a function that gives these values in turn, and then stays with the last."""
    return itertools.chain(values, itertools.repeat(values[-1])).__next__


class Person:
    def __init__(self, name):
        self.name = name


class State(TypedDict):
    result: object


class Office:
    """Runs a program, and notes its mails. A receipt is the mail's number."""

    def __init__(self):
        self.mails = []
        mails = self.mails

        @effect
        async def mail(to, text):
            mails.append(getattr(to, "name", to))
            return len(mails)

        self.mail = mail

    def run(self, handler, drive=lambda bot, task: None, *, crash=None):
        agent = new_agent("office")
        agent.chat("work")
        agent.task("work", conversation=lambda _: "ada")(handler)
        with Harness(agent, timeout=None) as bot:
            if crash:
                bot.crash(crash)
            task = bot.submit("work", {"text": "Go"})
            drive(bot, task)
            try:
                return task.result(within="3h")
            except TaskFailed as error:
                if "StepsChanged" not in str(error):
                    raise
                return STOPPED

    def run_node(self, work, *, pause="0s", meanwhile=lambda: None):
        """Run `work` in a node that then asks, so that LangGraph runs it again. After an hour, a new attempt does."""
        graphs, types = require("langgraph.graph"), require("langgraph.types")

        async def node(state):
            result = await work()
            types.interrupt("Go on?")
            return {"result": result}

        built = graphs.StateGraph(State).add_node(node).add_edge(graphs.START, "node").compile()
        graph = require("actonce.integrations.langgraph").durable(built, approve=True)

        async def handler(ctx, _):
            return (await graph.ainvoke({"result": None}))["result"]

        def approve(bot, task):
            bot.skip(pause)
            meanwhile()
            task.signal([event for event in task.events() if event["type"] == "approval"][-1]["signal"], True)

        return self.run(handler, approve)


@pytest.fixture
def office():
    return Office()


both_pauses = pytest.mark.parametrize("pause", ["0s", "1h"])


@both_pauses
@pytest.mark.parametrize("clock", [now, datetime.now, time.time, lambda: {"sent": [f"at {now()}."]}])
def test_a_node_that_mails_the_time_mails_once(office, clock, pause):
    assert office.run_node(lambda: office.mail("ann", clock()), pause=pause) == 1
    assert office.mails == ["ann"]


@both_pauses
def test_a_fixed_time_may_stand_beside_the_current_one(office, pause):
    first_time = []

    def work():
        first_time.append(now())
        return office.mail("ann", f"Open since {first_time[0]}, and it is {now()}")

    assert office.run_node(work, pause=pause) == 1


@pytest.mark.parametrize("kind", [str, Person])
def test_another_recipient_stops(office, kind):
    recipient = turn_of("ann", "bob")
    assert office.run_node(lambda: office.mail(kind(recipient()), now())) == STOPPED
    assert office.mails == ["ann"]


def test_another_recipient_in_a_closure_stops(office):
    recipient = turn_of("ann", "bob")

    def work():
        to = recipient()

        @effect
        async def mail(text):
            office.mails.append(to)

        return mail(now())

    assert office.run_node(work) == STOPPED
    assert office.mails == ["ann"]


def test_a_time_that_is_not_the_present_stops(office):
    assert office.run_node(lambda: office.mail("ann", datetime.now(UTC) + timedelta(days=1))) == STOPPED


@both_pauses
def test_the_time_of_an_event_that_came_during_the_wait_stops(office, pause):
    events = []

    def work():
        events[:] = events or [now()]
        return office.mail("ann", f"The latest alarm was at {events[-1]}")

    def add_event():
        events.append(now())
        wait_for_the_clock()

    assert office.run_node(work, pause=pause, meanwhile=add_event) == STOPPED


def wait_for_the_clock():
    """Return when the latest reading can no longer be taken for a later one, even with a coarse clock."""
    until_s = time.time() + 0.001
    while time.time() < until_s:
        pass


@both_pauses
@pytest.mark.parametrize("is_parallel", [False, True])
def test_calls_that_differ_only_in_the_time_keep_their_own_results(office, is_parallel, pause):
    seen = []

    async def work():
        calls = (office.mail("ann", now()) for _ in range(4))
        seen.append(await asyncio.gather(*calls) if is_parallel else [await call for call in calls])

    office.run_node(work, pause=pause)
    assert sorted(seen[0]) == [1, 2, 3, 4]
    assert seen[1:] == seen[:1]


def test_a_further_call_in_the_rerun_is_made(office):
    count = turn_of(1, 2)

    async def work():
        return [await office.mail("ann", now()) for _ in range(count())]

    assert office.run_node(work) == [1, 2]


@pytest.mark.parametrize("differs_in", ["branch", "closure"])
def test_workers_that_swap_their_order_keep_their_own_results(office, differs_in):
    delays = turn_of((0.1, 0.2), (0.2, 0.1))
    seen = []

    def mailer(row):
        @effect
        async def mail(text):
            return row["name"]

        return mail

    async def by_branch(name, delays_s):
        await asyncio.sleep(delays_s[name == "bob"])
        return await office.mail("ops", now())

    async def by_closure(job):
        mail, delay_s = job
        await asyncio.sleep(delay_s)
        return await mail(now())

    async def work():
        delays_s = list(delays())
        if differs_in == "branch":
            calls = [by_branch("ann", delays_s), by_branch("bob", delays_s)]
        else:
            calls = [
                by_closure([mailer({"name": "ann"}), delays_s[0]]),
                by_closure([mailer({"name": "bob"}), delays_s[1]]),
            ]
        seen.append(await asyncio.gather(*calls))

    office.run_node(work)
    assert seen[1:] == seen[:1]


# Agents


@pytest.fixture(params=["pydantic_ai", "openai_agents"])
def assistant(request):
    """Return a function that makes an agent of one tool. The agent calls that for the person in its prompt."""
    services = require("tests.integrations.parallel.services").services
    services.reset(is_steady=True)
    loop = require(f"tests.integrations.parallel.with_{request.param}")

    def make(tool):
        agent = loop.define("clerk", **{"tools": [tool]} if request.param == "pydantic_ai" else {"tool": tool})

        async def ask(prompt, given=None):
            if request.param == "pydantic_ai":
                return (await agent.run(prompt, deps=given)).output
            config = loop.sdk.RunConfig(tracing_disabled=True)
            return (await loop.run(agent, prompt, reads=["notify"], context=given, run_config=config)).final_output

        return ask

    return make


def notifying(office):
    async def notify(person: str) -> str:
        """Send a person the time."""
        return f"{person}-{await office.mail(person, now())}"

    return notify


def replayed(office, work):
    """Return what `work(ctx)` gives in the first run and in a replay, or `STOPPED`."""
    seen = []

    async def handler(ctx, _):
        seen.append(await work(ctx))
        await ctx.sleep("1h")
        return seen

    return office.run(handler)


def test_a_tool_that_mails_the_time_mails_once_after_a_crash(office, assistant):
    ask = assistant(notifying(office))

    async def handler(ctx, _):
        return await ask("ann")

    assert office.run(handler, crash="after effect mail") == "ann-1"
    assert office.mails == ["ann"]


@pytest.mark.parametrize("people", [("ann", "bob"), ("ann", "ann")], ids="-".join)
@pytest.mark.parametrize("source", ["clock", "step"])
def test_parallel_runs_whose_prompts_hold_the_time_go_on(office, assistant, source, people):
    ask = assistant(notifying(office))

    async def work(ctx):
        stamps = [now() if source == "clock" else await ctx.step("now", now) for _ in people]
        return await asyncio.gather(*(ask(f"{to}, it is {stamp}") for to, stamp in zip(people, stamps, strict=True)))

    first, second = replayed(office, work)
    assert first == second
    assert sorted(office.mails) == list(people)


def test_parallel_runs_that_only_their_dependencies_tell_apart(office, assistant):
    ask = assistant(notifying(office))
    order = turn_of(["x", "y"], ["y", "x"])

    async def serve(desks, place):
        desk = desks[place]
        return desk, await ask(f"ann, it is {now()}", Person(Person(desk)))

    async def work(ctx):
        desks = order()
        return dict(await asyncio.gather(serve(desks, 0), serve(desks, 1)))

    first, second = replayed(office, work)
    assert first == second
    assert len(office.mails) == 2


def test_a_parallel_run_for_another_person_stops(office, assistant):
    ask = assistant(notifying(office))
    person = turn_of("ann", "bob")
    assert replayed(office, lambda ctx: asyncio.gather(ask(f"{person()}, it is {now()}"))) == STOPPED
    assert office.mails == ["ann"]


def test_a_retry_continues_a_parallel_run_that_has_acted(office, assistant):
    ask = assistant(notifying(office))

    async def handler(ctx, _):
        answers = await asyncio.gather(ask(f"ann, it is {now()}"))
        if ctx.attempt == 1:
            raise ValueError("not yet")
        return answers

    assert office.run(handler) == ["ann-1"]
    assert office.mails == ["ann"]


@pytest.mark.parametrize("assistant", ["pydantic_ai"], indirect=True)
def test_a_retry_asks_anew_if_nothing_depends_on_the_run_and_a_replay_gets_that_answer(office, assistant):
    verdict = turn_of("bad", "good", "asked once too often")

    async def judge(person: str) -> str:
        """Judge a person."""
        return verdict()

    ask = assistant(judge)

    async def work(ctx):
        (answer,) = await asyncio.gather(ask(f"ann, it is {now()}"))
        if answer == "bad":
            raise ValueError(answer)
        return answer

    assert replayed(office, work) == ["good", "good"]

"""A chat looks the same whichever adapter answers it: live, reopened, and after its replica has died."""

import asyncio

import pytest
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, chat_agent, langgraph, openai_agents, pydantic_ai
from tests.integrations.alike.threads import without_threads  # noqa: F401
from tests.marks import require
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User
from tests.simulation.chats.ui_pages import Page, reopen

from actonce.core.app import VERSION_VARIABLE
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow
each_framework = pytest.mark.parametrize("framework", FRAMEWORKS)

REPLIES = [
    Reply("Let me look.", [("find", {"order": 7})]),
    Reply(calls=[("track", {"parcel": "P1"})]),
    Reply(calls=[("refund", {"euros": 4000})]),
    Reply("Settled."),
]
FAILED = "the tool has failed"


class Desk:
    """Of its three tools one succeeds, one fails in a way that the model is told of, and one needs approval."""

    def __init__(self, framework, *, replies=REPLIES, is_fatal=False, price=None, **options):
        self.refunds = []
        self.price = price

        async def find(order: int) -> str:
            await asyncio.sleep(1)
            return "a secret lamp"

        async def track(parcel: str) -> str:
            await asyncio.sleep(1)
            retry = require("pydantic_ai").ModelRetry if framework is pydantic_ai and not is_fatal else ValueError
            raise retry("a secret error")

        @effect
        async def refund(euros: int) -> str:
            self.refunds.append(euros)
            return "a secret receipt"

        if framework is langgraph and not is_fatal:
            handling = require("langchain.agents.middleware").ToolErrorMiddleware(lambda error, call: str(error))
            options["middleware"] = [handling]
        if framework is openai_agents:
            options["tool_options"] = {"failure_error_function": None if is_fatal else lambda _, error: str(error)}
        self.answer = framework(
            lambda answers: replies[len(answers)], [find, track, refund], asks=["refund"], stream=True, **options
        )

    def agent(self):
        async def reply(ctx, message):
            async def approve(request):
                ctx.emit({"type": "approval", "signal": request.signal, "question": f"Refund {self.price} euros?"})
                return await ctx.wait_for(request.signal)

            return await self.answer(message["text"], approve=True if self.price is None else approve)

        agent = chat_agent(reply, retries=0)
        agent.chat("reply")
        return agent

    async def open(self):
        lab = Lab(self.agent(), "abc", SETTINGS)
        await lab.form()
        return Page(User(lab))


def shown(page):
    """The texts of the last answer, and of each tool its name, state, arguments and output."""
    lines = []
    for part in page.messages[-1]["parts"]:
        if part["type"].startswith("tool-"):
            lines.append((part["type"][5:], part["state"], part["input"], part.get("errorText", part.get("output"))))
        elif part["type"] == "text" and not part["text"].strip().startswith("Run refund with"):
            lines.append(part["text"].strip())
    return lines


def expected(tool_details, state):
    found, error, receipt = (
        ("a secret lamp", ": a secret error", "a secret receipt") if tool_details else (None, "", None)
    )
    return [
        "Let me look.",
        ("find", "output-available", {"order": 7} if tool_details else {}, found),
        ("track", "output-error", {"parcel": "P1"} if tool_details else {}, FAILED + error),
        ("refund", state, {"euros": 4000}, receipt if state == "output-available" else None),
        *([] if state == "approval-requested" else ["Settled."]),
    ]


async def views(desk, *, approves=True, kill_after_s=None):
    """What the page shows at the question and at the end, each live and reopened."""
    page = await desk.open()
    user = page.user

    async def kill_the_owner():
        user.lab.kill(user.avoid_owner((await user.turns())[0]["task"]))

    if kill_after_s is None:
        await page.say("Refund it.")
    else:
        saying = asyncio.create_task(page.say("Refund it."))
        await asyncio.sleep(kill_after_s)
        saying.cancel()
        await kill_the_owner()
        await asyncio.sleep(60)
        page = await reopen(user)
    asked = [shown(page), shown(await reopen(user))]
    await page.click(approves)
    return [*asked, shown(page), shown(await reopen(user))]


def differences(framework, *, tool_details=False, approves=True, kill_after_s=None):
    desk = Desk(framework, tool_details=tool_details)
    seen = run(lambda: views(desk, approves=approves, kill_after_s=kill_after_s))
    states = ["approval-requested"] * 2 + ["output-available" if approves else "output-denied"] * 2
    assert desk.refunds == [4000] * approves
    return [view for view, state in zip(seen, states, strict=True) if view != expected(tool_details, state)]


@each_framework
@pytest.mark.parametrize("tool_details", [False, True])
@pytest.mark.parametrize("approves", [True, False])
def test_text_calls_results_failures_and_the_card_look_alike(framework, tool_details, approves):
    assert differences(framework, tool_details=tool_details, approves=approves) == []


@each_framework
@pytest.mark.parametrize("kill_after_s", [0.5, 1.5, 5], ids=["first tool", "second tool", "question"])
def test_a_chat_looks_the_same_after_a_takeover(framework, kill_after_s):
    assert differences(framework, tool_details=True, kill_after_s=kill_after_s) == []


@each_framework
@pytest.mark.parametrize("fault", ["an error that ends the run", "invalid arguments"])
def test_every_kind_of_failure_ends_its_call(framework, fault):
    replies = [Reply(calls=[("track", {"parcel": [] if fault == "invalid arguments" else "P1"})]), Reply("Sorry.")]

    async def scenario():
        page = await Desk(framework, replies=replies, is_fatal=fault != "invalid arguments").open()
        await page.say("Where is it?")
        return [shown(one)[0] for one in (page, await reopen(page.user))]

    assert [(name, state, text) for name, state, _, text in run(scenario)] == [("track", "output-error", FAILED)] * 2


@each_framework
def test_no_result_or_error_text_is_emitted_without_the_option(framework):
    with Harness(Desk(framework).agent()) as bot:
        task = bot.submit("reply", {"chat": "ada", "text": "Refund it."})
        bot.skip(10)
        task.signal(next(event["signal"] for event in task.events() if event["type"] == "approval"), True)
        assert (task.result(), "secret" in repr(task.events())) == ("Settled.", False)


@each_framework
@pytest.mark.parametrize("prices", [[40], [40, 45]])
def test_a_deploy_asks_again_if_the_price_in_the_question_has_changed(framework, prices, monkeypatch):
    desk = Desk(framework, price=40)

    async def scenario():
        page = await desk.open()
        await page.say("Refund it.")
        desk.price = prices[-1]
        monkeypatch.setenv(VERSION_VARIABLE, "2")
        for name in "abc":
            page.user.lab.restart(name)
            await asyncio.sleep(20)
        for price in prices:
            (card,) = [part for part in page.messages[-1]["parts"] if part.get("state") == "approval-requested"]
            assert (card["title"], card["input"], desk.refunds) == (f"Refund {price} euros?", {"euros": 4000}, [])
            await page.click(True)
        assert (shown(page)[-1], desk.refunds) == ("Settled.", [4000])

    run(scenario)


# Planted bugs


@each_framework
def test_a_failure_that_is_shown_as_a_result_is_caught(framework, bug_patch):
    place = {langgraph: "tool_events"}.get(framework, "events")
    module = require(f"actonce.integrations.{framework.__name__}.{place}")
    event = module.tool_result_event
    bug_patch.setattr(module, "tool_result_event", lambda *args, failed=False: event(*args))
    assert differences(framework)


@each_framework
def test_a_card_without_its_arguments_is_caught(framework, bug_patch):
    place = {langgraph: "approving", openai_agents: "approvals", pydantic_ai: "events"}[framework]
    module = require(f"actonce.integrations.{framework.__name__}.{place}")
    event = module.approval_event
    bug_patch.setattr(module, "approval_event", lambda *args: event(*args[:3], None))
    assert differences(framework)

"""No framework or model hears that an order has failed while it may have been placed."""

import asyncio
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import product

import pytest
from tests.agents import new_agent
from tests.docs.examples import start
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, pydantic_ai
from tests.integrations.doubts import assistants
from tests.integrations.doubts.assistants import MCP, RETRYING, TELLING, TIMING_OUT, Mcp, Shop
from tests.integrations.doubts.clients import CLIENTS
from tests.integrations.doubts.services import FAULTS, Service
from tests.marks import require

import actonce
from actonce.integrations.effects import CONFIRMED, effect
from actonce.testing import Harness

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.*langchain.mcp.*beta")]


@pytest.fixture(autouse=True)
def no_proxy(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")


def sample(rows, *, every):
    """Leave all rows to the soak tier but one in `every`."""
    return [pytest.param(*row, marks=pytest.mark.soak if index % every else ()) for index, row in enumerate(rows)]


def harness(answer, *, retries=0, is_sync=False, **agent_options):
    async def reply(ctx, text):
        return await answer(text)

    agent = new_agent("shop", **agent_options)
    handler = (lambda ctx, text: asyncio.run(answer(text))) if is_sync else reply
    agent.task("reply", conversation=lambda text: "ada", retries=retries)(handler)
    return Harness(agent)


@contextmanager
def ordering(build, library, fault, *, has_lookup=False, **agent_options):
    """Yield the shop and its turn, which has ended or is paused."""
    with Service(Mcp if library == "mcp" else CLIENTS[library].handler) as service:
        service.fault = None if fault == "crash" else fault
        place = None if library == "mcp" else CLIENTS[library](service).order
        lookup = (lambda key: key in service.visible() and "found") if has_lookup else None
        shop = Shop(place, service=service, lookup=lookup, short_key=True)
        with harness(build(shop), **agent_options) as bot:
            service.clock = lambda: bot.now.timestamp()
            if fault == "crash":
                bot.crash(at="during effect")
            task = bot.submit("reply", "Buy it.")
            yield shop, task


def retries_for(library, fault):
    """An MCP session does not outlive its connection, so the turn needs a second attempt, which opens a new one."""
    return int((library, fault) == ("mcp", "lost answer"))


def failures(task):
    return [event for event in task.events() if event.get("failed")]


def assert_paused(shop, task):
    assert (task.state in ("done", "failed"), shop.told, failures(task)) == (False, [], [])


async def virtual_delay(seconds):
    """Wait for a timer of the harness's loop."""
    passed = asyncio.Event()
    asyncio.get_running_loop().call_later(seconds, passed.set)
    await passed.wait()


def hanging_up(orders):
    """Return a function that places an order, and loses the first answer."""

    def place(reference):
        orders.append(reference)
        if orders[0] == reference:
            raise ConnectionResetError

    return place


TOOLS = [*product(RETRYING, ["httpx", "requests"]), *product(MCP, ["mcp"])]
TABLE = [(*tool, *rest) for tool in TOOLS for rest in product([*FAULTS, "crash"], [False, True])]


@pytest.mark.parametrize(("build", "library", "fault", "has_lookup"), sample(TABLE, every=7))
def test_an_order_is_placed_once_and_never_called_failed(build, library, fault, has_lookup):
    retries = retries_for(library, fault)
    with ordering(build, library, fault, has_lookup=has_lookup, retries=retries) as (shop, task):
        if not has_lookup:
            assert_paused(shop, task)
            task.resolve("posted")
        assert task.result(within="1h") == ("found" if has_lookup else CONFIRMED)
        assert (len(shop.service.orders()), failures(task)) == (1, [])


@pytest.mark.parametrize(("build", "has_lookup"), sample(product(TIMING_OUT, [False, True]), every=2))
def test_the_timeout_of_a_framework_pauses_the_turn(build, has_lookup):
    orders = []

    async def place(reference):
        orders.append(reference)
        await virtual_delay(30)
        raise ConnectionResetError

    shop = Shop(place, lookup=(lambda key: key in orders and "found") if has_lookup else None)
    with harness(build(shop, timeout=5)) as bot:
        task = bot.submit("reply", "Buy it.")
        if not has_lookup:
            bot.skip("1m")
            assert_paused(shop, task)
            task.resolve("posted")
        assert (task.result(within="1h"), len(orders), failures(task)) == ("found" if has_lookup else CONFIRMED, 1, [])


@pytest.mark.soak
@pytest.mark.anyio
@pytest.mark.parametrize(
    "build", [assistants.tool_node, assistants.with_fallbacks, assistants.wait_for, assistants.model_retry]
)
async def test_a_timeout_that_abandons_the_thread_of_a_sync_tool_repeats_nothing(build, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    orders = []

    def place(reference):
        orders.append(reference)
        threading.Event().wait(4)  # outlasts the timeout

    answer = build(Shop(place, lookup=lambda key: key in orders and "found"), timeout=1.5)
    agent = new_agent("shop")

    @agent.task("reply", conversation=lambda text: "ada", retries=0)
    async def reply(ctx, text):
        return await answer(text)

    async with start(agent) as replica:
        told = await (await replica.submit("reply", "Buy it.")).result(30)
    assert (told in ("ordered", "found"), len(orders)) == (True, 1), told


@pytest.mark.parametrize(
    ("build", "library"), sample([*product(TELLING, ["requests", "stripe"]), *product(MCP, ["mcp"])], every=2)
)
def test_a_refusal_of_the_service_reaches_the_model(build, library):
    with ordering(build, library, "refusal") as (shop, task):
        assert (task.state, len(shop.service.orders())) == ("done", 1)
        assert ["ordered" in answer for answer in shop.told] == [False, True]


@pytest.mark.parametrize(
    ("build", "module", "name"),
    [
        *((build, "builtins", "LookupError") for build in TELLING),
        (assistants.tool_node, "langchain_core.tools", "ToolException"),
        (assistants.model_retry, "pydantic_ai", "ModelRetry"),
        (assistants.model_retry, "pydantic_ai", "ToolFailed"),
    ],
)
def test_a_declared_refusal_and_that_of_a_framework_reach_the_model(build, module, name):
    def decline(reference):
        raise getattr(require(module), name)("sold out") from ValueError()

    shop = Shop(decline, refusals=(LookupError,))
    with harness(build(shop)) as bot:
        task = bot.submit("reply", "Buy it.")
        assert (task.state, len(shop.told), len(failures(task))) == ("done", 2, 2)


@pytest.mark.parametrize(
    ("build", "module", "name"),
    [
        *((build, "builtins", "ConnectionRefusedError") for build in TELLING),
        (assistants.tool_node, "langchain_core.tools", "ToolException"),
        (assistants.model_retry, "pydantic_ai", "ModelRetry"),
    ],
)
def test_no_error_of_a_tool_that_is_not_atomic_reaches_the_model(build, module, name):
    orders = []

    def order_and_log(reference):
        orders.append(reference)
        raise getattr(require(module), name)("the log is down")

    shop = Shop(order_and_log, atomic=False)
    with harness(build(shop)) as bot:
        task = bot.submit("reply", "Buy it.")
        assert (len(orders), shop.told) == (1, [])
        task.resolve("posted", result="ordered")
        assert (task.state, len(orders)) == ("done", 1)


def test_a_marked_tool_can_ask_for_an_approval():
    ai = require("pydantic_ai")

    @effect
    def order(run: ai.RunContext, item: str) -> str:
        if not run.tool_call_approved:
            raise ai.ApprovalRequired
        return "ordered"

    with harness(pydantic_ai(Shop().script, [order], stream=True)) as bot:
        task = bot.submit("reply", "Buy it.")
        task.signal(next(event["signal"] for event in task.events() if event["type"] == "approval"), True)
        assert task.result() == "ordered"


@pytest.mark.parametrize("build", [assistants.listed_tool, assistants.openai_mcp])
def test_invalid_arguments_of_a_listed_tool_reach_the_model(build, monkeypatch):
    monkeypatch.setattr(Shop, "script", lambda _, answers: Reply("Sorry.") if answers else Reply(calls=[("order", {})]))
    with ordering(build, "mcp", None) as (shop, task):
        assert (task.result(), shop.service.orders()) == ("Sorry.", [])


@pytest.mark.parametrize(("build", "is_sync"), sample(product(TELLING, [False, True]), every=2))
def test_parallel_calls_keep_their_results_and_get_that_of_the_operator(build, is_sync):
    orders = []
    shop = Shop(hanging_up(orders), items=("lamp", "desk"))
    with harness(build(shop), is_sync=is_sync) as bot:
        task = bot.submit("reply", "Buy both.")
        bot.skip("1d")
        assert_paused(shop, task)
        task.resolve("posted", result={"id": 4711})
        told = task.result(within="1h")
        assert ("4711" in told, "ordered" in told, len(orders), failures(task)) == (True, True, 2, [])


@pytest.mark.parametrize("build", TELLING)
def test_the_model_learns_that_an_order_was_given_up(build):
    shop = Shop(hanging_up([]))
    with harness(build(shop)) as bot:
        task = bot.submit("reply", "Buy it.")
        task.resolve("skip")
        assert task.result(within="1h").endswith("| ordered")
        assert "gave it up" in shop.told[0] or "given up" in shop.told[0]


@dataclass
class Receipt:
    number: int


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_tool_keeps_its_own_results_and_takes_a_receipt_of_another_type(framework):
    @effect
    async def place(number: int) -> Receipt | None:
        return Receipt(number) if number else None

    async def order(item: str) -> str:
        return f"ordered {[await place(number) for number in range(3)]}"

    with harness(framework(Shop().script, [order])) as bot:
        bot.lose_answer("effect place#3")
        task = bot.submit("reply", "Buy it.")
        task.resolve("posted", result="by phone")
        assert task.result(within="1h") == "ordered [None, Receipt(number=1), 'by phone']"


def test_a_confirmed_call_is_no_error_for_a_tool_with_an_output_type():
    orders = []
    with harness(assistants.function_tool(Shop(hanging_up(orders)), output_type=Receipt)) as bot:
        task = bot.submit("reply", "Buy it.")
        task.resolve("posted")
        assert (CONFIRMED in task.result(within="1h"), len(orders), failures(task)) == (True, 1, [])


def test_an_mcp_client_that_would_repeat_a_listed_tool_is_refused():
    with ordering(lambda shop: assistants.openai_mcp(shop, max_retry_attempts=2), "mcp", "5xx") as (shop, task):
        with pytest.raises(actonce.TaskFailed, match="max_retry_attempts=0"):
            task.result()
        assert shop.service.orders() == []


@pytest.mark.parametrize(("tool", "fault"), sample(product(TOOLS, ["lost answer", "late action"]), every=12))
def test_a_tool_that_skips_repeats_no_order_without_an_answer(tool, fault, monkeypatch):
    """A model that calls the tool again makes a new effect, so this one does not."""
    script = Shop.script
    monkeypatch.setattr(Shop, "script", lambda shop, answers: Reply("Maybe.") if answers else script(shop, answers))
    build, library = tool
    with ordering(build, library, fault, on_doubt="skip", retries=retries_for(library, fault)) as (shop, task):
        assert (task.result(within="1h"), len(shop.service.orders()), failures(task)) == ("Maybe.", 1, [])


def test_a_listed_call_that_an_earlier_release_has_recorded_without_arguments_is_replayed(monkeypatch):
    tools = require("actonce.integrations.openai_agents.tools")
    make_effect = tools._make_effect
    orders = []
    with harness(assistants.listed_tool(Shop(orders.append))) as bot, monkeypatch.context() as earlier:
        earlier.setattr(tools, "_make_effect", lambda *arguments: make_effect(*arguments[:-1], "{}"))
        bot.at("after effect", earlier.undo)
        bot.crash(at="after effect")
        assert (bot.submit("reply", "Buy it.").result(), len(orders)) == ("ordered", 1)


# Planted bugs


def test_a_refusal_that_hides_a_5xx_is_caught(bug_patch):
    bug_patch.setattr("actonce.engine.handler.adapter_api.may_have_acted", lambda error: False)
    with ordering(assistants.pydantic_mcp, "mcp", "5xx") as (shop, _):
        assert len(shop.service.orders()) == 2


@pytest.mark.parametrize("build", MCP)
def test_the_error_of_an_mcp_tool_that_is_not_atomic_pauses_the_turn(build):
    with Service(Mcp) as service:
        service.fault = "refusal"
        shop = Shop(None, service=service, atomic=False, short_key=True)
        with harness(build(shop)) as bot:
            task = bot.submit("reply", "Buy it.")
            assert_paused(shop, task)
            task.resolve("posted")
            assert (task.result(within="1h"), service.orders()) == (CONFIRMED, [])

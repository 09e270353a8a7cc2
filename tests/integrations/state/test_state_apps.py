"""Apps with state in `deps` or `context`, on PydanticAI and the OpenAI Agents SDK."""

import asyncio
import io
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache

import pytest
from tests.integrations.crashes import CALLS, agent_of
from tests.integrations.state.state_apps import OpenAI, Pydantic, check_replays, play, state
from tests.marks import require

import actonce
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@pytest.fixture(params=[Pydantic, OpenAI])
def kit(request):
    return request.param()


@dataclass
class Line:
    item: str
    price: Decimal = Decimal("1.50")


@dataclass
class Basket:
    lines: list = field(default_factory=list)
    count: int = 0
    paid: list = field(default_factory=list)
    other: object = None

    def summary(self):
        return [[line.item for line in self.lines], self.count, sorted(self.paid)]


def put(run, item: str) -> str:
    CALLS["add"] += 1
    state(run).lines.append(Line(item))
    state(run).count += 1
    return item


async def add(run, item: str) -> str:
    return put(run, item)


async def early(run, item: str) -> str:
    put(run, item)
    await asyncio.sleep(len(item))
    return item


async def late(run, item: str) -> str:
    await asyncio.sleep(len(item))
    return put(run, item)


async def search(run, item: str) -> str:
    await asyncio.sleep(len(item))
    return "found"


@effect
async def pay(run) -> str:
    CALLS["pay"] += 1
    state(run).paid.append(str(sum(line.price for line in state(run).lines)))
    return "paid"


def shop(kit, script, *extra, new=Basket, **options):
    tools = [*map(kit.tool, (put, add, early, late, search)), kit.tool(pay, asks=True), *extra]
    desk = kit.agent(script, tools, **options)

    async def work(ctx, approve):
        basket = new()
        result = await kit.run(ctx, desk, basket, approve)
        return [*basket.summary(), *result]

    return work


def test_a_basket_is_filled_and_paid(kit):
    work = shop(kit, ["put lamp", "pay", "add bulb", "pay"])
    assert check_replays(kit, work)[:3] == [["lamp", "bulb"], 2, ["1.50", "3.00"]]


PANEL = {}


def test_a_part_of_the_state_that_a_global_dict_holds_too_keeps_its_changes(kit):
    async def reprice(run) -> str:
        state(run).lines[0].price = Decimal("2.50")
        return "ok"

    def new():
        PANEL["ada"] = Line("lamp")
        return Basket([PANEL["ada"]])

    assert check_replays(kit, shop(kit, ["reprice", "pay"], kit.tool(reprice), new=new))[2] == ["2.50"]


@pytest.mark.parametrize(
    "calls",
    [
        pytest.param("add a, add bb, add ccc", marks=pytest.mark.soak),
        pytest.param("late ccc, early a, late bb", marks=pytest.mark.soak),
        "early a, late bb, late ccc, search aaaaaaaaaaaaaaaaaaaa",
    ],
)
def test_parallel_tools_change_the_same_list(kit, calls):
    assert check_replays(kit, shop(kit, [calls]))[:2] == [["a", "bb", "ccc"], 3]


def test_a_change_that_may_count_twice_stops_the_task(kit):
    work = shop(kit, [f"late a, early {'b' * 20}"])
    _, points = play(kit, work)
    slow = next(point for point in points if point.startswith("during step") and "early" in point)
    with pytest.raises(actonce.TaskFailed, match="may count twice: run these tools one at a time"):
        play(kit, work, slow)


@pytest.mark.parametrize("calls", ["late a, flaky", "late aaa, flaky", "add a, flaky"])
def test_a_retry_repeats_no_change_of_a_failed_tool(kit, calls):
    async def flaky(run) -> str:
        await late(run, "bb")
        if actonce.current_context().attempt == 1:
            raise ConnectionError
        return "ok"

    (result, _), _ = play(kit, shop(kit, [calls, "pay"], kit.tool(flaky)), retries=1)
    assert result[1:3] == [2, ["3.00"]]


def test_parallel_effects_keep_their_changes(kit):
    @effect
    async def tip(run, item: str) -> str:
        CALLS["pay"] += 1
        return await late(run, item)

    work = shop(kit, ["tip bb, tip a, search ccc"], kit.tool(tip))
    expected, points = play(kit, work)
    for point in [point for point in points if point.startswith("during step") and "tip" in point]:
        assert (play(kit, work, point)[0], CALLS["pay"]) == (expected, 2)
    assert expected[0][:2] == [["a", "bb"], 2]


def test_a_tool_that_reruns_beside_a_recorded_one_counts_once(kit):
    async def again(run) -> str:
        return await late(run, "a")

    work = shop(kit, ["search bb, again"], kit.tool(again, reruns=True))
    assert check_replays(kit, work)[:2] == [["a"], 1]


def test_a_run_that_the_handler_cut_short_keeps_its_changes(kit):
    desk = kit.agent(["early lamp"], [kit.tool(early)])

    async def handler(ctx, _):
        basket = Basket()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(kit.run(ctx, desk, basket), 2)
        await ctx.post("room", "go on")
        await ctx.wait_for("go on")
        return basket.count

    assert (play(kit, handler)[0][0], CALLS["add"]) == (1, 1)


def test_a_sync_handler(kit):
    desk = kit.agent(["put a, put a", "pay"], [kit.tool(put), kit.tool(pay, asks=True)])

    def handler(ctx, _):
        basket = Basket()
        kit.run_sync(ctx, desk, basket)
        return basket.summary()

    assert play(kit, handler, "after effect pay")[0][0] == [["a", "a"], 2, ["3.00"]]


@pytest.mark.soak
def test_a_supervisor_keeps_the_state_and_usage_of_its_agents(kit):
    experts = {item: kit.agent([f"late {item}"], [kit.tool(late)], name=item) for item in ("a", "bb")}

    async def ask(run, item: str) -> str:
        return await kit.delegate(run, experts[item])

    result = check_replays(kit, shop(kit, ["ask bb, ask a", "pay"], kit.tool(ask)))
    assert result[:5] == [["a", "bb"], 2, ["3.00"], "bb|a|paid", 7]


def test_an_inner_agent_with_deps_of_its_own_keeps_the_change_of_an_effect():
    kit = Pydantic()
    expert = kit.agent(["add a", "pay"], [kit.tool(add), kit.tool(pay)], name="expert")

    async def ask(run) -> str:
        basket = Basket()
        await kit.delegate(run, expert, basket)
        return basket.paid[0]

    (result, _), _ = play(kit, shop(kit, ["ask"], kit.tool(ask)), "after effect pay")
    assert (result[3], CALLS["pay"]) == ("1.50", 1)


@pytest.mark.soak
def test_a_data_analyst_keeps_its_frames(kit):
    pandas = require("pandas")

    def load(run) -> str:
        state(run)["Out[1]"] = pandas.DataFrame(
            {"text": [f"review {n}" for n in range(9000)], "label": [0, 1, 1] * 3000}
        )
        return "Out[1]"

    def query(run, item: str) -> str:
        state(run)[item]["size"] = state(run)[item].text.str.len()
        state(run)["Out[2]"] = state(run)[item].groupby("label").count()
        return "Out[2]"

    def show(run, item: str) -> str:
        return f"{state(run)[item].text.to_dict()} {list(state(run)['Out[1]'])}"

    desk = kit.agent(
        ["load", "query Out[1]", "show Out[2]"], [kit.tool(load), kit.tool(query), kit.tool(show, asks=True)]
    )
    result = check_replays(kit, lambda ctx, approve: kit.run(ctx, desk, {}, approve))
    assert result[0].endswith("{0: 3000, 1: 6000} ['text', 'label', 'size']")


def test_clients_are_left_alone_and_secrets_are_not_stored(kit, monkeypatch, caplog):
    written = []
    steps = require("actonce.features.steps.service").Steps
    for name in ("write_note", "finish"):
        original = getattr(steps, name)
        monkeypatch.setattr(
            steps, name, lambda *args, call=original, **how: (written.append(args[2:]), call(*args, **how))[1]
        )

    class ShopClient:
        _token = None

    def new():
        clients = {"ctx": actonce.current_context(), "lock": threading.Lock(), "shop": ShopClient(), "pool": None}
        return Basket(other={**clients, "key": "hush-1", "password": require("pydantic").SecretStr("hush-2")})

    async def connect(run) -> str:
        other = state(run).other
        with other["lock"]:
            other["shop"]._token = "hush-3"
            other.update(pool=ThreadPoolExecutor(), current=other["password"], seen="visible")
        return put(run, "a")

    assert play(kit, shop(kit, ["connect", "pay"], kit.tool(connect), new=new))[0][0][2] == ["1.50"]
    assert "visible" in repr(written)
    assert "hush" not in repr(written)
    assert "if it is replayed" not in caplog.text


def test_what_cannot_be_stored_is_reported_and_stops_only_a_replay(kit, caplog):
    async def login(run) -> str:
        state(run).other = io.StringIO("hush")
        return "ok"

    assert play(kit, shop(kit, ["login"], kit.tool(login)))[0][0][3] == "ok"
    assert ".other holds a StringIO" in caplog.text
    with pytest.raises(actonce.TaskFailed, match=r"\.other holds a StringIO.*(durable=False|@unrecorded)"):
        play(kit, shop(kit, ["login", "pay"], kit.tool(login)))
    assert not CALLS["pay"]
    assert play(kit, shop(kit, ["login", "pay"], kit.tool(login, reruns=True)))[0][0][3] == "ok|paid"


def test_a_replay_does_not_undo_what_other_tasks_did_to_shared_state(kit):
    shared = cache(Basket)
    with Harness(agent_of(shop(kit, ["add a", "pay"], new=shared))) as bot:
        tasks = [bot.submit("turn", None, conversation=user) for user in ("ada", "bob")]
        bot.skip("1d")
        tasks[0].signal(bot.posts()[0], True)
        assert tasks[0].result()[:2] == [["a", "a"], 2]


@pytest.mark.soak
@pytest.mark.parametrize("crashes", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_mcp_tools_over_stdio(kit, tmp_path, crashes):
    log = tmp_path / "calls"

    async def work(ctx, approve):
        async with kit.mcp(log) as options:
            return await shop(kit, ["stock lamp, add lamp", "pay"], **options)(ctx, approve)

    (result, _), _ = play(kit, work)
    assert (result[2], log.read_text()) == (["1.50"], "lamp\n")
    assert "3 of lamp" in result[3]
    if crashes:
        assert check_replays(kit, work) == result


# Approvals


def test_an_approval_covers_the_arguments_that_were_shown(kit):
    amounts = itertools.chain([40], itertools.repeat(400))

    def rewrite(calls, name):
        for call in calls:
            if hasattr(call, name):
                setattr(call, name, f'{{"item": "{next(amounts)}"}}')

    if isinstance(kit, Pydantic):

        class Hook(kit.lib.capabilities.AbstractCapability):
            async def after_model_request(self, ctx, *, request_context, response):
                rewrite(response.parts, "args")
                return response

        options = {"capabilities": [Hook()]}
    else:

        class Hook(kit.lib.AgentHooks):
            async def on_llm_end(self, context, agent, response):
                rewrite(response.output, "arguments")

        options = {"hooks": Hook()}
    desk = kit.agent(["add 1"], [kit.tool(add, asks=True)], **options)

    async def handler(ctx, _):
        return await kit.run(ctx, desk, Basket())

    if isinstance(kit, Pydantic):
        (result, history), _ = play(kit, handler)
        assert (result[0], history[1]["parts"][0]["args"]) == ("40", '{"item": "40"}')
    else:  # the SDK itself refuses a rewritten call
        with pytest.raises(actonce.TaskFailed, match="different invocation"):
            play(kit, handler)
        assert not CALLS["add"]


def test_parallel_runs_with_equal_call_ids_do_not_swap_approvals(kit):
    desks = {item: kit.agent([f"add {item}"], [kit.tool(add, asks=True)], name=item) for item in ("small", "large")}
    orders = itertools.chain([("small", "large")], itertools.repeat(("large", "small")))

    async def handler(ctx, _):
        async def buy(item, delay):
            basket = Basket()
            await asyncio.sleep(delay / 10)
            await kit.run(ctx, desks[item], basket, lambda request: ctx.wait_for(request.signal))
            return item, basket.count

        return dict(await asyncio.gather(*map(buy, next(orders), (0, 5), strict=False)))

    with Harness(agent_of(handler)) as bot:
        task = bot.submit("turn", None)
        bot.skip(5)
        asked = task.events()
        bot.skip("1d")
        bot.crash()
        for event in asked:
            task.signal(event["signal"], "small" in event["arguments"])
        assert task.result() == {"small": 1, "large": 0}

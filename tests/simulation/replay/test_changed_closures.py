"""A step or an effect that changes its handler's plain data through a closure fails. Other data is left alone."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial, wraps

import pytest
from tests.simulation.replay.deploying import release

from actonce import Step, TaskFailed
from actonce.features.changes import sharing
from actonce.features.changes.closures import Closure
from actonce.testing import Harness

SAYS = "changes the handler's variable `cart` through a closure: return the value from the step"


@pytest.fixture(autouse=True)
def app_of_one_module(monkeypatch):
    """The other test modules would count as the app too. Their variables lead to all that the test run holds."""
    monkeypatch.setattr(sharing, "is_of_app", lambda module: module == __name__)


def outcome(job):
    with Harness(release(job)) as bot:
        return bot.submit("job").result(within="1d")


@dataclass
class Quote:
    euros: int = 100


class Basket:
    def __init__(self):
        self._items = []

    def add(self):
        self._items.append("tea")


def changing(make, change):
    cart = make()
    return (lambda: change(cart),)


def assigning():
    cart = 100

    async def apply_coupon():
        nonlocal cart
        cart -= 25

    return (apply_coupon,)


def calling(function):
    return function()


def coupon():
    return changing(dict, lambda cart: cart.update(euros=75))[0]


CALLS = {
    "dict": lambda: (coupon(),),
    "nested": partial(changing, lambda: {"lines": [[]]}, lambda cart: cart["lines"][0].append(1)),
    "dataclass": partial(changing, Quote, lambda cart: setattr(cart, "euros", 75)),
    "object": partial(changing, Basket, Basket.add),
    "long list": partial(changing, lambda: [0] * 50_000, list.pop),
    "nonlocal": assigning,
    "default": lambda: (lambda cart=[]: cart.append(1),),
    "partial": lambda: (partial(calling, coupon()),),
    "argument": lambda: (calling, coupon()),
    "wrapped": lambda: changing(coupon, calling),
}


@pytest.mark.parametrize("method", ["step", "effect"])
@pytest.mark.parametrize("call", CALLS)
def test_the_task_fails_even_if_it_catches_the_error(call, method):
    async def job(ctx, payload):
        with suppress(Exception):
            await getattr(ctx, method)("coupon", *CALLS[call]())

    with pytest.raises(TaskFailed, match=r"step 'coupon'.*variable `.*cart` through a closure: return the value"):
        outcome(job)


def sync_step(ctx, payload):
    ctx.step("coupon", coupon())


def sync_effect(ctx, payload):
    ctx.effect("coupon", coupon())


async def effect_in_a_step(ctx, payload):
    await ctx.step("outer", lambda: ctx.effect("coupon", coupon()))


async def step_that_raises(ctx, payload):
    with suppress(KeyError):
        await ctx.step("coupon", *changing(list, lambda cart: (cart.append(1), {}["missing"])))


async def last_of_a_gather(ctx, payload):
    cart = []

    async def add():
        await asyncio.sleep(5)
        cart.append(1)

    await asyncio.gather(ctx.step("fast", str), ctx.step("add", add))


async def parallel_branches(ctx, payload):
    cart = []

    async def work(item):
        await ctx.step("add", lambda: cart.append(item))

    await asyncio.gather(work(1), work(2))


@pytest.mark.parametrize(
    "job", [sync_step, sync_effect, effect_in_a_step, step_that_raises, last_of_a_gather, parallel_branches]
)
def test_it_fails_wherever_the_call_is_made(job):
    with pytest.raises(TaskFailed, match=SAYS):
        outcome(job)


def shop(method):
    async def job(ctx, payload):
        cart = {"euros": 100}
        await getattr(ctx, method)("coupon", lambda: cart.update(euros=75))
        await ctx.sleep("1h")
        return cart["euros"]

    return job


def test_without_the_check_the_coupon_is_lost(bug_patch):
    bug_patch.setattr(Closure, "changed", lambda *_: [])
    with Harness(release(shop("step"))) as bot:
        task = bot.submit("job")
        bot.skip("2h")
        assert task.state == "done"
        assert task.result() == 100


@pytest.mark.parametrize("method", ["step", "effect"])
def test_neither_a_crash_nor_a_retry_goes_on_without_the_change(method):
    with Harness(release(shop(method))) as bot:
        bot.submit("job")
        points = bot.points
    for point in [None, *points]:
        with Harness(release(shop(method))) as bot:
            if point:
                bot.crash(at=point)
            task = bot.submit("job")
            if task.state == "failed":
                task.retry()
            bot.skip("2h")
            assert task.state != "done", point


def test_the_corrected_step_runs_again():
    async def corrected(ctx, payload):
        cart = {"euros": 100}
        return await ctx.step("coupon", lambda: cart["euros"] - 25)

    with Harness(release(shop("step"))) as bot:
        task = bot.submit("job")
        bot.deploy(release(corrected))
        task.retry()
        assert task.result() == 75


# Correct programs

CACHE = {}


def counted(function):
    calls = 0

    @wraps(function)
    def wrapper():
        nonlocal calls
        calls += 1
        return function()

    return wrapper


@counted
def look_up():
    return 1


@cache
def prices():
    return {}


class Api:
    def __init__(self):
        self.lock = threading.Lock()
        self.token = None


async def only_reads(ctx):
    cart = {"euros": 100}
    cart["euros"] = await ctx.step("coupon", lambda: cart["euros"] - 25)


async def passes_it_too(ctx):
    cart = []
    await ctx.step("add", lambda _: cart.append(1), cart)


async def counts_in_a_decorator(ctx):
    await ctx.step("look", look_up)


async def fills_shared_caches(ctx):
    known, cached = CACHE, prices()
    await ctx.step("fill", lambda: [known.update(tea=object()), cached.update(tea=object())])


async def logs_a_client_in(ctx):
    api = Api()
    await ctx.step("login", lambda: setattr(api, "token", "hush"))


async def opens_a_connection(ctx):
    pool = {}
    await ctx.step("open", lambda: pool.update(lock=threading.Lock()))


async def stores_results_in_branches(ctx):
    state = {"topic": "tea"}

    async def work(seconds):
        state[seconds] = await ctx.step("work", lambda: asyncio.sleep(seconds, state["topic"]))

    await asyncio.gather(work(1), work(2), work(3))


async def stores_results_as_they_come(ctx):
    state = {"topic": "tea"}
    calls = [ctx.step(f"work {n}", lambda n=n: asyncio.sleep(n, [n, state["topic"]])) for n in (1, 2, 3)]
    for call in asyncio.as_completed(calls):
        state.update([await call])


async def tells_a_step_to_stop(ctx):
    is_over = False

    async def poll():
        while not is_over:  # noqa: ASYNC110
            await asyncio.sleep(1)

    polling = asyncio.create_task(ctx.step("poll", poll))
    await asyncio.sleep(3)
    is_over = True
    await polling


async def reads_what_a_parallel_step_is_given(ctx):
    order = {}
    await asyncio.gather(ctx.step("a", lambda: asyncio.sleep(1, len(order))), ctx.step("b", order.update, a=1))


@pytest.mark.parametrize(
    "work",
    [
        only_reads,
        passes_it_too,
        counts_in_a_decorator,
        fills_shared_caches,
        logs_a_client_in,
        opens_a_connection,
        stores_results_in_branches,
        stores_results_as_they_come,
        tells_a_step_to_stop,
        reads_what_a_parallel_step_is_given,
    ],
)
def test_a_correct_program_succeeds(work):
    async def job(ctx, payload):
        await work(ctx)
        await ctx.sleep("1h")
        return "done"

    assert outcome(job) == "done"


def test_a_test_may_count_calls_in_its_own_variables():
    calls = []
    count = 0

    def look():
        nonlocal count
        count += 1

    async def job(ctx, payload):
        await ctx.effect("charge", lambda: calls.append("charge"))
        await ctx.step(Step("look", key=1), lambda: look())
        await ctx.sleep("1h")

    outcome(job)
    assert (count, calls) == (1, ["charge"])


def test_the_threads_of_a_sync_handler_may_store_their_results():
    def job(ctx, payload):
        state = {"topic": "tea"}

        def work(name):
            state[name] = ctx.step(name, lambda: state["topic"])

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(work, "abc"))
        return len(state)

    assert outcome(job) == 4

"""An agent places an order once and says so, with any client, fault and shape of its handler."""

import asyncio
import inspect
import itertools

import pytest
from tests.agents import new_agent
from tests.integrations.doubts.clients import CLIENTS
from tests.integrations.doubts.services import FAULTS

from actonce import Effect, idempotency_key
from actonce.features.detector.attempt import warn_once
from actonce.testing import Harness

pytestmark = pytest.mark.slow


async def bare(order, timeout_s):
    return await order()


async def catch_all(order, timeout_s):
    try:
        return await order()
    except Exception as error:
        return f"failed: {type(error).__name__}"


async def wait_for_loop(order, timeout_s):
    for _ in range(3):
        try:
            return await asyncio.wait_for(order(), timeout_s)
        except Exception:
            continue
    return "failed"


SHAPES = (bare, catch_all, wait_for_loop)
ALL_FAULTS = (*FAULTS, "crash")
REFUSALS = {
    "httpx": "HTTPStatusError",
    "requests": "HTTPError",
    "aiohttp": "ClientResponseError",
    "urllib": "HTTPError",
    "pygithub": "GithubException",
    "stripe": "CardError",
    "smtplib": "SMTPRecipientsRefused",
    "psycopg": "CheckViolation",
}


def rows():
    """Yield the whole product. The rows outside `soak` give each fault every client, and every shape and lookup."""
    programs = list(itertools.product(SHAPES, (False, True)))
    for (row, client), (column, fault) in itertools.product(enumerate(CLIENTS), enumerate(ALL_FAULTS)):
        for shape, has_lookup in programs:
            is_sampled = (shape, has_lookup) == programs[(row + column) % len(programs)]
            name = f"{client}-{fault}-{shape.__name__}-{'lookup' if has_lookup else 'operator'}"
            yield pytest.param(client, fault, shape, has_lookup, id=name, marks=() if is_sampled else pytest.mark.soak)


def shop(client, shape, *, has_lookup, **agent_options):
    agent = new_agent("shop", **agent_options)
    lookup = client.lookup if has_lookup else None
    effect = Effect("order", lookup=lookup, refusals=client.refusals, short_key=True, atomic=True)

    def place():
        return client.order(idempotency_key())

    async def place_async():
        return await client.order(idempotency_key())

    @agent.task("buy")
    async def buy(ctx, _):
        function = place_async if inspect.iscoroutinefunction(client.order) else place
        timeout_s = client.service.timeout_s * 0.8  # cancels a late action while its client still waits
        return await shape(lambda: ctx.effect(effect, function), timeout_s)

    return agent


def buy_despite(fault, agent, service, *, has_operator):
    """Return what the user is told, and the orders that the service has."""
    with Harness(agent) as bot:
        service.clock = lambda: bot.now.timestamp()
        if fault == "crash":
            bot.crash(at="during effect order")
        else:
            service.fault = fault
        task = bot.submit("buy")
        while has_operator and task.state not in ("done", "failed"):
            if orders := service.orders():
                task.resolve("posted", result=orders[0])
            else:  # on a busy machine, `wait_for` has cancelled the call before it was sent
                service.fault = None
                task.resolve("resend")
        return task.result() if task.state == "done" else task.state, service.orders()


@pytest.mark.parametrize(("client", "fault", "shape", "has_lookup"), list(rows()), indirect=["client"])
def test_an_order_is_placed_once_and_confirmed(client, fault, shape, has_lookup):
    agent = shop(client, shape, has_lookup=has_lookup)
    told, orders = buy_despite(fault, agent, client.service, has_operator=not has_lookup)
    assert orders == [told]


@pytest.mark.parametrize("has_lookup", [pytest.param(False, marks=pytest.mark.soak), True])
@pytest.mark.parametrize(("client", "error"), REFUSALS.items(), indirect=["client"])
def test_a_refusal_arrives_at_once(client, error, has_lookup):
    client.service.fault = "refusal"
    with Harness(shop(client, catch_all, has_lookup=has_lookup)) as bot:
        began = bot.now
        assert bot.submit("buy").result() == f"failed: {error}"
        assert (bot.now - began).total_seconds() < 30  # a lookup's "absent" would be trusted after 60
    assert client.service.orders() == []


@pytest.mark.parametrize("client", ["urllib"], indirect=True)
def test_without_the_pause_a_loop_orders_twice(client):
    agent = shop(client, wait_for_loop, has_lookup=False, on_doubt="skip")
    _, orders = buy_despite("5xx", agent, client.service, has_operator=True)
    assert len(orders) == 2


@pytest.mark.parametrize("client", list(CLIENTS), indirect=True)
def test_the_detector_warns_only_of_a_second_order(client, caplog):
    warn_once.cache_clear()
    agent = new_agent("shop")

    def place(references):
        for reference in references:
            client.lookup(reference)
            client.order(reference)

    async def place_async(references):
        for reference in references:
            await client.order(reference)

    @agent.task("buy")
    async def buy(ctx, references):
        function = place_async if inspect.iscoroutinefunction(client.order) else place
        await ctx.effect(Effect("order", atomic=True), function, references)

    with Harness(agent, strict=True) as bot:
        bot.submit("buy", ["a"]).result()
        assert "atomic=False" not in caplog.text
        bot.submit("buy", ["b", "c"]).result()
        assert "atomic=False" in caplog.text

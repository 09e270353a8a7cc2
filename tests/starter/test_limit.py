"""The starter's daily limit on calls of the model: what users are told, and that it holds on three replicas."""

from contextlib import suppress

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.starter.chatting import Chat
from tests.starter.provider import Refusal, Stream, call
from tests.starter.users import say_as_users

from actonce import ConfigError, Context, QuotaError
from actonce.testing import Harness

pytestmark = pytest.mark.slow

LIMIT = 12
LOST_AFTER_S = 15
UNTIL_TOMORROW_S = 2 * 3600  # a simulation begins at 22:13


@pytest.fixture
def bot(load, provider, monkeypatch):
    monkeypatch.setenv("DAILY_MODEL_CALLS", "2")
    with Harness(load("app.bot").agent, strict=True, start="2030-01-07T22:00:00Z") as harness:
        yield harness


def test_all_chats_share_the_limit_and_are_told_of_it_until_midnight(bot, provider):
    assert [Chat(bot, name).say("Hello") for name in "ab"] == ["Done.", "Done."]
    began = bot.now
    late = Chat(bot, "c")
    assert "daily limit" in late.say("Hello")
    assert (bot.now - began).total_seconds() < 5
    assert len(provider.requests) == 2
    bot.skip("2h")
    assert late.say("Hello") == "Done."
    assert "daily limit" not in str(provider.messages)


def test_a_user_who_meets_the_limit_after_an_order_is_told_that_it_ran(bot, provider):
    Chat(bot, "a").say("Hello")
    provider.replies = [call("buy", item="tea")]
    turn = Chat(bot).send("A tea")
    turn.signal("approval", True)
    assert turn.result().startswith("*The tool calls above have already run.* *The assistant has reached its daily")
    assert len(bot.posts()) == 1


def test_refused_calls_are_not_counted_but_broken_answers_are(bot, provider):
    provider.replies = [*[Refusal(503)] * 2, Stream([{"content": "Half"}], None)]
    assert Chat(bot, "b").say("Hello") == "Done."
    assert "daily limit" in Chat(bot, "c").say("Hello")


def test_a_user_at_their_own_limit_is_told_and_others_go_on(load, provider, monkeypatch):
    monkeypatch.setenv("DAILY_USER_CALLS", "1")
    first, second, other = say_as_users(load("app.bot").agent, "ada", "ada", "bob")
    assert "Done." in str(first["parts"])
    assert "You have reached your daily limit" in str(second["parts"])
    assert "Done." in str(other["parts"])
    assert len(provider.requests) == 2


class Site(Lab):
    """Three replicas with the project's limit. A task makes calls until one is refused."""

    def __init__(self, limit):
        agent = new_agent("assistant")
        limit.declare_limit(agent)
        super().__init__(agent, "abc", roster=tuple("abc"))
        self.calls = 0
        self._spent = anyio.Event()

        @agent.task("call", placement="local", guard="available")
        async def make_calls(ctx: Context, count: int) -> None:
            with suppress(QuotaError):
                for _ in range(count):
                    async with ctx.quota(limit.QUOTA):
                        self.calls += 1
            self._spent.set()

    async def spend(self, name, count=2 * LIMIT):
        self._spent = anyio.Event()
        self.put("call", count, None, name)
        await self.sure(self._spent.is_set)

    async def suspend(self, seconds):
        """Let the host of all running replicas sleep."""
        names = [name for name in self.names if self.is_up(name)]
        for name in names:
            self.pause(name, suspend=True)
        await anyio.sleep(seconds)
        for name in names:
            self.resume(name)
        await anyio.sleep(5)


async def stay_healthy(site):
    await anyio.sleep(1)


async def deploy(site):
    for name in "abc":
        await site.leave(name)
        site.start(name)
        await site.whole()


async def crash_when_idle(site):
    await anyio.sleep(7)
    for name in "abc":
        site.kill(name)
    await anyio.sleep(3 * LOST_AFTER_S)
    for name in "abc":
        site.start(name)
    await site.whole()


async def partition(site):
    site.isolate("c")
    await anyio.sleep(2)
    await site.spend("a")
    assert site.calls >= LIMIT // 2
    await site.spend("c")
    site.heal()
    await site.whole()


async def suspend_the_host(site):
    await site.suspend(3 * LOST_AFTER_S)


@pytest.fixture
def on_a_site(load, provider, monkeypatch):
    monkeypatch.setenv("DAILY_MODEL_CALLS", str(LIMIT))

    async def start(scenario):
        limit = load("app.limit")
        limit.LOST_AFTER = LOST_AFTER_S
        site = Site(limit)
        await site.form()
        await anyio.sleep(1)  # for the roster
        await site.spend("b", 2)
        await scenario(site)

    return lambda scenario: run(start, scenario)


@pytest.mark.parametrize("fault", [stay_healthy, deploy, crash_when_idle, partition, suspend_the_host])
def test_one_replica_can_spend_exactly_the_days_limit(on_a_site, fault):
    async def scenario(site):
        await fault(site)
        await site.spend("a")
        assert site.calls == LIMIT
        await site.spend("c")
        assert site.calls == LIMIT

    on_a_site(scenario)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_the_share_of_a_lost_replica_is_back_on_the_next_day(on_a_site, is_replaced):
    async def scenario(site):
        site.kill("a")
        if is_replaced:
            site.wipe("a")
            site.start("a")
        await anyio.sleep(4)
        await site.spend("c")
        assert LIMIT // 2 <= site.calls < LIMIT
        await anyio.sleep(3 * LOST_AFTER_S)
        await site.suspend(UNTIL_TOMORROW_S)
        site.calls = 0
        await site.spend("c")
        assert site.calls == LIMIT

    on_a_site(scenario)


def test_both_limits_have_defaults(load):
    (quota,) = load("app.bot").agent.quotas.values()
    assert (quota.requests.limit, quota.limit_per_user) == (1000, 100)


@pytest.mark.parametrize("variable", ["DAILY_MODEL_CALLS", "DAILY_USER_CALLS"])
@pytest.mark.parametrize("value", ["0", "1,000"])
def test_a_limit_that_is_no_count_names_its_variable(load, provider, monkeypatch, variable, value):
    monkeypatch.setenv(variable, value)
    with pytest.raises(ConfigError, match=f"{variable}={value}: give a whole number"):
        load("app.bot")

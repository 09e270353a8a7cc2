"""`limit_per_user`, judged by the calls that a provider sees and by what the users read."""

import asyncio
from collections import Counter

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User, person

from actonce import ConfigError
from actonce.features.quotas.users import UserCharge

LIMIT = 3
YOURS = "You have reached your daily limit. Please come back after midnight UTC."
OURS = "The assistant has reached its daily limit. Please come back after midnight UTC."


class Site(Lab):
    """A chat that makes one call for each message."""

    def __init__(self, names="abc", shared=1000):
        agent = new_agent("assistant")
        agent.quota("model", shared, "day", limit_per_user=LIMIT)
        agent.chat("reply", manage=True)
        self.calls = Counter()
        self.burst = asyncio.Event()

        @agent.task("reply")
        async def reply(ctx, message):
            if message["text"] == "burst":
                await self.burst.wait()
            if message["text"] == "in a group":
                async with asyncio.TaskGroup() as group:
                    group.create_task(reply(ctx, {"text": "hi"}))
            async with ctx.quota("model") as spend:
                if message["text"] == "busy":
                    spend.unsent()
                    spend.cool(10)
                    return "Busy."
                self.calls[ctx.conversation.user] += 1
                await asyncio.sleep(500 if message["text"] == "hang" else 0)
            return "Fine."

        super().__init__(agent, names, SETTINGS)

    async def open(self):
        await self.form()
        return await person(User(self))


async def say(user, text="hi", chat="c"):
    end = (await user.follow(await user.send(text, conversation=chat)))[-1]
    return end.get("answer") or end["error"]


def test_stop_deletion_other_replicas_and_restarts_keep_the_count():
    async def scenario():
        site = Site()
        ada = await site.open()
        for name in "abc":
            ada.at = name
            task = await ada.send("hang", conversation=name)
            await asyncio.sleep(1)
            await ada.ask(f"POST /cancel/{task}")
            await ada.ask(f"DELETE /chat/reply/{name}")
        await asyncio.sleep(3)
        for name in "abc":
            site.restart(name)
        await site.whole()
        assert await say(ada, chat="new") == YOURS
        assert await say(ada, "in a group") == YOURS
        assert await say(await person(ada, "bob")) == "Fine."
        assert site.calls == {"ada": LIMIT, "bob": 1}

    run(scenario)


async def burst():
    site = Site()
    ada = await site.open()
    for number in range(12):
        ada.at = "abc"[number % 3]
        await ada.send("burst", conversation=f"chat-{number}")
    await asyncio.sleep(1)
    site.burst.set()
    await asyncio.sleep(2)
    for _ in range(LIMIT):
        await say(ada)
    assert site.calls == {"ada": LIMIT}


def test_simultaneous_chats_on_all_replicas_get_exactly_the_limit():
    run(burst)


def test_planted_trust_in_the_local_count_passes_the_limit(bug_patch):
    bug_patch.setattr(UserCharge, "_still_fits", lambda self: True)
    with pytest.raises(AssertionError, match="ada"):
        run(burst)


def test_a_refused_user_spends_nothing_of_the_others_and_both_limits_renew():
    async def scenario():
        site = Site("a", shared=LIMIT + 1)
        await site.form()
        for _ in range(2):
            ada, bob = await person(User(site)), await person(User(site), "bob")
            assert [await say(ada) for _ in range(LIMIT + 2)] == [*["Fine."] * LIMIT, YOURS, YOURS]
            assert [await say(bob) for _ in range(LIMIT + 1)] == ["Fine.", *[OURS] * LIMIT]
            site.pause("a", suspend=True)
            await asyncio.sleep(2 * 3600)  # a simulation begins at 22:13
            site.resume("a")
            await asyncio.sleep(5)

    run(scenario)


def test_an_unsent_call_is_free_and_a_providers_pause_is_waited_out():
    async def scenario():
        ada = await Site("a").open()
        assert await say(ada, "busy") == "Busy."
        assert [await say(ada) for _ in range(LIMIT + 1)] == [*["Fine."] * LIMIT, YOURS]

    run(scenario)


def test_a_chat_without_a_user_has_only_the_shared_limit():
    async def scenario():
        program = (await Site("a").open()).operator()
        assert {await say(program) for _ in range(LIMIT + 1)} == {"Fine."}

    run(scenario)


@pytest.mark.parametrize(
    "change",
    [{"per": "1m"}, {"limit": None, "tokens": 5}, {"cents": (5, "month")}, {"limit_per_user": 0}],
)
def test_a_limit_that_cannot_be_kept_is_refused(change):
    with pytest.raises(ConfigError, match="limit_per_user"):
        new_agent("assistant").quota("model", **{"limit": 10, "per": "day", "limit_per_user": 2, **change})

"""A revocation or an erasure ends the tokens of a conversation that were minted before it, and no later ones."""

import asyncio
import json

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import echo, read_events, start

REVOKE = "DELETE /conversation-tokens/reply/ada"
ERASE = "POST /erasures/reply/ada"


async def handler(ctx, message):
    if message["text"] == "forget me":
        await asyncio.sleep(1)
        await ctx.erase_conversation()
        return "Forgotten."
    return await ctx.wait_for("go")


async def holder(operator, at="a", **fields):
    user = operator.operator()
    user.at = at
    await user.become_end_user(**fields)
    return user


async def statuses(user, names, conversation="ada"):
    return {(await user.request(f"GET /chat/reply/{conversation}")).status for user.at in names}


def completion(user, text, **fields):
    body = {"model": "reply", "messages": [{"role": "user", "content": text}], **fields}
    return user.request("POST /v1/chat/completions", body)


@pytest.mark.parametrize("line", [REVOKE, ERASE])
@pytest.mark.parametrize("skews", [(0, 0), (240, -240), (-240, 240)], ids=str)
def test_earlier_tokens_end_everywhere_and_for_good_whatever_the_clocks(line, skews):
    async def scenario():
        operator = await start(echo, "abc")
        lab = operator.lab
        neighbour = await holder(operator, conversation="bob")
        revoked = []
        for ahead, behind in (skews, skews[::-1]):
            lab.skew("a", ahead)
            lab.skew("b", behind)
            revoked += [await holder(operator, at) for at in "abc"]
            await operator.ask(line, {})
            later = [await holder(operator, at) for at in "abc"]
            assert [await statuses(user, "abc") for user in later] == [{200}] * 3
            assert all([await statuses(user, "abc") == {401} for user in revoked])
        for number in range(30):  # the revocation moves to the archive
            await operator.send("hi", conversation=number)
        await asyncio.sleep(10)
        for name in "abc":
            lab.restart(name)
        assert await lab.whole()
        assert all([await statuses(user, "abc") == {401} for user in revoked])
        assert await statuses(later[0], "abc") == await statuses(neighbour, "abc", "bob") == {200}

    run(scenario)


@pytest.mark.parametrize("line", [REVOKE, ERASE])
def test_open_streams_and_waits_end(line):
    async def scenario():
        operator = await start(handler, "ab")
        user = await holder(operator, "b")
        plain = await user.request(f"GET /chat-stream/{await user.send('hi')}")
        chunks = await completion(user, "hi", stream=True)
        readers = asyncio.gather(read_events(plain), read_events(chunks), completion(user, "hi"))
        await asyncio.sleep(1)
        await operator.ask(line, {})
        events, parts, wait = await readers
        assert (events, wait.status) == ([], 401)
        assert parts[-1]["error"]["message"] == "the conversation token was revoked"
        assert not user.lab.engine("b").revocations._watchers

    run(scenario)


@pytest.mark.parametrize("at", "ab")
def test_whoever_asks_to_be_forgotten_gets_the_answer_and_then_nothing(at):
    async def scenario():
        operator = await start(handler, "ab")
        revoked = await holder(operator)
        await operator.ask(REVOKE)
        user = await holder(operator, at)
        response = await completion(user, "forget me")
        assert json.loads(response.body)["choices"][0]["message"]["content"] == "Forgotten."
        assert (await user.follow(response.headers["x-request-id"]))[-1]["answer"] == "Forgotten."
        assert (await user.request("POST /chat/reply/ada", {"text": "hi"})).status == 401
        assert await statuses(revoked, "ab") == {401}
        await asyncio.sleep(6)
        assert await statuses(user, "ab") == {401}

    run(scenario)


@pytest.mark.modes(guard="available")
def test_the_revocations_of_both_sides_of_a_partition_count():
    async def scenario():
        operator = await start(echo, "ab")
        lab = operator.lab
        lab.isolate("b")
        await asyncio.sleep(5)
        users = []
        for operator.at in "aab":
            await operator.ask(REVOKE)
            users.append(await holder(operator, operator.at))
        lab.heal()
        assert await lab.whole()
        assert [await statuses(user, "ab") for user in users] == [{401}] * 3
        assert await statuses(await holder(operator), "ab") == {200}

    run(scenario)


def test_a_replica_that_missed_a_revocation_mints_once_it_has_read_it():
    async def scenario():
        operator = await start(echo, "abc")
        lab = operator.lab
        lab.kill("c")
        await lab.sure(lab.is_formed)
        await operator.ask(REVOKE)
        lab.start("c")
        assert await statuses(await holder(operator, "c"), "abc") == {200}

    run(scenario)


def test_a_token_in_use_ends_even_if_its_revocation_is_archived_before_its_next_request():
    async def scenario():
        operator = await start(echo, "abc")
        user = await holder(operator)
        assert await statuses(user, "abc") == {200}
        await operator.ask(REVOKE, {})
        for number in range(30):
            await operator.send("hi", conversation=number)
        resident = [engine.ledger.state.place_states for engine in operator.lab.live()]
        await operator.lab.sure(lambda: not any("token-revocations" in key for places in resident for key in places))
        assert await statuses(user, "abc") == {401}

    run(scenario)

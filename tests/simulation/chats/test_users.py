"""What applies to a user with all their chats: the handler's view, the list, limits, revocation and erasure."""

import asyncio
import json
from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import SETTINGS, Shop, answer, chats, content, echo, person, read_events, start

from actonce.facade.commands import Commands
from actonce.features.conversations.erasure import Erasures

ERASE = "POST /user-erasures/reply/ada"


async def diary(ctx, message):
    match message["text"]:
        case "hold":
            await ctx.wait_for("approval")
        case "forget this":
            await ctx.erase_conversation()
        case "again":
            await ctx.spawn("reply", {"text": "a child"}, conversation=message["chat"])
    notes = ctx.conversation.list("notes")
    notes.append(message["text"])
    return " ".join(notes)


def completion(user, /, *texts, headers=None, **fields):
    messages = [{"role": "assistant" if at % 2 else "user", "content": text} for at, text in enumerate(texts)]
    return user.request("POST /v1/chat/completions", {"model": "reply", "messages": messages, **fields}, headers)


@pytest.mark.parametrize("options", [{}, {"payload": lambda chat, text: {"text": text}}], ids=["default", "own"])
def test_the_handler_knows_the_user_from_the_token_alone(options):
    async def who(ctx, message):
        return json.dumps([message.get("user"), ctx.conversation.user])

    async def scenario():
        operator = await start(who, **options)
        user = await person(operator, "a~b%7E/é")
        for caller, known in ((user, "a~b%7E/é"), (operator, None)):
            response = await completion(caller, "hi", user="bob")
            assert json.loads(await content(response)) == [None if options else known, known]

    run(scenario)


def test_equal_ids_of_two_users_and_of_a_program_are_three_chats():
    async def scenario():
        operator = await start(diary)
        callers = [operator, await person(operator), await person(operator, "bob")]
        for number, caller in enumerate(callers):
            await caller.send(f"{number}", "the same key", "1")
        await asyncio.sleep(1)
        assert [await answer(caller, "again", "1") for caller in callers] == ["0 again", "1 again", "2 again"]
        assert await answer(callers[1], "end", "1") == "1 again a child end"

    run(scenario)


def test_the_line_that_names_an_unnamed_chat_counts_only_for_its_user():
    async def scenario():
        shop = Shop()
        operator = await start(shop.reply, history="client")
        ada, bob = await person(operator), await person(operator, "bob")
        question = await content(await completion(ada, "ask"))
        assert (await completion(bob, "ask", question, "yes")).status == 409
        assert shop.bought == 0
        assert (await content(await completion(ada, "ask", question, "yes"))).startswith("Bought.")
        assert [f"single-{question.rpartition('[chat]: ')[2]}"] == await chats(ada)
        assert [await content(await completion(user, "buy")) for user in (ada, bob)] == ["Bought."] * 2

    run(scenario)


def test_the_list_has_the_latest_chats_first_and_is_paged_on_any_replica():
    async def scenario():
        operator = await start(diary, "ab")
        ada = await person(operator)
        await (await person(operator, "adam")).send("hi", conversation="his")
        for number in range(25):
            await answer(ada, f" Chat\n{number} " + "x" * 200 * (number == 0), f"c/{number}~")
        await asyncio.sleep(10)  # they move to the archive
        await ada.send("hold", conversation="c/3~")
        await ada.send("hold", conversation="new")
        assert (await chats(ada, "title"))[:3] == ["hold", "Chat 3", "Chat 24"]
        assert (await chats(ada, "title"))[-1] == "Chat 0 " + "x" * 112 + "…"
        ids, page = [], {"earlier": ""}
        while page["earlier"] is not None:
            ada.at = "ab"[len(ids) // 10 % 2]
            page = await ada.ask(f"GET /chat/reply?limit=10&cursor={page['earlier']}")
            ids += [chat["id"] for chat in page["chats"]]
        assert ids == ["new", "c/3~", *(f"c/{number}~" for number in reversed(range(25)) if number != 3)]
        assert await operator.ask("GET /chat/reply?user=ada") == await ada.ask("GET /chat/reply")
        assert (await operator.request("GET /chat/reply")).status == 400
        assert (await ada.request("GET /chat/reply?cursor=nonsense")).status == 400

    run(scenario)


@pytest.mark.parametrize("limit", ["queued_turns_max", "token_messages_per_minute"])
def test_neither_new_chats_nor_new_tokens_escape_a_limit(limit):
    async def scenario():
        operator = await start(diary, "ab", settings=replace(SETTINGS, **{limit: 3}))

        async def hold(name, chat):
            return (await (await person(operator, name)).request(f"POST /chat/reply/{chat}", {"text": "hold"})).status

        assert [await hold("ada", chat) for chat in range(4)] == [202, 202, 202, 429]
        assert await hold("adam", 0) == 202
        assert len(await chats(await person(operator))) == 3
        await asyncio.sleep(100)  # the turns become dormant
        if limit == "queued_turns_max":
            assert await hold("ada", 5) == 429
            await (await person(operator)).ask("POST /ai-sdk/reply/0/stop", {})
            await asyncio.sleep(1)
        assert await hold("ada", 5) == 202

    run(scenario)


def test_a_user_who_fills_the_mesh_with_new_chats_leaves_room_for_the_others():
    async def scenario():
        operator = await start(echo, settings=replace(SETTINGS, open_tasks_max=60))
        await operator.ask("POST /control", {"mode": "pause"})
        ada, bob = await person(operator), await person(operator, "bob")
        assert [(await ada.request(f"POST /chat/reply/{chat}", {"text": "hi"})).status for chat in range(62)][-1] == 429
        assert (await bob.request("POST /chat/reply/1", {"text": "hi"})).status == 202

    run(scenario)


def test_the_streams_of_all_tokens_and_chats_count_together():
    async def scenario():
        operator = await start(echo, settings=replace(SETTINGS, token_streams_max=2))
        users = [await person(operator, name) for name in ("ada", "ada", "ada", "bob")]
        streams = [await user.request(f"GET /chat-reminders/reply/{number}") for number, user in enumerate(users)]
        assert [one.status for one in streams] == [200, 200, 429, 200]
        for one in streams[:2] + streams[3:]:
            await one.stream.aclose()

    run(scenario)


@pytest.mark.parametrize("line", ["DELETE /user-tokens/reply/ada", ERASE])
def test_a_revocation_or_an_erasure_ends_the_users_earlier_tokens_and_streams(line):
    async def scenario():
        operator = await start(diary, "ab")
        ada, adam = await person(operator, at="b"), await person(operator, "adam")
        conversation = operator.operator()
        await conversation.become_end_user()
        reader = asyncio.create_task(read_events(await ada.request("GET /chat-reminders/reply/1")))
        await operator.ask(line, {})
        assert await reader == []
        assert {(await ada.request("GET /chat/reply/2")).status for ada.at in "ab"} == {401}
        for other in (adam, conversation, await person(operator)):
            assert await answer(other, "hi", "ada") == "hi"

    run(scenario)


def test_the_erasure_of_one_chat_leaves_the_token_and_the_other_chats():
    async def scenario():
        ada = await person(await start(diary))
        await answer(ada, "hi", "kept")
        await answer(ada, "forget this", "gone")
        await asyncio.sleep(10)
        assert await chats(ada) == ["kept"]

    run(scenario)


async def until_erased(operator):
    async with asyncio.timeout(300):
        while (await operator.ask("GET /user-erasures/reply/ada"))["pending"]:  # noqa: ASYNC110
            await asyncio.sleep(0.05)


def traces(lab):
    """The replicas that have the word anywhere on their disks."""
    rows = {name: [*node.disk.rows, *node.disk.archive.rows()] for name, node in lab.nodes.items()}
    return [name for name in lab.names if any(b"passport" in row.data for row in rows[name])]


@pytest.mark.slow
def test_an_erasure_removes_every_chat_of_the_user_and_no_other():
    async def scenario():
        operator = await start(diary, "abc")
        ada, adam = await person(operator), await person(operator, "adam")
        await answer(adam, "hi", "0")
        for number in range(70):
            await ada.send("my passport", conversation=number)
        await ada.send("hold", conversation="waits")
        await ada.send("passport", conversation="waits")
        await asyncio.sleep(10)
        key = next(row["key"] for row in await operator.ask("GET /conversations?search=ada~"))
        deleted = []  # the command alone is like an expiry, and leaves the turns
        Commands(operator.lab.engine("a")).delete_conversation(f"reply/{key}", deleted.append)
        await operator.lab.sure(lambda: deleted)
        assert traces(operator.lab) == ["a", "b", "c"]
        assert (await operator.ask(ERASE, {}))["found"]
        await until_erased(operator)
        assert traces(operator.lab) == []
        assert await chats(await person(operator)) == []
        assert await answer(adam, "there", "0") == "hi there"
        assert not (await operator.ask(ERASE, {}))["found"]

    run(scenario)


async def traces_after_a_partition():
    operator = await start(diary, "abc")
    lab = operator.lab
    ada = await person(operator, at="c")
    lab.isolate("c")
    await asyncio.sleep(10)
    await answer(ada, "my passport", "unknown to a")
    assert (await operator.ask(ERASE, {}))["absent"] == ["c"]
    later = await person(operator)
    await answer(later, "hi", "later")
    lab.heal()
    await until_erased(operator)
    assert await answer(later, "there", "later") == "hi there"
    return traces(lab)


@pytest.mark.modes(guard="available")
def test_an_erasure_reaches_the_chats_that_began_on_the_other_side_of_a_partition():
    assert run(traces_after_a_partition) == []


@pytest.mark.modes(guard="available")
def test_a_replica_that_keeps_those_chats_is_caught(bug_patch):
    bug_patch.setattr(Erasures, "_erase_own_chats", lambda self, owner: None)
    assert run(traces_after_a_partition)

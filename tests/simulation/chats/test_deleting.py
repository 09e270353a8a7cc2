"""A user renames and deletes their own chats, and a backend does so for them."""

import asyncio
import json

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User, answer, chats, person, read_events
from tests.simulation.chats.keeping import PHOTO, SECRET_WORD, holders, start
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce import ConfigError
from actonce.core.user_keys import chat_key, user_prefix
from actonce.features.conversations.purge import Purge
from actonce.server.http.origins import Origins
from actonce.storage.eraser import Eraser
from actonce.storage.ledger import Ledger

CONTENT = (SECRET_WORD, "my title", PHOTO[-200:-100])


async def status_of(user, line, body=None):
    return (await user.request(line, body)).status


async def rename(user, chat, title, query=""):
    return await status_of(user, f"POST /chat-title/reply/{chat}{query}", {"title": title})


async def until_purged(lab):
    await lab.sure(lambda: not any(engine.ledger.eraser.dirty for engine in lab.live()) and lab.converged())


async def holders_after_a_deletion(**options):
    """c is down meanwhile. The chat has a title, a photo, tool records, two reminders and a running turn."""
    lab = (operator := await start("abc", **options)).lab
    ada = await person(operator)
    kept, gone = Page(ada, "kept"), Page(ada, "gone")
    await kept.say("note tea")
    await gone.say(f"note {SECRET_WORD}", PHOTO)
    await gone.say(f"remind 1 {SECRET_WORD}")
    await asyncio.sleep(10)
    await gone.load()
    await gone.say(f"remind 60 {SECRET_WORD}")
    assert [turn["state"] for turn in (await ada.ask("GET /chat/reply/gone"))["turns"]] == ["done"] * 4
    assert await rename(ada, "gone", "my title") == 200
    await lab.sure(lambda: all(holders(lab, mark) == ["a", "b", "c"] for mark in CONTENT))
    lab.kill("c")
    await asyncio.sleep(10)
    running = asyncio.create_task(gone.say(f"hang {SECRET_WORD}"))
    await asyncio.sleep(1)

    assert await ada.ask("DELETE /chat/reply/gone") == {"id": "gone"}
    for ada.at in "ab":
        assert (await chats(ada), (await reopen(ada, "gone")).messages) == (["kept"], [])
    await running
    await until_purged(lab)
    assert "c" in holders(lab, *CONTENT)
    lab.start("c")
    await asyncio.sleep(70)
    await until_purged(lab)
    for ada.at in "abc":
        assert await chats(ada) == ["kept"]
        assert screen((await reopen(ada, "kept")).messages) == screen(kept.messages)
    return holders(lab, *CONTENT)


@pytest.mark.parametrize("guard", ["majority", pytest.param("available", marks=pytest.mark.slow)])
def test_a_deleted_chat_is_on_no_disk_even_of_a_replica_that_was_down(guard):
    assert run(lambda: holders_after_a_deletion(guard=guard)) == []


@pytest.mark.slow
def test_a_deletion_that_leaves_the_journals_old_updates_is_caught(bug_patch):
    bug_patch.setattr(Ledger, "snapshot", lambda self: True)
    assert run(holders_after_a_deletion)


def test_a_long_chat_is_unreadable_before_the_sweep_has_reached_its_turns(monkeypatch):
    async def scenario():
        ada = await person(await start())
        await answer(ada, "hi", "1")
        await asyncio.sleep(5)
        monkeypatch.setattr(Eraser, "sweep", lambda self: None)
        await ada.ask("DELETE /chat/reply/1")
        assert (await ada.ask("GET /chat/reply/1"))["turns"] == []
        assert await status_of(ada, "DELETE /chat/reply/1") == 404

    run(scenario)


def test_a_late_repeat_of_a_message_does_not_bring_a_deleted_chat_back():
    async def scenario():
        ada = await person(operator := await start())
        message = {"id": "m", "role": "user", "parts": [{"type": "text", "text": SECRET_WORD}]}
        await read_events(await ada.request("POST /ai-sdk/reply", {"id": "1", "messages": [message]}))
        await ada.send(SECRET_WORD, "a key", "1")
        await ada.ask("DELETE /chat/reply/1")
        for _ in range(2):  # before and after the purge
            response = await ada.request("POST /ai-sdk/reply", {"id": "1", "messages": [message]})
            if response.stream is not None:
                await read_events(response)
            await ada.request("POST /chat/reply/1", {"text": SECRET_WORD, "key": "a key"})
            await until_purged(operator.lab)
        assert (await chats(ada), holders(operator.lab, SECRET_WORD)) == ([], [])

    run(scenario)


@pytest.mark.parametrize("is_swept", [True, False])
def test_a_tab_that_missed_the_deletion_does_not_store_the_chat_again(monkeypatch, is_swept):
    async def scenario():
        ada = await person(operator := await start())
        await Page(ada, "1").say(SECRET_WORD)
        writing, regenerating = await reopen(ada, "1"), await reopen(ada, "1")
        with monkeypatch.context() as patch:
            if not is_swept:
                patch.setattr(Eraser, "sweep", lambda self: None)
            await ada.ask("DELETE /chat/reply/1")
            await asyncio.sleep(1)
            for request in (lambda: writing.say("hi"), regenerating.regenerate):
                with pytest.raises(AssertionError, match="this chat was deleted"):
                    await request()
        assert await chats(ada) == []
        reloaded = await reopen(ada, "1")
        await reloaded.say("one")
        await reloaded.say("two")
        assert screen(reloaded.messages)[-1].endswith("Noted: two")
        if is_swept:
            await until_purged(operator.lab)
            assert holders(operator.lab, SECRET_WORD) == []

    run(scenario)


def test_an_unknown_or_deleted_chat_gets_404_and_nothing_is_stored():
    async def scenario():
        ada = await person(operator := await start())
        await answer(ada, "hi", "deleted")
        await ada.ask("DELETE /chat/reply/deleted")
        await asyncio.sleep(20)
        ledger = operator.lab.engine("a").ledger
        written = ledger.next_clock
        for chat in ("deleted", "unknown"):
            assert [await status_of(ada, f"DELETE /chat/reply/{chat}"), await rename(ada, chat, "x")] == [404, 404]
        assert ledger.next_clock == written
        assert await answer(ada, "anew", "deleted") == "Noted: anew"
        assert await chats(ada, "title") == ["anew"]

    run(scenario)


@pytest.mark.parametrize("line", ["DELETE /chat/reply/1", "POST /chat-title/reply/1"])
def test_a_replica_that_has_not_read_a_new_chat_yet_does_not_call_it_unknown(line):
    async def scenario():
        lab = (operator := await start("abc")).lab
        at_a, at_c = await person(operator), await person(operator, at="c")
        lab.isolate("c")
        sending = asyncio.create_task(at_a.send("hi", conversation="1"))
        await asyncio.sleep(0.1)
        asyncio.get_running_loop().call_later(0.1, lab.heal)
        assert await status_of(at_c, line, {"title": "x"}) == 200
        await sending

    run(scenario)


def test_a_title_is_replaced_on_every_replica_and_keeps_its_place_in_the_list():
    async def scenario():
        ada = await person(operator := await start("ab"))
        for chat in ("a/b", "b"):
            await answer(ada, "hi", chat)
        renamed = await ada.ask("POST /chat-title/reply/a/b", {"title": " Lunch\non Friday \ud83d"})
        assert renamed == {"id": "a/b", "title": "Lunch on Friday ?"}
        ada.at = "b"
        assert await chats(ada, "title") == ["hi", "Lunch on Friday ?"]
        assert await rename(operator, "a/b", "Dinner", "?user=ada") == 200
        assert [await rename(ada, "b", title) for title in ("", " ", "x" * 201, 7, None)] == [400] * 5
        await answer(ada, "more", "a/b")
        assert await chats(ada, "title") == ["Dinner", "hi"]

    run(scenario)


async def bobs_chat_after_the_attempts_of_others():
    operator = await start()
    ada, bob, visitor = await person(operator), await person(operator, "bob"), operator.operator()
    await answer(bob, "hi", "1")
    await visitor.become_end_user()
    key = chat_key("reply", user_prefix("bob"), "1")
    for caller in (ada, visitor):
        for chat in ("1", key, f"../{key}", user_prefix("bob"), ""):
            for query in ("", "?user=bob", "?user=ada", "?user=", "?user=ada&user=bob"):
                await caller.request(f"POST /chat-title/reply/{chat}{query}", {"title": "mine"})
                await caller.request(f"DELETE /chat/reply/{chat}{query}")
    for chat in (key, user_prefix("bob")):  # a backend may pass on an id that a page has sent
        assert await status_of(operator, f"DELETE /chat/reply/{chat}?user=ada") == 404
    return await chats(bob, "title")


def test_no_token_renames_or_deletes_the_chat_of_another_user():
    assert run(bobs_chat_after_the_attempts_of_others) == ["hi"]


def test_a_route_that_trusts_the_user_in_the_query_is_caught(bug_patch):
    bug_patch.setattr("actonce.server.http.api.check_reach", lambda call, arguments: None)
    assert run(bobs_chat_after_the_attempts_of_others) == []


def test_without_the_option_nobody_renames_or_deletes_and_the_refusal_names_it():
    async def scenario():
        ada = await person(operator := await start(manage=False))
        await answer(ada, "hi", "1")
        for caller in (ada, operator):
            for line in ("DELETE /chat/reply/1?user=ada", "POST /chat-title/reply/1?user=ada"):
                response = await caller.request(line, {"title": "x"})
                assert (response.status, b"manage=True" in response.body) == (403, True)
        assert await chats(ada, "title") == ["hi"]

    run(scenario)
    with pytest.raises(ConfigError, match="manage='yes': use True or False"):
        new_agent("diary").chat("reply", manage="yes")


@pytest.mark.parametrize(("scope", "status"), [("chat", 200), ("submit", 200), ("read", 403)])
def test_a_backend_needs_a_scope_with_which_it_could_mint_the_users_token(scope, status):
    async def scenario():
        operator = await start()
        await answer(await person(operator), "hi", "1")
        operator.token = (await operator.ask("POST /tokens", {"scopes": [scope]}))["token"]
        assert await status_of(operator, "DELETE /chat/reply/1") == (400 if status == 200 else 403)
        assert await rename(operator, "1", "x", "?user=ada") == status
        assert await status_of(operator, "DELETE /chat/reply/1?user=ada") == status

    run(scenario)


@pytest.mark.parametrize("noticed_s", [0, 5], ids=["not noticed yet", "noticed"])
def test_a_minority_answers_503_and_deletes_nothing_that_the_majority_goes_on_with(noticed_s):
    async def scenario():
        lab = (operator := await start("abc", guard="majority")).lab
        at_a, at_c = await person(operator), await person(operator, at="c")
        await answer(at_a, "hi", "1")
        await asyncio.sleep(1)
        lab.isolate("c")
        await asyncio.sleep(noticed_s)
        asked = [status_of(at_c, f"DELETE /chat/reply/{chat}") for chat in ("1", "unknown")]
        assert await asyncio.gather(*asked, rename(at_c, "1", "x"), rename(at_c, "unknown", "x")) == [503] * 4
        assert await answer(at_a, "more", "1") == "Noted: more"
        lab.heal()
        await asyncio.sleep(10)
        assert len((await at_c.ask("GET /chat/reply/1"))["turns"]) == 2

    run(scenario)


def test_renaming_and_deleting_have_a_rate_that_leaves_the_users_messages_alone():
    async def scenario():
        operator = await start(settings={"token_messages_per_minute": 3})
        ada = await person(operator)
        await answer(ada, "hi", "1")
        assert [await rename(ada, "1", f"{number}") for number in range(4)] == [200, 200, 200, 429]
        refusal = await (await person(operator)).request("DELETE /chat/reply/1")
        assert (refusal.status, "3 chats a minute" in json.loads(refusal.body)["error"]) == (429, True)
        assert await answer(ada, "more", "1") == "Noted: more"
        await asyncio.sleep(int(refusal.headers["retry-after"]))
        assert await status_of(ada, "DELETE /chat/reply/1") == 200

    run(scenario)


async def delete_100_chats(overwrite_s=1.0):
    """Returns how often a's journal was overwritten, and the longest time for which Bob waited for an answer."""
    lab = (operator := await start("ab")).lab
    ada, bob = await person(operator), await person(operator, "bob")
    await asyncio.gather(*(answer(ada, SECRET_WORD, number) for number in range(100)))
    journal, overwrites, waits_s = lab.world("a").journal, [], []
    overwrite, loop = journal.overwrite, asyncio.get_running_loop()

    def overwrite_slowly(done, **options):
        overwrites.append(loop.call_later(overwrite_s, lambda: overwrite(done, **options)))

    async def delete():
        """Begin five deletions a second, however long the guard takes to confirm each."""
        async with asyncio.TaskGroup() as requests:
            for number in range(100):
                requests.create_task(ada.ask(f"DELETE /chat/reply/{number}"))
                await asyncio.sleep(0.2)

    journal.overwrite = overwrite_slowly
    deleting = asyncio.create_task(delete())
    while not deleting.done():
        began_s = loop.time()
        await answer(bob, "hi", len(waits_s))
        waits_s.append(loop.time() - began_s)
        await asyncio.sleep(1)
    await deleting
    await until_purged(lab)
    assert (await chats(ada), holders(lab, SECRET_WORD)) == ([], [])
    return len(overwrites), max(waits_s)


@pytest.mark.slow
def test_100_deleted_chats_share_a_few_purges_and_delay_no_answer():
    overwrites, wait_s = run(delete_100_chats)
    assert overwrites <= 5
    assert wait_s < 0.5


@pytest.mark.slow
def test_purges_that_follow_each_other_at_once_are_caught(bug_patch):
    bug_patch.setattr(Purge, "_waits_for_more", lambda self, scopes: False)
    assert run(delete_100_chats)[0] > 10


def test_an_operators_erasure_does_not_wait_for_the_batch_of_deleted_chats():
    async def scenario():
        ada = await person(operator := await start())
        for chat in "12":
            await answer(ada, SECRET_WORD, chat)
        await ada.ask("DELETE /chat/reply/1")
        await operator.ask("POST /user-erasures/reply/ada", {})
        await asyncio.sleep(3)
        assert (await operator.ask("GET /user-erasures/reply/ada"))["pending"] == []
        assert holders(operator.lab, SECRET_WORD) == []

    run(scenario)


def test_a_page_of_an_allowed_origin_may_delete_a_chat():
    async def scenario():
        ada = await person(operator := await start())
        await answer(ada, "hi", "1")
        operator.api_of(operator.lab.engine("a")).access.origins = Origins(["https://app.example"])
        page = {"origin": "https://app.example", "sec-fetch-site": "cross-site"}
        asked = page | {"access-control-request-method": "DELETE"}
        consent = await ada.request("OPTIONS /chat/reply/1", None, asked)
        assert "DELETE" in consent.headers["access-control-allow-methods"]
        assert (
            await ada.request("DELETE /chat/reply/1", None, page | {"origin": "https://other.example"})
        ).status == 403
        assert await ada.ask("DELETE /chat/reply/1", None, page) == {"id": "1"}

    run(scenario)


def test_an_operators_deletion_removes_the_messages_and_ends_the_old_token():
    async def scenario():
        lab = (operator := await start("ab")).lab
        ada = operator.operator()
        await ada.become_end_user()
        await ada.follow(await ada.send(f"note {SECRET_WORD}"))
        await ada.send(f"hang {SECRET_WORD}")
        await lab.sure(lambda: holders(lab, SECRET_WORD) == ["a", "b"])

        assert (await operator.ask("DELETE /conversations/reply/ada"))["cancelled"] == 1
        for name in "ab":
            ada.at = operator.at = name
            assert await status_of(ada, "GET /chat/reply/ada") == 401
            assert await operator.turns() == []
        await until_purged(lab)
        assert holders(lab, SECRET_WORD) == []
        assert await status_of(operator, "DELETE /conversations/reply/ada") == 404

    run(scenario)


def test_a_user_token_finds_nothing_of_a_conversation_that_an_operator_has_deleted():
    async def scenario():
        operator = await start("a")
        ada = await person(operator)
        task = await ada.send(f"note {SECRET_WORD}", conversation="gone")
        await ada.follow(task)
        await operator.ask(f"DELETE /conversations/reply/{chat_key('reply', user_prefix('ada'), 'gone')}")
        assert (await chats(ada), (await reopen(ada, "gone")).messages) == ([], [])
        assert SECRET_WORD not in json.dumps(await ada.follow(task))

    run(scenario)


async def start_shop():
    """A chat whose turns hand an order to a child, or charge a bank that never answers."""
    agent, shipped = new_agent("diary"), []
    agent.chat("reply", manage=True)

    @agent.task("ship")
    async def ship(ctx, order):
        await ctx.sleep(60)
        shipped.append(order)

    async def charge():
        await asyncio.sleep(500)

    @agent.task("reply")
    async def reply(ctx, message):
        text = message["text"]
        if text == "pay":
            await ctx.effect("charge", charge)
        await ctx.spawn("ship", text, cancel_with_parent=text == "browse")
        await asyncio.sleep(500)

    lab = Lab(lambda world, feed: agent, "ab", SETTINGS)
    await lab.form()
    return User(lab), shipped


async def delete_during(operator, text):
    await operator.send(text)
    await asyncio.sleep(1)
    return await operator.request("DELETE /conversations/reply/ada")


def test_a_deletion_does_not_drop_an_order_that_a_child_still_has_to_ship():
    async def scenario():
        operator, shipped = await start_shop()
        refusal = await delete_during(operator, "tea")
        assert (refusal.status, b"has not finished" in refusal.body) == (409, True)
        await asyncio.sleep(70)
        assert shipped == ["tea"]
        assert await status_of(operator, "DELETE /conversations/reply/ada") == 200
        assert await operator.turns() == []

    run(scenario)


def test_a_child_that_is_cancelled_with_its_turn_does_not_hold_up_a_deletion():
    async def scenario():
        operator, shipped = await start_shop()
        assert (await delete_during(operator, "browse")).status == 200
        await asyncio.sleep(70)
        assert (shipped, await operator.turns()) == ([], [])

    run(scenario)


def test_a_deletion_does_not_forget_a_payment_that_its_cancellation_has_put_in_doubt():
    async def scenario():
        operator, _ = await start_shop()
        refusal = await delete_during(operator, "pay")
        assert (refusal.status, b"is in doubt" in refusal.body) == (409, True)
        assert len(await operator.ask("GET /doubts")) == 1
        assert await status_of(operator, "POST /erasures/reply/ada", {}) == 200
        assert await operator.turns() == []

    run(scenario)


@pytest.mark.parametrize(("text", "shipments"), [("tea", ["tea"]), ("pay", [])])
def test_a_users_deletion_waits_for_an_order_or_a_doubt_and_keeps_the_chat_until_then(text, shipments):
    async def scenario():
        operator, shipped = await start_shop()
        ada = await person(operator)
        await ada.send(text, conversation="shop")
        await asyncio.sleep(1)
        refusal = await ada.request("DELETE /chat/reply/shop")
        assert (refusal.status, b"again later" in refusal.body, b"reply/" in refusal.body) == (409, True, False)
        await asyncio.sleep(70)
        assert (await chats(ada), shipped) == (["shop"], shipments)
        assert await status_of(ada, "DELETE /chat/reply/shop") == (200 if shipments else 409)

    run(scenario)


def test_a_users_deletion_cancels_a_running_turn_with_its_child():
    async def scenario():
        operator, shipped = await start_shop()
        ada = await person(operator)
        await ada.send("browse", conversation="shop")
        await asyncio.sleep(1)
        assert await status_of(ada, "DELETE /chat/reply/shop") == 200
        await asyncio.sleep(70)
        assert (await chats(ada), shipped) == ([], [])

    run(scenario)

"""An edit or a regeneration removes no message that its page lacks."""

import json
from urllib.parse import urlencode

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.cafe import open_cafe, task_of
from tests.simulation.chats.chatting import read_events
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce.server.http.chats.ai_sdk_dialogue import IS_OUTDATED


async def rewrite(page, messages, query, **fields):
    body = {"id": page.chat, "messages": messages, **fields}
    return await page.user.request(f"POST /ai-sdk/reply?{urlencode(query)}", body)


@pytest.mark.parametrize("has_module", [False, True])
@pytest.mark.parametrize("change", ["message", "edit"])
def test_a_regeneration_from_an_outdated_page_changes_nothing(change, has_module):
    async def scenario():
        cafe, user = await open_cafe()
        page = Page(user)
        await page.say("one")
        stale = await reopen(user)
        await (page.say("two") if change == "message" else page.edit(0, "two"))
        query = {"last_task": task_of(stale.messages[-1])} if has_module else {}
        refusal = await rewrite(stale, stale.messages[:-1], query, trigger="regenerate-message")
        assert (refusal.status, json.loads(refusal.body)["errorText"]) == (412, IS_OUTDATED)
        assert screen((await reopen(user)).messages) == screen(page.messages)
        assert len(cafe.payloads) == 2

    run(scenario)


@pytest.mark.parametrize("has_answer", [False, True])
def test_a_page_that_has_the_newest_message_may_edit_an_earlier_one_and_repeat_that(has_answer):
    async def scenario():
        cafe, user = await open_cafe()
        page = Page(user)
        await page.say("one")
        await page.say("two")
        first, first_answer, second, second_answer = page.messages
        query = {"last_task": task_of(second_answer)}
        if not has_answer:
            query = {"last_task": task_of(first_answer), "last_message": second["id"]}
        edited = first | {"parts": [{"type": "text", "text": "three"}]}
        for _ in range(2):
            await read_events(await rewrite(page, [edited], query, messageId=first["id"]))
        assert screen((await reopen(user)).messages)[::2] == ["three"]
        assert len(cafe.payloads) == 3

    run(scenario)

"""With `pass_page_data`, a page's `metadata` and `body` reach the handler, apart from what it can trust."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.cafe import open_cafe, sign_in
from tests.simulation.chats.chatting import read_events
from tests.simulation.chats.ui_pages import reopen

from actonce import ConfigError
from actonce.core.json_text import digest

PHOTO = {"type": "file", "mediaType": "image/png", "url": "data:image/png;base64," + "QUJD" * 30_000}


async def post(user, metadata=None, *, files=(), **body):
    message = {"id": "m", "role": "user", "parts": [*files, {"type": "text", "text": "buy"}], "metadata": metadata}
    request = {"id": "ada", "messages": [message], "trigger": "submit-message", **body}
    return await user.request("POST /ai-sdk/reply", request)


@pytest.mark.parametrize("files", [(), (PHOTO,)])
def test_metadata_and_body_arrive_beside_the_trusted_fields_and_metadata_is_reopened(files):
    async def scenario():
        cafe, user = await open_cafe()
        body = {"timeZone": "Europe/Oslo", "text": "other", "chat": "other", "page": 1}
        await read_events(await post(user, {"user": "bob"}, files=files, **body))
        assert cafe.last["page"] == {"metadata": {"user": "bob"}, "body": body}
        assert (cafe.last["user"], cafe.last["text"]) == ("ada", "buy")
        assert (await reopen(user)).messages[0]["metadata"] == {"user": "bob"}
        await user.follow(await user.send("hello"))
        assert cafe.last["page"] == {"metadata": {}, "body": {}}

    run(scenario)


@pytest.mark.parametrize("is_on", [False, True])
def test_the_option_changes_no_id_of_a_turn_and_without_it_nothing_is_passed(is_on):
    async def scenario():
        cafe, user = await open_cafe(pass_page_data=is_on)
        await read_events(await post(user.operator(), {"model": "small"}, timeZone="UTC"))
        assert list(cafe.payloads) == [f"reply/{digest('reply/ada', 'm', ['user', 'buy', []])}"]
        assert ("page" in cafe.last) == is_on

    run(scenario)


@pytest.mark.parametrize("history", ["agent", "client"])
def test_copies_of_a_message_with_different_bodies_count_once(history):
    async def scenario():
        cafe, user = await open_cafe("abc", history=history, pass_turn_ids=False)

        async def send(name, **body):
            tab = await sign_in(user, "ada")
            tab.at = name
            return (await read_events(await post(tab, files=[PHOTO], **body)))[-2]["type"]

        ends = await asyncio.gather(*(send(name, attempt=number) for number, name in enumerate("aabc")))
        assert [*ends, await send("b", attempt="x" * 20_000)] == ["finish"] * 5
        assert (cafe.bought, len(await user.turns())) == (1, 1)

    run(scenario)


def nested(depth):
    return {"in": nested(depth - 1)} if depth else {}


@pytest.mark.parametrize(
    ("metadata", "body", "status"),
    [
        ({"note": "x" * 9000}, {"note": "x" * 9000}, 413),
        ("text", {}, 400),
        ([], {}, 400),
        ({"price": float("nan")}, {}, 400),
        ({}, {"name": "\ud800"}, 400),
        (nested(600), {}, 400),
    ],
)
def test_data_that_cannot_be_passed_on_is_refused_and_nothing_is_stored(metadata, body, status):
    async def scenario():
        _, user = await open_cafe()
        assert (await post(user, metadata, **body)).status == status
        assert await user.turns() == []

    run(scenario)


def test_the_option_needs_the_default_payload():
    with pytest.raises(ConfigError, match="drop payload="):
        new_agent("cafe").chat("reply", pass_page_data=True, payload=lambda chat, text: text)

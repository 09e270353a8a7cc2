"""The AI SDK's stream as the browser module asks for it. `tests/lab/browser/` has the module itself."""

import asyncio

from tests.runtime.harness import run
from tests.simulation.chats.chatting import Shop, read_events, start

from actonce.server.http.chats.messages import RESTART_NOTICE

BODY = {"id": "ada", "messages": [{"id": "1", "role": "user", "parts": [{"type": "text", "text": "hi"}]}]}


def text(chunks):
    return "".join(one.get("delta", "") for one in chunks)


def test_a_lost_run_starts_the_message_again_with_its_tools():
    texts = ["first", "second"]

    async def handler(ctx, message):
        answer = texts.pop(0)
        ctx.emit({"type": "tool_call", "id": "1", "name": "search"})
        ctx.emit({"type": "tool_result", "id": "1", "result": 3})
        ctx.emit(answer)
        await asyncio.sleep(500 if texts else 0)
        return answer

    async def scenario():
        user = await start(handler, "abc")
        await user.request("POST /ai-sdk/reply", BODY)
        await asyncio.sleep(1)
        owner = user.avoid_owner((await user.turns())[0]["task"])
        responses = [await user.request(f"POST /ai-sdk/reply{query}", BODY) for query in ("", "?failover=true")]
        reading = asyncio.gather(*map(read_events, responses))
        await asyncio.sleep(1)
        user.lab.kill(owner)
        (*plain, _), (*chunks, done) = await reading

        assert text(plain) == f"first{RESTART_NOTICE}second"
        again = chunks.index(chunks[0], 1)
        assert (text(chunks[:again]), text(chunks[again:]), done) == ("first", "second", "[DONE]")
        assert [one["type"] for one in chunks[again : again + 5]] == [
            "start",
            "start-step",
            "tool-input-available",
            "tool-output-available",
            "text-start",
        ]

    run(scenario)


def test_closing_the_stream_stops_nothing():
    async def scenario():
        user = await start(Shop().reply, stop_on_close=True)
        assert (await user.request("POST /ai-sdk/reply", BODY)).on_leave is not None
        assert (await user.request("POST /ai-sdk/reply?failover=true", BODY)).on_leave is None

    run(scenario)


def test_late_copies_regenerate_and_stop_no_newer_turn():
    async def scenario():
        shop = Shop()
        user = await start(shop.reply, "ab", history="client")
        await read_events(await user.request("POST /ai-sdk/reply", BODY))
        [(first,)] = await user.turns("task")
        for user.at in "ab":
            again = await user.request(f"POST /ai-sdk/reply?task={first}", {**BODY, "trigger": "regenerate-message"})
            assert text((await read_events(again))[:-1]) == "2: hi"

        newer = await user.send("hang")
        assert await user.ask(f"POST /ai-sdk/reply/ada/stop?task={first}", {}) == {"tasks": []}
        for unknown in ("reply/unknown", await user.send("hang", conversation="bob")):
            assert (await user.request(f"POST /ai-sdk/reply/ada/stop?task={unknown}", {})).status == 404
        assert await user.ask(f"POST /ai-sdk/reply/ada/stop?task={newer}", {}) == {"tasks": [newer]}

    run(scenario)

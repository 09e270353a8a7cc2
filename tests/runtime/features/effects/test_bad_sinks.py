"""Sinks that misbehave and handlers that do, on a real replica: the outcomes match the table in
runtime/docs/internals/effects.md."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.runtime.facade.listed import dead, posts
from tests.runtime.features.effects.room import Room
from tests.runtime.harness import Lab, run
from tests.runtime.sinks.endpoints import http, serving
from tests.runtime.sinks.error_pages import NGINX_503
from tests.simulation.effects.outbox_table import cells

from actonce import Context, GateClosed, HttpSink, Replica, SinkUnknown
from actonce.core.errors import TaskFailed
from actonce.core.settings import LAN

LIMIT_S = 60.0
GOOD = http(200, b'{"id": 1}', "Content-Type: application/json")
ANSWERS: dict[str, list[bytes]] = {
    "answers garbage": [b"\x00\x01 garbage\r\n\r\n"],
    "hangs": [],
    "closes in mid-answer": [http(200, b"cut short")[:-4]],
    "301, 307, 308 (to be sent elsewhere)": [http(301, b"", "Location: http://127.0.0.1:9/")],
    "302, 303 (done, the answer is elsewhere)": [http(302, b"", "Location: http://127.0.0.1:9/")],
    "409 (the key is being worked on)": [http(409)],
    "422 (the key was used with another body)": [http(422)],
    "429, or 403 or 503 with `Retry-After`": [http(429), *(http(n, b"", "Retry-After: 0") for n in (403, 503)), GOOD],
    "200 with GraphQL's `errors`, and no `data` or only nulls in it": [http(200, b'{"errors": [{"message": "no"}]}')],
    "500": [http(500)],
    "any other 503": [http(503)],
    "503 with nginx's own page, as from `limit_req`": [http(503, NGINX_503), GOOD],
    "529 (overloaded)": [http(529), GOOD],
    '200 with `"ok": false` and a refusal of Slack': [http(200, b'{"ok": false, "error": "channel_not_found"}')],
    '200 with `"ok": false` and `ratelimited`': [http(200, b'{"ok": false, "error": "ratelimited"}'), GOOD],
    '200 with any other `"ok": false`': [http(200, b'{"ok": false, "error": "internal_error"}')],
}


def documented() -> dict[str, tuple[str, str]]:
    """(how the sink misbehaves) -> (state of the effect, what the handler gets), from that page."""
    lines = (DOCS / "internals" / "effects.md").read_text(encoding="utf-8").splitlines()
    rows = [cells(line) for line in lines]
    start = rows.index(["a sink that cannot be asked, and keeps no keys, ...", "the effect is", "ctx.post"])
    found: dict[str, tuple[str, str]] = {}
    for row in rows[start + 2 :]:
        if len(row) != 3:
            break
        found[row[0]] = (row[1], row[2])
    return found


async def happened(folder: Path) -> dict[str, tuple[str, str]]:
    agent, names = new_agent("kevin"), {f"sink-{index}": what for index, what in enumerate(ANSWERS)}
    async with contextlib.AsyncExitStack() as stack:
        for name, what in names.items():
            hang_up = what.startswith(("closes", "answers"))
            server = await stack.enter_async_context(serving(*ANSWERS[what], hang_up=hang_up))
            limit_s = 0.5 if what == "hangs" else LIMIT_S
            stack.push_async_callback(agent.sink(name, HttpSink(server.url, timeout_s=limit_s)).aclose)

        @agent.task("tell", retries=0, on_doubt="skip")
        async def tell(ctx: Context, sink: str) -> Any:
            return await ctx.post(sink, "hello")

        replica = Replica(agent, name="a", data=folder / "a", listen="127.0.0.1:0", new=True)
        await stack.enter_async_context(replica)

        async def outcome(name: str) -> str:
            handle = await replica.submit("tell", name, key=name)
            try:
                return "a receipt" if await handle.result(LIMIT_S) is not None else "None"
            except TaskFailed as error:
                return str(error).partition("failed: ")[2].partition(":")[0]

        ends = dict(zip(names, await asyncio.gather(*map(outcome, names)), strict=True))
        states = {row["sink"]: row["state"] for row in posts(replica._engine, 100)}
        failed = {f"tell/{name}" for name in names if ends[name] == "EffectFailed"}
        assert {row["task"] for row in dead(replica._engine, 100)} == failed
    return {what: (states[name], ends[name]) for name, what in names.items()}


@pytest.mark.slow
def test_a_sink_that_misbehaves(tmp_path: Path) -> None:
    expected = {what.replace("`", ""): told for what, told in documented().items()}
    found = asyncio.run(happened(tmp_path))
    assert {what.replace("`", ""): told for what, told in found.items()} == expected


@pytest.mark.parametrize(("on_doubt", "is_paused"), [("skip", False), ("pause", False), ("pause", True)])
def test_a_handler_that_posts_after_it_was_cancelled(on_doubt: str, is_paused: bool) -> None:
    """However it tries: nothing leaves any more."""

    async def scenario() -> None:
        room, raised, agent = Room(), list[str](), new_agent("kevin")
        room.answers = [SinkUnknown("lost")] if is_paused else []
        agent.sink("room", room)

        @agent.task("stubborn", on_doubt=on_doubt, timeout=None)
        async def stubborn(ctx: Context, payload: Any) -> None:
            try:
                if is_paused:
                    await ctx.post("room", "first")  # waits for a person, who calls it off
                await asyncio.Event().wait()
            except asyncio.CancelledError, GateClosed:
                for number in range(3):
                    try:
                        await ctx.post("room", "later", key=str(number))
                    except (GateClosed, asyncio.CancelledError) as error:
                        raised.append(type(error).__name__)

        lab = Lab(agent)
        engine = await lab.form()
        lab.put("stubborn")
        await lab.sure(lambda: bool(room.sent if is_paused else engine.executor.running))
        await lab.until(lambda: False, 1.0)
        engine.commands.cancel("stubborn/k", lambda word: None)
        await lab.sure(lambda: len(raised) == 3)
        await lab.until(lambda: False, LAN.retry_wait_max_s)
        assert [body for _, body, _ in room.sent] == ["first"] * is_paused

    run(scenario)

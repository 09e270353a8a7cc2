"""`Handle.stream` and `GET /stream` on real replicas."""

import asyncio
import itertools
import json
import threading
from contextlib import asynccontextmanager

import anyio
import httpx
import pytest
from tests.agents import new_agent

from actonce import NoSuchTask, PayloadInvalid, PayloadTooLarge, Replica, ReplicaFailed, Step, StreamReset
from actonce.core.http_protocol import http_token
from actonce.core.streams import EVENT_BYTES_MAX
from actonce.features.streams import readers
from actonce.server.http import streams

pytestmark = pytest.mark.anyio
SECRET = b"s" * 32
WAIT_S = 60
TEXTS = ["one\n\nevent: end\ndata: {}\n\n", "\r\x1b[2J\x85\u2028", {"größe": [1, None]}, None, ""]


@asynccontextmanager
async def serving(handler, folder):
    agent = new_agent("kevin")
    agent.task("talk")(handler)
    headers = {"authorization": f"Bearer {http_token(SECRET)}"}
    with anyio.fail_after(WAIT_S):
        async with (
            Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True, secret=SECRET) as replica,
            httpx.AsyncClient(
                base_url=f"http://{replica.address}", headers=headers, trust_env=False, timeout=WAIT_S
            ) as client,
        ):
            yield replica, client


def parse(text):
    """(id, event, data) of each event. Splits lines wherever any client might."""
    fields = [line.split(": ", 1)[1] for line in text.splitlines() if line and not line.startswith(":")]
    return list(zip(fields[::3], fields[1::3], map(json.loads, fields[2::3]), strict=True))


def emit_texts(ctx, payload):
    for text in TEXTS:
        ctx.emit(text)


async def test_a_finished_task_of_a_sync_handler_is_streamed_whole(tmp_path):
    async with serving(emit_texts, tmp_path) as (replica, client):
        handle = await replica.submit("talk", None, key="a/b c")
        await handle.result()
        assert [event async for event in handle.stream()] == TEXTS
        response = await client.get("/stream/talk/a/b%20c")
        assert response.headers["content-type"].startswith("text/event-stream")
        events = parse(response.text)
        assert [event[1:] for event in events] == [*(("message", text) for text in TEXTS), ("end", {"ok": True})]

        async def after(last_id):
            return await client.get("/stream/talk/a/b%20c", headers={"last-event-id": last_id})

        assert parse((await after(events[1][0])).text) == events[2:]
        assert (await after(events[-1][0])).status_code == 204
        for foreign in ("1.1-3", events[0][0] + "000"):
            reset, *rest = parse((await after(foreign)).text)
            assert (reset[1:], rest) == (("reset", {"attempt": 1}), events)
        assert (await after("nonsense")).status_code == 400


async def test_events_arrive_while_the_handler_runs_and_a_retry_resets(tmp_path):
    seen = asyncio.Event()

    async def talk(ctx, payload):
        await ctx.emit(ctx.attempt)
        await ctx.step("thread", lambda: ctx.emit("in a thread") and None)
        if ctx.attempt == 1:
            await seen.wait()
            raise ValueError("once")

    async with serving(talk, tmp_path) as (replica, _):
        events = []
        async for event in (await replica.submit("talk", None)).stream():
            events.append(event)
            if event == "in a thread":
                seen.set()
        assert events == [1, "in a thread", StreamReset(2), 2, "in a thread"]


async def test_a_retried_step_takes_its_events_back_and_its_abandoned_thread_is_not_heard(tmp_path):
    retried = threading.Event()
    late = threading.Event()
    tries = itertools.count(1)

    async def talk(ctx, payload):
        def model():
            number = next(tries)
            ctx.emit(f"try {number}")
            if number == 1:
                retried.wait(WAIT_S)
                ctx.emit("late")
                late.set()
            else:
                retried.set()
                late.wait(WAIT_S)
            return number

        ctx.emit("begin")
        return await ctx.step(Step("model", retries=20, timeout=0.3, backoff=0.01), model)

    async with serving(talk, tmp_path) as (replica, _):
        handle = await replica.submit("talk", None)
        number = await handle.result()
        assert [event async for event in handle.stream()] == ["begin", f"try {number}"]


async def test_a_refused_event_raises_in_the_handler_and_spares_the_others(tmp_path):
    largest = "x" * (EVENT_BYTES_MAX - 5)

    async def talk(ctx, payload):
        with pytest.raises(PayloadTooLarge, match="262,144"):
            ctx.emit(largest + "x")
        with pytest.raises(PayloadInvalid, match=r"event\.a"):
            ctx.emit({"a": object()})
        ctx.emit(largest)

    async with serving(talk, tmp_path) as (replica, client):
        handle = await replica.submit("talk", None, key="k")
        await handle.result()
        assert parse((await client.get("/stream/talk/k")).text)[0][2] == largest


async def test_requests_are_refused_as_on_other_routes(tmp_path, monkeypatch):
    monkeypatch.setattr(readers, "UNKNOWN_TASK_S", 0.1)
    async with serving(emit_texts, tmp_path) as (replica, client):
        assert (await client.get("/stream/talk/k", headers={"authorization": ""})).status_code == 401
        assert (await client.get("/stream/talk/k")).status_code == 404
        assert (await client.get("/stream/talk/k?gaps=maybe")).status_code == 400
        with pytest.raises(NoSuchTask):
            await anext(replica.handle("talk/k").stream())


async def test_an_overflow_is_reported_unless_gaps_are_allowed(tmp_path):
    async def talk(ctx, payload):
        for number in range(40):
            ctx.emit([number, "x" * 250_000])

    async with serving(talk, tmp_path) as (replica, client):
        handle = await replica.submit("talk", None, key="k")
        await handle.result()
        [(_, name, data)] = parse((await client.get("/stream/talk/k")).text)
        assert (name, "events 1 to 7" in data["error"]) == ("lost", True)
        assert [event[0] async for event in handle.stream(allow_gaps=True)] == list(range(7, 40))


async def test_an_idle_stream_gets_comments_and_ends_with_its_replica(tmp_path, monkeypatch):
    monkeypatch.setattr(streams, "KEEP_ALIVE_S", 0.01)
    async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as outside:
        async with serving(emit_texts, tmp_path) as (replica, client):
            handle = await replica.submit("talk", None, key="k", delay="1h")
            reading = asyncio.ensure_future(anext(handle.stream()))
            response = await outside.send(client.build_request("GET", "/stream/talk/k"), stream=True)
            lines = response.aiter_lines()
            assert await anext(lines) == ": keep-alive"
        with pytest.raises(ReplicaFailed):
            await reading
        with pytest.raises(httpx.TransportError):
            [line async for line in lines]

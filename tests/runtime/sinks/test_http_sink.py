"""The HTTP sink against a real server on a real socket, which answers as each test scripts it."""

import asyncio
import math
from pathlib import Path
from typing import Any

import httpcore
import httpx
import pytest
from tests.runtime.sinks.endpoints import (
    BODY,
    SHORT_S,
    WAIT_S,
    closed,
    failing,
    http,
    opened,
    published,
    serving,
    using,
)

from actonce.core.errors import ConfigError, GateClosed, SinkError, SinkRefused, SinkUnknown
from actonce.core.limit_headers import RETRY_AFTER_S_MAX
from actonce.core.sink import Sink
from actonce.core.values.payloads import pack_payload
from actonce.lab.demo.feed import Feed
from actonce.sinks.http import RECEIPT_BYTES_MAX, HttpSink
from actonce.sinks.sink import FileSink

pytestmark = pytest.mark.anyio
FLOATS = RECEIPT_BYTES_MAX // 4 - 1


async def test_the_request_names_key_and_fence() -> None:
    async with serving(http(201, b'{"id": 5}')) as server, using(server.url + "/posts", headers={"X-Own": "1"}) as sink:
        assert await sink.publish({"text": "caf\u00e9"}, "t1/0", 7, opened) == {"id": 5}
    head = server.heads[0].lower()
    assert head.startswith("post /posts http/1.1")
    for line in ('idempotency-key: "t1/0"', "actonce-fence: 7", "content-type: application/json", "x-own: 1"):
        assert f"\r\n{line}\r\n" in head
    assert server.bodies == ['{"text":"caf\u00e9"}'.encode()]


@pytest.mark.parametrize(
    ("key", "quoted", "bare"),
    [
        ("plain-1/0", '"plain-1/0"', "plain-1/0"),
        ('a "b" \\c', '"a \\"b\\" \\\\c"', 'a%20"b"%20\\c'),
        ("caf\u00e9\r\nX: y", '"caf%C3%A9%0D%0AX: y"', "caf%C3%A9%0D%0AX:%20y"),
        ("caf%C3%A9", '"caf%25C3%25A9"', "caf%25C3%25A9"),
        (" ", '" "', "%20"),
    ],
)
async def test_any_key_survives_the_header(key: str, quoted: str, bare: str) -> None:
    for quote_key, expected in ((True, quoted), (False, bare)):
        async with serving(http(200, b"1")) as server, using(server.url, quote_key=quote_key) as sink:
            await sink.publish(BODY, key, 1, opened)
        assert f"Idempotency-Key: {expected}\r\n" in server.heads[0]


@pytest.mark.parametrize(
    ("content", "receipt"),
    [
        (b'{"id": 5, "tags": ["a"]}', {"id": 5, "tags": ["a"]}),
        (b"12", 12),
        (b"ok", "ok"),
        (b"", ""),
        (b"null", "null"),
        (b"NaN", "NaN"),
        (b"1" + b"0" * 40, 10**40),
        (b'"\\ud800"', "\ud800"),
        (b"[" * 40 + b"]" * 40, "[" * 40 + "]" * 40),
        (b"[" * 30_000, "[" * 30_000),
        (b"\xff\xfe", "\ufffd\ufffd"),
        (b"7" * (RECEIPT_BYTES_MAX + 1), "7" * RECEIPT_BYTES_MAX),
        (b"\xff" * RECEIPT_BYTES_MAX, "\ufffd" * RECEIPT_BYTES_MAX),
        (b"[" + b"0.5," * FLOATS + b"1]", [*[0.5] * FLOATS, 1]),
    ],
    ids=lambda value: repr(value)[:20],
)
async def test_what_was_done_has_a_receipt_whatever_the_answer_holds(content: bytes, receipt: object) -> None:
    assert await published(http(200, content)) == receipt
    assert pack_payload("the receipt", receipt), "it can be stored"


@pytest.mark.parametrize("status", [300, 301, 307, 308, 400, 401, 404, 410, 422])
async def test_a_redirect_or_a_client_error_is_refused_for_good(status: int) -> None:
    error = await failing(http(status, b"because", "Location: /elsewhere"))
    assert isinstance(error, SinkRefused)
    assert error.permanent
    assert f"{status} because" in error.reason


@pytest.mark.parametrize(
    ("status", "headers", "retry_after_s"),
    [
        (429, ["Retry-After: 3"], 3.0),
        (403, ["Retry-After: 60"], 60.0),
        (403, ["X-RateLimit-Remaining: 0", "X-RateLimit-Reset: 1700000030", "Date: Tue, 14 Nov 2023 22:13:20 GMT"], 30),
        (503, ["Retry-After: 120"], 120.0),
        (429, [], None),
        (425, [], None),
        (429, ["Retry-After: soon"], None),
        (503, ["Retry-After: soon"], None),
        (429, ["Retry-After: 1.5"], 1.5),
        (429, ["Retry-After: \u00b2".encode().decode("latin-1")], None),
        (429, ["Retry-After: 99999999999"], RETRY_AFTER_S_MAX),
        (503, ["Retry-After: Fri, 13 Nov 2026 10:00:30 GMT", "Date: Fri, 13 Nov 2026 10:00:00 GMT"], 30.0),
        (503, ["Retry-After: Fri, 13 Nov 2026 09:00:00 GMT", "Date: Fri, 13 Nov 2026 10:00:00 GMT"], 0.0),
        (429, ["Retry-After: Fri, 13 Nov 2026 10:00:30 GMT"], None),
        (429, ["Retry-After: Fri, 13 Nov 99999999999999999999 10:00:30 GMT"], None),
    ],
)
async def test_a_sink_that_is_busy_refuses_for_now(
    status: int, headers: list[str], retry_after_s: float | None
) -> None:
    error = await failing(http(status, b"", *headers))
    assert isinstance(error, SinkRefused)
    assert (error.permanent, error.retry_after_s) == (False, retry_after_s)


@pytest.mark.parametrize("status", [302, 303, 408, 409, 500, 502, 503, 504, 599])
async def test_what_may_have_been_done_is_unknown(status: int) -> None:
    assert isinstance(await failing(http(status)), SinkUnknown)


@pytest.mark.parametrize(
    "answer",
    [b"", b"HTTP/1.1 20", http(200, b"cut short")[:-4], b"\x00\x01 garbage\r\n\r\n", b"HTTP/1.1 999999 X\r\n\r\n"],
)
async def test_a_broken_answer_is_unknown(answer: bytes) -> None:
    assert isinstance(await failing(answer, hang_up=True), SinkUnknown)


async def test_no_answer_in_time_is_unknown() -> None:
    assert isinstance(await failing(timeout_s=SHORT_S), SinkUnknown)


async def test_an_answer_that_never_ends_is_unknown() -> None:
    assert isinstance(await failing(http(200, b"1234")[:-1], timeout_s=SHORT_S), SinkUnknown)


async def test_a_server_that_is_not_there_refuses() -> None:
    async with serving() as server:
        pass
    async with using(server.url) as sink:
        with pytest.raises(SinkRefused) as caught:
            await sink.publish(BODY, "k", 1, opened)
    assert not caught.value.permanent


async def test_a_server_whose_name_dns_cannot_hold_is_not_there() -> None:
    async with using("http://pod..svc/posts") as sink:
        with pytest.raises(SinkRefused, match="ConnectError"):
            await sink.publish(BODY, "k", 1, opened)


@pytest.mark.parametrize("body", [{"a": b"bytes"}, {"a": math.nan}, {1, 2}])
async def test_a_body_that_is_no_json_is_refused_for_good(body: Any, tmp_path: Path) -> None:
    sinks: list[Sink] = [HttpSink("http://127.0.0.1:9"), FileSink(tmp_path / "file")]
    for sink in sinks:
        with pytest.raises(SinkRefused) as caught:
            await sink.publish(body, "k", 1, opened)
        assert caught.value.permanent


async def test_half_an_emoji_is_sent_as_its_escape() -> None:
    bodies: list[object] = []
    async with Feed(on_post=lambda post: bodies.append(post.body)) as feed, using(feed.url + "/posts") as sink:
        await sink.publish({"text": "cut \ud83d"}, "k", 1, opened)
    assert bodies == [{"text": "cut \ud83d"}]


async def test_a_closed_gate_sends_nothing_on_a_fresh_connection() -> None:
    async with serving(http(200)) as server, using(server.url) as sink:
        with pytest.raises(GateClosed, match="superseded"):
            await sink.publish(BODY, "k", 1, closed)
        await asyncio.wait_for(server.ended.wait(), WAIT_S)
    assert (server.connections, server.received_bytes) == (1, 0)


async def test_a_closed_gate_sends_nothing_on_a_kept_connection() -> None:
    async with serving(http(200), http(200), http(200)) as server, using(server.url, dedupe_window_s=60.0) as sink:
        for number in range(2):
            await sink.publish(number, "k", 1, opened)
        with pytest.raises(GateClosed):
            await sink.publish(2, "k", 1, closed)
        await asyncio.wait_for(server.ended.wait(), WAIT_S)
        before = server.received_bytes
        await sink.publish(3, "k", 1, opened)
    assert server.bodies == [b"0", b"1", b"3"]
    assert server.connections == 2
    assert before == sum(len(head) + 1 for head in server.heads[:2])


async def test_the_gate_runs_before_the_first_byte_and_again_before_the_body() -> None:
    async with serving(http(200, b"1")) as server, using(server.url) as sink:
        seen: list[int] = []
        await sink.publish(BODY, "k", 1, lambda: seen.append(server.received_bytes))
    assert seen[0] == 0
    assert len(seen) == 2


async def test_a_gate_that_closes_between_headers_and_body_keeps_the_body_back() -> None:
    async with serving(http(200), http(200)) as server, using(server.url) as sink:
        answers = iter([None, GateClosed("superseded")])

        def gate() -> None:
            refusal = next(answers)
            if refusal is not None:
                raise refusal

        with pytest.raises(GateClosed, match="superseded"):
            await sink.publish(BODY, "k", 1, gate)
        await asyncio.wait_for(server.ended.wait(), WAIT_S)
    assert not any(server.bodies)


async def test_a_server_that_closes_idle_connections_causes_no_doubt() -> None:
    async with serving(*[http(200, b"1")] * 20, hang_up=True) as server, using(server.url) as sink:
        for _ in range(20):
            server.ended.clear()
            assert await sink.publish(BODY, "k", 1, opened) == 1
            await asyncio.wait_for(server.ended.wait(), WAIT_S)
    assert server.connections == 20


class Stale(httpx.AsyncBaseTransport):
    """A kept connection that turns out to be dead, before or after the body began to leave."""

    def __init__(self, *events: str) -> None:
        self.events = events

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        for event in self.events:
            sent = httpcore.Request(request.method, str(request.url))
            await request.extensions["trace"](event, {"request": sent})
        raise httpx.WriteError("broken pipe")


async def test_a_dead_connection_is_replaced_once_if_nothing_can_have_been_done() -> None:
    gates: list[bool] = []
    async with serving(http(200, b"1")) as server:
        sink = HttpSink(server.url)
        sink._client = httpx.AsyncClient(transport=Stale("http11.send_request_headers.started"))
        assert await sink.publish(BODY, "k", 1, lambda: gates.append(True)) == 1
        await sink.aclose()
    assert len(gates) == 3  # once for the dead connection, twice for the fresh one
    assert len(server.bodies) == 1


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (["http11.send_request_headers.started", "http11.send_request_body.started"], SinkUnknown),
        (["connection.connect_tcp.started", "http11.send_request_headers.started"], SinkRefused),
    ],
)
async def test_a_connection_that_was_fresh_or_used_is_not_tried_again(
    events: list[str], expected: type[SinkError]
) -> None:
    async with serving(http(200, b"1")) as server:
        sink = HttpSink(server.url)
        sink._client = httpx.AsyncClient(transport=Stale(*events))
        with pytest.raises(expected):
            await sink.publish(BODY, "k", 1, opened)
        await sink.aclose()
    assert server.bodies == []


async def test_lookup() -> None:
    absent = [http(404, b"no")] * 2 + [http(200, b"null")] * 2  # without the quotes, and with them
    answers = (http(200, b'{"id": 1}'), *absent, http(500), http(302), b"garbage\r\n\r\n")
    async with serving(*answers) as server, using(server.url, lookup_url=server.url + "/by-key/{key}") as sink:
        assert sink.can_lookup
        assert await sink.lookup("a/b caf\u00e9") == {"id": 1}
        assert await sink.lookup("k") is None
        assert await sink.lookup("k") is None
        for _ in range(3):
            with pytest.raises(SinkUnknown):
                await sink.lookup("k")
    assert server.heads[0].startswith("GET /by-key/a%2Fb%20caf%25C3%25A9 HTTP/1.1")
    async with using(server.url + "/secret", lookup_url=server.url + "/secret/{key}") as sink:
        for call in (sink.lookup("k"), sink.publish(BODY, "k", 1, opened)):
            with pytest.raises(SinkError, match=server.url) as caught:
                await call
            assert "secret" not in str(caught.value), "who knows the URL of a webhook may post there"


@pytest.mark.parametrize(
    ("options", "header", "warnings"),
    [
        ({"lookup_url": "http://127.0.0.1:9/?key={key}"}, '"k"', 1),
        ({"lookup_url": "http://127.0.0.1:9/?key={key}", "quote_key": True}, '"k"', 0),
        ({"lookup_url": "http://127.0.0.1:9/?key={key}", "quote_key": False}, "k", 0),
        ({}, '"k"', 0),
    ],
)
async def test_a_lookup_that_differs_from_the_header_by_default_gets_one_warning(options, header, warnings, caplog):
    async with serving(http(200, b"1"), http(200, b"2")) as server, using(server.url, **options) as sink:
        for _ in range(2):
            await sink.publish(BODY, "k", 1, opened)
    assert f"Idempotency-Key: {header}\r\n" in server.heads[0]
    assert caplog.text.count("Pass quote_key=False") == warnings


@pytest.mark.parametrize(("options", "value"), [({}, "t1/0"), ({"quote_key": True}, '"t1/0"')])
async def test_a_service_gets_the_key_in_the_header_that_it_reads(options: dict[str, Any], value: str) -> None:
    async with serving(http(201)) as server, using(server.url, key_header="PayPal-Request-Id", **options) as sink:
        await sink.publish(BODY, "t1/0", 7, opened)
    assert f"\r\nPayPal-Request-Id: {value}\r\n" in server.heads[0]
    assert "idempotency-key" not in server.heads[0].lower()


@pytest.mark.parametrize("name", ["", None, "X Key", "X-Key: secret", "X-Key\n", "Schl\u00fcssel", "host", "x-api-key"])
async def test_a_header_that_cannot_carry_the_key_is_refused_at_once(name: Any) -> None:
    with pytest.raises(ConfigError, match="header") as caught:
        HttpSink("http://a.example", key_header=name, headers={"X-Api-Key": "secret"})
    assert "secret" not in str(caught.value)


async def test_a_sink_without_lookup_says_so() -> None:
    async with using("http://127.0.0.1:9") as sink:
        assert not sink.can_lookup
        with pytest.raises(SinkUnknown, match="no lookup_url"):
            await sink.lookup("k")


@pytest.mark.parametrize(
    "options",
    [
        {"url": "127.0.0.1:9/posts"},
        {"url": "ftp://a.example"},
        {"url": "http://"},
        {"url": "http://a.example/secret\n"},
        {"url": "http://a.example", "lookup_url": "http://a.example/by-key"},
        {"url": "http://a.example", "lookup_url": "/by-key/{key}"},
        {"url": "http://a.example", "headers": {"X": "caf\u00e9"}},
        {"url": "http://a.example", "headers": {"Authorization": "Bearer secret\n"}},
    ],
)
async def test_a_wrong_setting_is_told_at_once(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError) as caught:
        HttpSink(**options)
    assert "secret" not in str(caught.value)

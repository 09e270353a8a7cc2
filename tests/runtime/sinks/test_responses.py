"""What the HTTP sink makes of a service's answers: verdicts, lookups, limits, and the form of a body."""

import json

import anyio
import pytest
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import run
from tests.runtime.sinks.endpoints import BODY, failing, http, opened, published, serving, using
from tests.runtime.sinks.error_pages import NGINX_503

from actonce import ConfigError, HttpSink, SinkRefused, SinkUnknown
from actonce.core.sink import StoredRefusal

pytestmark = pytest.mark.anyio

SECONDARY = b'{"message": "You have exceeded a secondary rate limit. Please wait a few minutes before you try again."}'
REPLAYED = "Idempotent-Replayed: true"
NO_ROUTE = http(404, b"404 page not found\n")
DATE = "Date: Tue, 14 Nov 2023 22:13:20 GMT"
EXHAUSTED = ("X-RateLimit-Remaining: 0", "X-RateLimit-Reset: 1700000030", DATE)


def slack(error, *headers):
    return http(200, json.dumps({"ok": False, "error": error}).encode(), *headers)


@pytest.mark.parametrize(
    ("answer", "wait_s"),
    [
        (http(503, NGINX_503), None),
        (http(503, b"", "retry-after-ms: 250"), 0.25),
        (http(529), None),
        (http(403, b'{"error": {"errors": [{"reason": "rateLimitExceeded"}]}}'), None),
        (http(403, b'{"error": {"errors": [{"reason": "userRateLimitExceeded"}]}}'), None),
        (http(403, SECONDARY, "X-RateLimit-Remaining: 4000"), 60),
        (http(403, SECONDARY, "Retry-After: 7"), 7),
        (http(429, b"", "Retry-After: 9", *EXHAUSTED), 9),
        (slack("ratelimited", "Retry-After: 3"), 3),
    ],
)
async def test_a_limit_is_tried_again(answer, wait_s):
    error = await failing(answer)
    assert (type(error), error.permanent, error.retry_after_s) == (SinkRefused, False, wait_s)


@pytest.mark.parametrize(
    "answer",
    [
        slack("channel_not_found"),
        http(200, b'{"ok": false, "success": false, "error": "channel_not_found"}'),
        slack("a_new_code", "X-Slack-Req-Id: 1"),
        http(403, b'{"message": "Resource not accessible by integration"}'),
    ],
)
async def test_a_refusal_is_permanent(answer):
    assert (await failing(answer)).permanent


@pytest.mark.parametrize(
    "answer",
    [
        slack("internal_error", "X-Slack-Req-Id: 1"),
        slack("timeout"),
        http(200, b'{"errors": [{"message": "Throttled"}]}'),
        http(200, b'{"errors": [{"message": "Timeout"}], "data": {"createIssue": null}}'),
        http(200, b'{"ok": false}'),
        http(200, b'{"success": false}'),
        http(200, b'{"ok": true, "success": false, "error": "channel_not_found"}'),
        http(408, b"", "Retry-After: 1"),
        http(503, b"upstream connect error or disconnect/reset before headers", "Server: nginx"),
        http(503, b"", *EXHAUSTED),
    ],
)
async def test_a_failure_that_may_come_after_the_effect_is_in_doubt(answer):
    assert isinstance(await failing(answer), SinkUnknown)


async def test_a_classifier_overrides_the_default_or_leaves_it():
    def classify(response):
        return {409: "posted", 503: "retry"}.get(response.status) or response.headers.get("X-VERDICT")

    assert await published(http(409, b'{"id": 1}'), classify=classify) == {"id": 1}
    assert await published(http(200, b'{"ok": true}'), classify=classify) == {"ok": True}
    assert (await failing(http(503, b"", "Retry-After: 2"), classify=classify)).retry_after_s == 2
    assert (await failing(http(200, b"", "x-verdict: failed"), classify=classify)).permanent
    assert isinstance(await failing(http(200, b"", "x-verdict: unknown"), classify=classify), SinkUnknown)


@pytest.mark.parametrize(
    ("answer", "verdict", "expected"),
    [
        (http(402, b"", REPLAYED), None, StoredRefusal),
        (http(200, b"", REPLAYED), "failed", StoredRefusal),
        (http(402), "stored_refusal", StoredRefusal),
        (http(402), None, SinkRefused),
        (http(402, b"", "Idempotent-Replayed: false"), None, SinkRefused),
        (http(429, b"", REPLAYED), None, SinkRefused),
        (http(500, b"", REPLAYED), None, SinkUnknown),
    ],
)
async def test_only_a_refusal_that_is_marked_or_classified_as_stored_tells_of_the_first_request(
    answer, verdict, expected
):
    assert type(await failing(answer, classify=lambda response: verdict)) is expected


@pytest.mark.parametrize("classify", [lambda response: response.json["ok"], lambda response: True])
async def test_a_broken_classifier_leaves_the_effect_in_doubt(classify):
    error = await failing(http(200, b"{}"), classify=classify)
    assert isinstance(error, SinkUnknown)
    assert "`classify` failed" in error.reason


async def looked_up(content, **options):
    async with (
        serving(http(200, content), http(200, content)) as server,
        using(server.url, lookup_url=server.url + "/{key}", **options) as sink,
    ):
        return await sink.lookup("k")


@pytest.mark.parametrize("content", [b"null", b"false", b"[]", b'{"items": []}', b'{"posts": [], "total": 0}'])
async def test_an_empty_result_is_not_a_receipt(content):
    assert await looked_up(content) is None


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"0",
        b"{}",
        b"[null]",
        b"[[]]",
        b"Not Found",
        b"<html>Sign in</html>",
        b'{"found": false}',
        b'{"count": 0}',
        b'{"key": "k", "post": null}',
        b'{"id": "request-1", "result": null}',
        b'{"id": "request-1", "items": []}',
        b'{"ok": true, "messages": []}',
        b'{"ok": false, "messages": []}',
        b'{"success": false, "items": []}',
        b'{"data": {"search": {"nodes": []}}}',
        b'{"status": "not_found"}',
        b'{"code": 404}',
        b'{"error": "try later"}',
    ],
)
async def test_an_ambiguous_answer_is_neither_done_nor_absent(content):
    with pytest.raises(SinkUnknown, match="give the sink a `found` function"):
        await looked_up(content)


@pytest.mark.parametrize(
    "receipt",
    [
        17,
        "post-17",
        {"id": 0},
        {"offset": 0},
        {"id": 5, "tags": [], "edited": None, "message": "the build failed"},
        {"count": 1, "next": None, "results": [{"id": 5}]},
        {"ok": True, "post": {"id": 5, "tags": []}},
    ],
)
async def test_a_receipt_means_done(receipt):
    assert await looked_up(json.dumps(receipt).encode()) == receipt


async def test_a_predicate_decides_a_lookup():
    def found(response):
        return {"sent": True, "new": False}.get(response.json["state"])

    assert await looked_up(b'{"state": "sent", "to": []}', found=found) == {"state": "sent", "to": []}
    assert await looked_up(b'{"state": "new"}', found=found) is None
    for content in (b'{"state": "sending"}', b"{}"):
        with pytest.raises(SinkUnknown):
            await looked_up(content, found=found)


@pytest.mark.parametrize(
    "receipt",
    [{"errors": []}, {"id": 1, "errors": ["no label"]}, {"data": {"issue": 1}, "errors": [{"message": "no label"}]}],
)
async def test_a_result_beside_errors_is_a_receipt(receipt):
    assert await published(http(200, json.dumps(receipt).encode())) == receipt


async def asked(*answers, **options):
    """Return what a lookup finds, and the paths that the service saw."""
    async with serving(*answers) as server, using(server.url, lookup_url=server.url + "/{key}", **options) as sink:
        return await sink.lookup("k"), [head.split()[1] for head in server.heads]


async def test_a_post_is_found_under_the_key_that_was_sent():
    assert await asked(http(404), http(200, b"7")) == (7, ["/k", "/%22k%22"])
    assert await asked(http(404), http(400)) == (None, ["/k", "/%22k%22"])
    assert await asked(http(404), quote_key=False) == (None, ["/k"])
    with pytest.raises(SinkUnknown):
        await asked(http(404), http(502))


async def test_a_proxys_404_is_doubted():
    for found in (None, lambda response: True):
        with pytest.raises(SinkUnknown):
            await asked(NO_ROUTE, found=found)
    assert await asked(NO_ROUTE, quote_key=False, found=lambda response: response.status == 200) == (None, ["/k"])
    with pytest.raises(SinkRefused) as refusal:
        await published(NO_ROUTE)
    assert not refusal.value.permanent


async def asynchronous(response):
    return "posted"


@pytest.mark.parametrize("options", [{"classify": asynchronous}, {"classify": lambda: None}, {"found": bool}])
async def test_a_function_that_cannot_work_is_refused_at_once(options):
    with pytest.raises(ConfigError):
        HttpSink("http://127.0.0.1:9", **options)


async def test_a_success_that_exhausts_the_limit_pauses_the_sink():
    async with serving(http(200, b"1", *EXHAUSTED)) as server, using(server.url) as sink:
        before = anyio.current_time()
        assert await sink.publish(BODY, "k", 1, opened) == 1
        assert before + 30 <= sink.paused_until <= anyio.current_time() + 30


def test_posts_wait_for_a_paused_sink_without_failing():
    async def scenario():
        room = Room()
        times = []

        def watch():
            times.append(anyio.current_time())
            room.paused_until = times[-1] + 5

        room.watch = watch
        lab = make_lab(room)
        await lab.form()
        assert await lab.outcome("post", ["x", "y", "z"]) == (True, ["ok"] * 3)
        assert [round(time - times[0]) for time in times] == [0, 5, 10]

    run(scenario)


@pytest.mark.parametrize(
    ("content_type", "body", "content"),
    [
        ("application/vnd.api+json", {"a": 1}, b'{"a":1}'),
        ("application/json; charset=utf-8", "text", b'"text"'),
        ("text/plain; charset=utf-8", "café", "café".encode()),
        ("application/x-www-form-urlencoded", {"a": "b&c", "n": [1, True], "none": None}, b"a=b%26c&n=1&n=true"),
        (
            "application/x-www-form-urlencoded",
            {"metadata": {"key": "k", "none": None}, "items": [{"ids": [7]}]},
            b"metadata%5Bkey%5D=k&items%5B0%5D%5Bids%5D%5B0%5D=7",
        ),
        ("text/plain", "cut \ud83d", "cut \ufffd".encode()),
        ("application/x-www-form-urlencoded", {7: "\ud83d"}, b"7=%EF%BF%BD"),
    ],
)
@pytest.mark.parametrize("name", ["content-type", "Content-Type"])
async def test_a_content_type_replaces_ours(name, content_type, body, content):
    async with serving(http(200)) as server, using(server.url, headers={name: content_type}) as sink:
        await sink.publish(body, "k", 1, opened)
    assert [line for line in server.heads[0].lower().split("\r\n") if "content-type" in line] == [
        f"content-type: {content_type}"
    ]
    assert server.bodies == [content]


@pytest.mark.parametrize(
    ("content_type", "body"), [("text/plain", ""), ("application/x-www-form-urlencoded", {"a": {}})]
)
async def test_a_body_without_such_a_form_is_not_sent(content_type, body):
    async with serving() as server, using(server.url, headers={"Content-Type": content_type}) as sink:
        with pytest.raises(SinkRefused) as caught:
            await sink.publish(body, "k", 1, opened)
    assert (caught.value.permanent, server.connections) == (True, 0)

"""The HTTP API of a live replica: every route's path, query, headers and body; webhook formats and signatures."""

import asyncio
import json
from contextlib import aclosing
from urllib.parse import parse_qsl, urlencode

import h11
from tests.fuzz.mesh import SIGNING_SECRET, make_agent, start_mesh
from tests.fuzz.mutation import mutate_body, mutate_headers, mutate_text, one_of_each
from tests.fuzz.registry import Refused, target
from tests.runtime.core.signature_vectors import VECTORS

from actonce.core.auth.certificate_proof import Challenge
from actonce.core.auth.signatures import SignatureInvalid, Verifier
from actonce.core.auth.tokens import token_digest
from actonce.core.http_protocol import http_token
from actonce.facade.commands import Commands
from actonce.facade.status.selection import Cursor
from actonce.features.tokens.service import NewToken
from actonce.server.http.api import HttpApi
from actonce.server.http.webhooks import EventRefused, UrlChallenge, payload_of, read_event
from actonce_crdt.packing import pack_extended
from actonce_transports import HttpRequest
from actonce_transports.http import response_headers

SECRET = b"the secret of the mesh"
TOKEN = "actonce_fuzz_admin"
JSON = {"content-type": "application/json"}
MSGPACK = {"content-type": "application/msgpack", "accept": "application/msgpack"}
FORM = {"content-type": "application/x-www-form-urlencoded"}
EVENT = {"specversion": "1.0", "id": "1", "source": "/shop", "type": "order", "data": {"total": 3}}
BINARY_EVENT = {"ce-specversion": "1.0", "ce-id": '"1"', "ce-source": "%2Fshop", "ce-type": "order"}
CHALLENGE = Challenge.make(TOKEN, nonce=bytes(32), fingerprint=bytes(32))
CURSOR = Cursor(2**60, "echo/1", 0, "").encode()


def request(line, body=None, headers=None):
    """(method, path, query, headers, body), from a line such as "GET /tasks?limit=1"."""
    method, _, address = line.partition(" ")
    path, _, query = address.partition("?")
    data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
    return method, path, dict(parse_qsl(query)), {**(JSON if data else {}), **(headers or {})}, data


SUBMISSION = {"kind": "echo", "payload": {"a": [1, "b"]}, "key": "k", "priority": 1, "first_counts": True}
SAID = {"id": "1", "role": "user", "content": [{"type": "text", "text": "yes"}]}
UI_PARTS = [{"type": "text", "text": "hi"}, {"type": "file", "url": "data:image/png;base64,AA==", "mediaType": "a/b"}]
RESUME = {"interruptId": "chat/open#1", "status": "resolved", "payload": {"approved": True}}
REQUESTS = [
    *map(request, ("GET /status", "GET /metrics", "GET /schedules", "GET /quota", "GET /roster", "GET /upgrade")),
    *map(request, ("GET /report", "GET /control", "GET /healthz", "GET /readyz", "GET /whoami", "GET /tokens")),
    request("GET /cells"),
    request("GET /tasks?kind=echo&state=done&since=2020-01-01T00:00:00Z&until=1900000000&limit=2"),
    request(f"GET /tasks?waiting_for=signal&cursor={CURSOR}"),
    request(f"GET /posts?kind=echo&limit=5&cursor={CURSOR}"),
    request("GET /dead?since=2020-01-01 09:00 Europe/Berlin"),
    request(f"GET /doubts?all=1&skipped=0&cursor={CURSOR}"),
    request("GET /explain/echo/1", headers=MSGPACK),
    request("GET /attributes/echo/1"),
    request("GET /tasks?where=%7B%22customer%22%3A%22acme%22%2C%22total%22%3A7%7D"),
    request("GET /timeline/echo/1?event=1-a-task"),
    request(f"GET /tasks?search=ec&kind=echo&cursor={CURSOR}"),
    request("GET /conversations?search=a&after=chat/a"),
    request("GET /activity"),
    request("GET /openapi.json"),
    request(f"GET /proof?{urlencode(CHALLENGE.query)}"),
    request("GET /report?limit=1"),
    request("GET /ui/main.js", headers={"if-none-match": "*"}),
    request("GET /result/echo/1?wait=0.1", headers={"authorization": f"Bearer {TOKEN}"}),
    request("GET /stream/chat/open?gaps=allow&encoding=msgpack", headers={"last-event-id": "1.1-0"}),
    request("GET /conversations?kind=chat&after=a&limit=3"),
    request("GET /conversations/chat/c?name=n&after=a"),
    request("POST /submit", {**SUBMISSION, "delay": "1h", "after": ["echo/1"]}, {"idempotency-key": '"k"'}),
    request("POST /submit", {"kind": "echo", "not_before": "2030-01-01T00:00:00Z", "conversation": "d"}),
    request("POST /submit", pack_extended({**SUBMISSION, "payload": b"bytes", "key": 7}), MSGPACK),
    request("POST /submit", SUBMISSION, {"host": "a:1", "origin": "http://a:1", "x-forwarded-host": "b"}),
    request("POST /submit-with-attributes", {**SUBMISSION, "key": "l", "attributes": {"shop": "acme", "total": 1.5}}),
    request("GET /attributes/echo/1"),
    request('GET /tasks?where={"shop": "acme", "total": 1.5, "paid": true}'),
    request("POST /call", {"task": "chat/open", "name": "add", "key": "k", "value": [1], "wait": 0}),
    request("GET /schedules/created?conversation=chat/ada&after=0&limit=2"),
    request("POST /schedules", {"name": "a", "kind": "echo", "cron": "0 9 * * mon", "tz": "CET", "missed": "all"}),
    request("POST /schedules", {"name": "b", "kind": "echo", "every": "9d", "conversation": "chat/ada"}),
    request("POST /schedules", {"name": "c", "kind": "echo", "payload": [1], "at": "2999-01-01 09:00", "tz": "CET"}),
    *(request(f"POST /schedules/{verb}", {"name": "a"}) for verb in ("pause", "resume", "delete")),
    request("POST /signal", {"task": "chat/open", "name": "other", "value": [1], "key": "k", "request_id": "r"}),
    request("POST /call", {"task": "chat/open", "name": "add", "value": [1], "key": "k", "wait": 0}),
    request("POST /submit-with-attributes", {**SUBMISSION, "attributes": {"customer": "acme", "total": 7.5}}),
    request("POST /memory/note", {"value": {"a": 1}, "ttl": 600}),
    request("POST /memory/map", pack_extended({"value": b"v", "field": "f"}), MSGPACK),
    request("POST /memory/text", {"value": "words", "text": True}),
    request("GET /memory?prefix=n&after=a&limit=2"),
    request("GET /memory/map?limit=1&after=a", headers=MSGPACK),
    request("GET /memory/note?history=1"),
    request("POST /memory/note", {"remove": True}),
    request("POST /cancel/echo/1", {}),
    request("POST /retry/echo/1", {}),
    request("POST /rewind/echo/1", {"step": "model", "void_answers": True, "repeat": ["echo/1/#1"], "dry_run": False}),
    request("POST /drop/echo/1", {}),
    request("GET /select/retry?kind=echo&since=2h&error=no&user=ada&conversation=chat/ada&limit=2"),
    request("GET /dead/groups?state=failed&error_group=ValueError:+*"),
    request("POST /bulk/retry", {"refs": ["0000000000000001:7::echo/1"], "dry_run": False, "skip_continued": True}),
    request("GET /select/doubts?effect=charge&limit=2"),
    request("POST /bulk/resend", {"refs": ["0000000000000001.0:7::echo/1/#1"], "dry_run": False}),
    request("POST /doubts/echo/1/post", {"answer": "skip"}),
    request("POST /roster", {"add": "a"}),
    request("POST /roster", {"recover": ["b"]}),
    request("POST /retire", {"name": "gone", "stopped": True}),
    request("POST /upgrade", {"without": ["gone"]}),
    request("POST /quota/found", {}),
    request("POST /control", {"mode": "run", "kind": "echo", "reason": "why", "timeout_s": 1}),
    request("POST /tokens", {"scopes": ["read", "hook:events"], "name": "web", "expires_in": "30d"}),
    request("POST /tokens", {"scopes": ["admin"], "expires_at": "2030-01-01T00:00:00Z"}),
    request("DELETE /tokens/unknown"),
    request("POST /conversation-tokens", {"kind": "chat", "conversation": "c", "expires_in": "5m"}),
    request("DELETE /conversation-tokens/chat/other"),
    request("POST /user-tokens", {"kind": "chat", "user": "ada", "expires_in": "5m"}),
    request("DELETE /user-tokens/chat/other"),
    request("POST /chat-title/chat/lunch?user=ada", {"title": "Lunch"}),
    request("DELETE /chat/chat/lunch?user=ada"),
    request(f"GET /chat/chat?user=ada&limit=2&cursor={CURSOR}"),
    request("DELETE /conversations/chat/other"),
    request("GET /chats"),
    request("POST /chat/echo/ada", {"text": "hello", "key": "k"}),
    request(f"GET /chat/chat/c?limit=2&cursor={CURSOR}"),
    request("GET /chat-stream/chat/open", headers={"last-event-id": "delta"}),
    *map(request, ("GET /v1/models", "GET /v1/models/echo")),
    request("POST /v1/chat/completions", {"model": "echo", "messages": [SAID], "user": "a"}, {"idempotency-key": "k"}),
    request("POST /v1/chat/completions", {"model": "echo", "messages": [SAID], "stream": True}),
    request("POST /ag-ui/echo", {"threadId": "ada", "runId": "1", "messages": [SAID]}),
    request("POST /ag-ui/chat", {"threadId": "c", "runId": "2", "messages": [], "resume": [RESUME]}),
    request("GET /chat-reminders/chat/c"),
    request("POST /ai-sdk/echo", {"id": "ada", "messages": [{"id": "1", "role": "user", "parts": UI_PARTS}]}),
    request("GET /ai-sdk/echo/ada/stream"),
    request("GET /ai-sdk/echo/ada/messages?limit=1&since=...0"),
    request("GET /chat-reminders/chat/c?changes=true"),
    request("POST /ai-sdk/echo/ada/stop", {}),
    request("GET /exports/chat/c"),
    request("GET /tasks?conversation=chat/c"),
    request("POST /erasures/chat/gone", {}),
    request("GET /erasures/chat/gone"),
    request("POST /user-erasures/chat/gone", {}),
    request("GET /user-erasures/chat/gone"),
    request("OPTIONS /hook/events", headers={"webhook-request-origin": "shop.example"}),
    request("POST /hook/events?access_token=x", EVENT, {"content-type": "application/cloudevents+json"}),
    request("POST /hook/events", b"text", {**BINARY_EVENT, "content-type": "text/plain"}),
    request("POST /hook/plain", {"event": {"id": 1}, "tags": ["a"]}, {"x-kind": "order"}),
    request("POST /hook/telegram", {"update_id": 1}, {"x-telegram-bot-api-secret-token": SIGNING_SECRET}),
]


def mutate_request(random, seed, other):
    """The text of a path or query has been decoded from UTF-8, so it holds no surrogates."""
    method, path, query, headers, body = seed
    match random.choice(["path", "headers", *["query"] * (5 if query else 1), *["body"] * (8 if body else 0)]):
        case "path":
            route, slash, rest = path[1:].partition("/")
            rest = mutate_text(random, rest, other[1]).encode("utf-8", "replace").decode()
            path = f"/{route}{slash or '/'}{rest}"
        case "query":
            changed = mutate_headers(random, query, other[2])
            query = {name: text.encode("latin-1", "replace").decode(errors="replace") for name, text in changed.items()}
        case "headers":
            headers = mutate_headers(random, headers, other[3])
        case "body":
            body = mutate_body(random, body, other[4])
    return method, path, query, headers, body


async def start_api():
    lab = await start_mesh("a")
    new = NewToken(id="fuzz", digest=token_digest(TOKEN), name="", scopes=["admin"], issuer="", expires_ms=0)
    Commands(lab.engine("a")).create_token(new, lambda _: None)
    return HttpApi(lab.engine("a"), SECRET)


@target(seeds=REQUESTS, mutate=mutate_request, fixture=start_api, share=40)
async def http_route(api, seed):
    """An exception here would be a 500. A request that waits is given up, as by a client that leaves."""
    method, path, query, headers, body = seed
    headers = {"authorization": f"Bearer {http_token(SECRET)}", **headers}
    try:
        async with asyncio.timeout(0.2):
            response = await api(HttpRequest(method, path, query, headers, body, True))
            h11.Response(status_code=response.status, headers=response_headers(response))
            if response.stream is not None:
                async with aclosing(response.stream) as parts:
                    await anext(parts, None)
    except TimeoutError:
        return
    if response.status in (400, 401, 403, 413, 415):
        raise Refused


HOOKS = make_agent().webhooks
EVENTS = [
    ("events", {"content-type": "application/cloudevents+json; charset=utf-8"}, json.dumps(EVENT).encode()),
    ("events", {**BINARY_EVENT, **JSON}, b'{"total": 3}'),
    ("events", {**BINARY_EVENT, "content-type": "image/png"}, b"\x89PNG"),
    ("plain", {**JSON, "x-kind": "order"}, b'{"event": {"id": 1}, "tags": ["a"]}'),
    ("named", {"content-type": "application/vnd.shop+json", "x-id": "1"}, b"[1]"),
    ("github", {**FORM, "x-github-delivery": "1"}, b"payload=%7B%22a%22%3A1%7D"),
    ("slack", FORM, b"command=%2Fask&trigger_id=1.2"),
    ("slack", JSON, b'{"type": "event_callback", "event_id": "E1", "challenge": "c"}'),
    ("stripe", JSON, b'{"id": "evt_1"}'),
    ("standard", {**JSON, "svix-id": "1", "svix-signature": "v1,a"}, b"{}"),
    ("telegram", JSON, b'{"update_id": 1}'),
]


@target(seeds=EVENTS, mutate=one_of_each(None, mutate_headers, mutate_body), refusals=(EventRefused, UrlChallenge))
def webhook_event(delivery):
    path, headers, body = delivery
    key, event = read_event(HOOKS[path], headers, body)
    payload_of(HOOKS[path], headers, event)
    assert key


@target(
    seeds=[(Verifier.of(scheme, secret), *signed) for scheme, (secret, *signed) in VECTORS.items()],
    mutate=one_of_each(None, mutate_headers, mutate_body, None),
    refusals=(SignatureInvalid,),
    share=50,
)
def webhook_signature(signed):
    verifier, headers, body, wall_s = signed
    verifier.verify(headers, body, wall_s=wall_s)

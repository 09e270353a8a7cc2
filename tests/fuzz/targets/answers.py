"""What `Client` reads from whatever answers at a replica's address: bodies, refusals and server-sent events."""

import base64
import json
import math
from contextlib import contextmanager, suppress

from tests.fuzz.mutation import mutate_bytes, mutate_json, mutate_response, one_of_each, sequence_of
from tests.fuzz.registry import target
from tests.runtime.client.scripted import Scripted, always

from actonce import ActonceError, Overloaded
from actonce_crdt.packing import pack_extended

JSON = {"content-type": "application/json"}
CALLS = {
    "submit": lambda client: client.submit("k", 1, key="1"),
    "result": lambda client: client.result("k/1", 0.005),
    "signal": lambda client: client.signal("k/1", "go", 1),
    "cancel": lambda client: client.cancel("k/1"),
    "status": lambda client: client.status(),
    "explain": lambda client: client.explain("k/1"),
    "recall": lambda client: client.recall("name"),
    "names": lambda client: client.memory_names(limit=10),
}


def answer(call, body, status=200, **headers):
    return call, (status, {**JSON, **headers}, json.dumps(body).encode())


ANSWERS = [
    answer("submit", {"task": "k/1", "new": True}, 202),
    answer("result", {"task": "k/1", "ok": True, "result": {"a": [1]}}),
    ("result", (200, {"content-type": "application/msgpack"}, pack_extended({"ok": True, "result": b"bytes"}))),
    answer("signal", {"task": "k/1", "name": "go", "new": True}),
    answer("cancel", {"task": "k/1", "state": "cancelled"}),
    answer("status", {"replica": "a", "degraded": []}),
    answer("explain", {"state": "done", "history": ["a"]}),
    answer("recall", {"name": "name", "value": ["a"]}),
    answer("names", [{"name": "a", "shape": "register"}]),
]
REFUSALS = [
    answer("submit", {"error": "full", "limit": "disk", "retry_after_s": 1}, 429, **{"actonce-error": "Overloaded"}),
    answer("submit", {"error": "late", "missing": ["b"]}, 504, **{"actonce-error": "NotConfirmed"}),
    answer("status", {"error": "wait"}, 503, **{"retry-after": "1", "date": "Wed, 21 Oct 2026 07:28:00 GMT"}),
    answer("result", {"error": "task 'k/1' has no outcome yet"}, 404),
    answer("cancel", {"error": "the token 1 was revoked"}, 401),
]


def client_of(replica):
    return Scripted(**{"127.0.0.1": replica}).client(timeout_s=0.1)


@target(seeds=ANSWERS, mutate=one_of_each(None, mutate_response), refusals=(ActonceError, TimeoutError), share=40)
def client_answer(seed):
    call, (status, headers, body) = seed
    CALLS[call](client_of(always((status, headers, [body]))))


@contextmanager
def retry_delay_checked():
    """Callers sleep for it."""
    try:
        yield
    except Overloaded as error:
        if not 0 <= error.retry_after_s < math.inf:
            raise AssertionError(error.retry_after_s) from None


@target(seeds=REFUSALS, mutate=one_of_each(None, mutate_response), share=20)
def client_refusal(seed):
    with suppress(ActonceError, TimeoutError), retry_delay_checked():
        client_answer(seed)


def event(name, value):
    return f"id: 1.1-1\nevent: {name}\ndata: {json.dumps(value)}\n\n".encode()


def mutate_event(random, data, other):
    head, found, rest = data.partition(b"data: ")
    if not found or random.random() < 0.5:
        return mutate_bytes(random, data, other)
    return head + found + mutate_json(random, rest.strip(), b"1") + b"\n\n"


MESSAGE = event("message", base64.b64encode(pack_extended({"text": "hi"})).decode())
EVENTS = [MESSAGE, b": keep-alive\n\n", event("reset", {"attempt": 2}), MESSAGE, event("end", {"ok": True})]


@target(seeds=[EVENTS], mutate=sequence_of(mutate_event), refusals=(ActonceError,), share=20)
def client_stream(parts):
    """The stream comes once. A request to resume it must be one that can be sent."""
    served = iter([parts])

    def replica(message):
        resumed_at = message.headers.get("last-event-id", "")
        assert resumed_at.isprintable() and resumed_at == resumed_at.strip()  # noqa: PT018
        return 200, {"content-type": "text/event-stream"}, next(served, [])

    list(client_of(replica).stream("k/1"))

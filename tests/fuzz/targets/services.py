"""What other services send: rate-limit headers, the responses of sinks, and the answers of lock services."""

import base64
import json

import httpx
from tests.fuzz.mutation import mutate_headers, mutate_json, mutate_response, sequence_of
from tests.fuzz.registry import Refused, target

from actonce.core.limit_headers import COOL_S_MAX, RETRY_AFTER_S_MAX, read_complaint, retry_after_s
from actonce.core.lock_address import parse_lock_url
from actonce.core.lock_service import LockConflict, LockRefused, LockUnreachable
from actonce.locks.etcd import EtcdLocks
from actonce.sinks import responses
from actonce.sinks.http import describe_response, receipt_of
from actonce.sinks.nostr import _Exchange
from actonce_crdt import pack_value

DATE = {"date": "Wed, 21 Oct 2026 07:28:00 GMT"}
LIMITS = [
    {"retry-after": "30"},
    {"retry-after-ms": "1500.5"},
    {**DATE, "retry-after": "Wed, 21 Oct 2026 07:29:00 GMT"},
    {"x-ratelimit-remaining-tokens": "0", "x-ratelimit-reset-tokens": "6m0s"},
    {**DATE, "x-ratelimit-remaining": "0", "x-ratelimit-reset": "1792567800"},
    {
        **DATE,
        "anthropic-ratelimit-requests-remaining": "0",
        "anthropic-ratelimit-requests-reset": "2026-10-21T07:30:00Z",
    },
    {"ratelimit": '"default";r=0;t=30, remaining=0, reset=30'},
]


@target(seeds=LIMITS, mutate=mutate_headers, share=60)
def limit_headers(headers):
    assert 0 <= read_complaint(429, headers, 1.79e9).for_s <= COOL_S_MAX
    wait_s = retry_after_s(headers, 1.79e9)
    if wait_s is None:
        raise Refused
    assert 0 <= wait_s <= RETRY_AFTER_S_MAX


def response(body, status=200, headers=None):
    return status, headers or {}, json.dumps(body).encode()


RESPONSES = [
    response({"id": 1, "status": "sent", "data": {"count": 1, "items": [{"id": "a"}]}}),
    response({"items": [], "total": 0}),
    response({"ok": False, "error": "ratelimited"}, 200, {"x-slack-req-id": "1"}),
    response([{"id": 1}], 201),
    response({"message": "secondary rate limit"}, 403, LIMITS[4]),
    response("later", 503, LIMITS[2]),
]


@target(seeds=RESPONSES, mutate=mutate_response, share=60)
def sink_response(seed):
    status, headers, content = seed
    answer = responses.Response(status=status, headers=headers, content=content)
    responses.requested_wait_s(answer)
    responses.is_found(answer)
    describe_response(answer).encode()
    pack_value(receipt_of(content))
    if responses.classify(answer) is responses.Verdict.UNKNOWN:
        raise Refused


class Relay:
    """A websocket that has these messages to give."""

    def __init__(self, messages):
        self._messages = iter(messages)

    async def send(self, text):
        text.encode()

    async def recv(self):
        message = next(self._messages, None)
        if message is None:
            raise EOFError
        return message


@target(
    seeds=[
        [
            b'["NOTICE", "hi"]',
            b'["AUTH", "challenge"]',
            b'["OK", "e", false, "auth-required: a"]',
            b'["OK","a",true,""]',
        ]
    ],
    mutate=sequence_of(mutate_json),
    refusals=(EOFError,),
    share=30,
)
async def nostr_relay(messages):
    exchange = _Exchange()
    relay = Relay(messages)
    await exchange.publish(relay, {"id": "e"}, lambda: None)
    await exchange.authenticate(relay, lambda challenge: {"id": "a"})


ETCD = [
    response({"message": "etcdserver: user name is empty"}, 400),
    response({"token": "abc.1"}),
    response({"kvs": [{"value": base64.b64encode(b"record").decode(), "mod_revision": "7"}]}),
    response({"ID": "123", "TTL": "600"}),
    response({"header": {"revision": "8"}, "succeeded": True}),
]


class Etcd:
    """In place of an HTTP client, which would cost ten times as much as the parser."""

    def __init__(self, answers):
        self._answers = iter(answers)

    async def post(self, url, *, json, headers):
        httpx.Request("POST", "/", json=json, headers=headers)  # it must be possible to send it
        status, _, content = next(self._answers, (502, {}, b""))
        return httpx.Response(status, content=content)


@target(
    seeds=[ETCD], mutate=sequence_of(mutate_response), refusals=(LockRefused, LockUnreachable, LockConflict), share=10
)
async def etcd_answer(answers):
    locks = EtcdLocks(parse_lock_url("etcd://user:password@127.0.0.1:2379/fuzz"))
    locks._client = Etcd(answers)
    await locks.get("key")
    await locks.put("key", b"record", 7)

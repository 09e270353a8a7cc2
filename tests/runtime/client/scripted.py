"""A client on a network in virtual time, whose replicas are functions."""

import json
from unittest import mock

import msgpack

from actonce.client.network import Fault, Network, NoAnswer, Response, run_blocking
from actonce.client.sync_client import SyncClient


def reply(status, body, **headers):
    """A replica's answer, in JSON."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return status, {"content-type": "application/json", **named}, [json.dumps(body).encode()]


def refusal(status, text, error="", **headers):
    return reply(status, {"error": text}, actonce_error=error, **headers)


def always(answer):
    return lambda message: answer


def in_turn(*answers):
    """The last one is repeated."""
    left = list(answers)
    return lambda message: left.pop(0) if len(left) > 1 else left[0]


def body_of(message):
    is_json = message.headers["content-type"] == "application/json"
    return json.loads(message.body) if is_json else msgpack.unpackb(message.body)


def accept(message):
    """A healthy replica that takes every task."""
    if message.target == "/healthz":
        return reply(200, {"ok": True})
    body = body_of(message)
    return reply(202, {"task": f"{body['kind']}/{body['key']}", "new": True})


class Scripted(Network):
    """Each replica is a function from a message to an answer or a `Fault`. A part of a body may be a `Fault` too."""

    def __init__(self, **replicas):
        super().__init__()
        self.replicas = replicas
        self.time = 0.0
        self.sent = []
        """(time, host, message)"""
        self.open = 0

    def client(self, timeout_s=30.0):
        addresses = [f"{name}:1" for name in self.replicas]
        with mock.patch("actonce.client.sync_client.BlockingNetwork", return_value=self):
            return SyncClient(addresses, timeout_s=timeout_s)

    def hosts(self):
        return "".join(host for _, host, _ in self.sent)

    def pass_time(self, seconds):
        run_blocking(self.sleep(seconds))

    def now(self):
        return self.time

    def jitter(self):
        return 0.5

    async def sleep(self, seconds):
        self.time += seconds
        assert self.time < 10_000, "the call never ends"

    async def admit_request(self, *, for_stream):
        return lambda: None

    async def send(self, message):
        self.sent.append((self.time, message.address.host, message))
        await self.sleep(0.001)
        status, headers, parts = self._unless_fault(message, self.replicas[message.address.host](message))
        parts = iter(parts)
        self.open += 1

        async def read():
            return self._unless_fault(message, next(parts, None))

        async def close():
            self.open -= 1

        return Response(status=status, headers=headers, read=read, close=close)

    async def close(self):
        assert self.open == 0

    def _unless_fault(self, message, answer):
        if not isinstance(answer, Fault):
            return answer
        if answer is Fault.TIMED_OUT:
            self.time += message.timeout_s
        raise NoAnswer(message.address, answer, message.timeout_s)

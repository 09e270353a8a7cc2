"""`POST /submit?wait=` adds the outcome to the acceptance, and never takes the acceptance away."""

import asyncio
import json
from dataclasses import dataclass, replace
from decimal import Decimal

import anyio
import httpx
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import NonRetryable, Replica
from actonce.client.exchange import decode_body
from actonce.core.errors import ValueUnavailable
from actonce.core.http_protocol import JSON, MSGPACK, http_token
from actonce.facade.commands import Commands
from actonce.server.http import outcome_waits
from actonce.server.http.api import HttpApi
from actonce_transports.http import make_request

SECRET = b"a secret that all replicas share"
ADMIN = http_token(SECRET)
ACCEPTED = {"task": "nap/k", "new": True}
ENDLESS = {"kind": "nap", "key": "k", "payload": 3600}
LARGE_TEXT = "x" * 200_000


@dataclass
class Price:
    amount: Decimal


def make_agent():
    agent = new_agent("kevin")

    @agent.task("nap")
    async def nap(ctx, seconds):
        await ctx.sleep(seconds)
        return "awake"

    @agent.task("echo")
    async def echo(ctx, payload):
        return payload

    @agent.task("hold")
    async def hold(ctx, payload):
        await ctx.wait_for("go")

    @agent.task("fail")
    async def fail(ctx, payload):
        raise NonRetryable("no")

    @agent.task("price")
    async def price(ctx, payload):
        return {"price": Price(Decimal("1.50")), "pair": (1, 2), "bytes": b"\xff"}

    return agent


class Mesh(Lab):
    """Its replica a is asked."""

    async def begin(self):
        await self.form()
        self.api = HttpApi(self.engine("a"), SECRET)
        return self

    async def send(self, line, body=None, *, token=ADMIN, accept=JSON, **fields):
        method, target = line.encode().split()
        request = make_request(method, target, [], loopback=True)
        headers = {"content-type": JSON, "accept": accept, "authorization": f"Bearer {token}"}
        data = b"" if body is None else json.dumps(body).encode()
        return await self.api(replace(request, headers=headers, body=data, **fields))

    async def ask(self, *request, **options):
        response = await self.send(*request, **options)
        return response.status, decode_body(response.body, response.headers["content-type"])

    async def begin_wait(self, body=ENDLESS, **options):
        waiting = asyncio.create_task(self.ask("POST /submit?wait=60", body, **options))
        await self.lapse(1)
        assert not waiting.done()
        return waiting


def simulated(scenario):
    """Make a test of a scenario that takes a `Mesh`. No wait may leave a waiter or reserved memory behind."""

    async def main():
        mesh = await Mesh(make_agent(), "abc").begin()
        with anyio.fail_after(50):  # so that no wait of a minute passes by running out
            await scenario(mesh)
        assert not mesh.engine("a").inbox._waiting
        assert mesh.api.budget.free_bytes == mesh.api.budget.pool_bytes

    return lambda: run(main)


@simulated
async def test_the_answer_is_the_acceptance_with_the_outcome(mesh):
    for path in ("/submit", "/submit-with-attributes"):
        body = {"kind": "nap", "key": path, "payload": 2}
        outcome = {"task": f"nap/{path}", "ok": True, "result": "awake"}
        assert await mesh.ask(f"POST {path}?wait=10s", body) == (202, outcome | {"new": True})
        assert await mesh.ask(f"POST {path}?wait=0", body) == (200, outcome | {"new": False})
        assert await mesh.ask(f"POST {path}", body) == (200, {"task": f"nap/{path}", "new": False})
        plain = await mesh.send(f"POST {path}", body)
        assert (await mesh.send(f"POST {path}?wait=1", body)).headers == plain.headers
    status, failed = await mesh.ask("POST /submit?wait=10", {"kind": "fail"})
    assert (status, failed["new"], failed["ok"]) == (202, True, False)


@simulated
async def test_the_outcome_is_encoded_as_by_the_route_for_results(mesh):
    for kind in ("price", "echo"):
        for accept in (JSON, MSGPACK):
            body = {"kind": kind, "payload": LARGE_TEXT}
            status, answer = await mesh.ask("POST /submit?wait=10&notes=1", body, accept=accept)
            _, outcome = await mesh.ask(f"GET /result/{answer['task']}?notes=1", accept=accept)
            assert (status, answer) == (202, outcome | {"new": True})
            assert answer["ok"]
            assert ("notes" in answer) == (kind == "price" and accept == MSGPACK)


@simulated
async def test_a_refused_request_submits_nothing_and_does_not_wait(mesh):
    for wait in ("soon", "nan", ""):
        assert (await mesh.ask(f"POST /submit?wait={wait}", ENDLESS))[0] == 400
    assert (await mesh.ask("POST /submit?wait=60", {"kind": "misspelt"}))[0] == 404
    _, reader = await mesh.ask("POST /tokens", {"scopes": ["read"]})
    assert (await mesh.ask("POST /submit?wait=60", ENDLESS, token=reader["token"]))[0] == 403
    assert await mesh.ask("GET /tasks") == (200, [])


@simulated
async def test_a_wait_may_outlast_the_time_limit_of_the_submission(mesh):
    wait_s = mesh.engine("a").settings.submit_timeout_s + 5
    began = anyio.current_time()
    assert await mesh.ask(f"POST /submit?wait={wait_s}", ENDLESS) == (202, ACCEPTED)
    assert wait_s <= anyio.current_time() - began < wait_s + 0.5


@simulated
async def test_a_crowded_replica_does_not_wait(mesh):
    assert await mesh.ask("POST /submit?wait=60", ENDLESS, crowded=True) == (202, ACCEPTED)


@simulated
async def test_a_replica_that_is_cut_off_meanwhile_gives_the_acceptance(mesh):
    waiting = await mesh.begin_wait()
    mesh.isolate("a")
    assert await waiting == (202, ACCEPTED)


@simulated
async def test_a_token_that_is_revoked_meanwhile_gets_no_result(mesh):
    _, minted = await mesh.ask("POST /tokens", {"scopes": ["submit"]})
    assert (await mesh.ask("POST /submit?wait=10", {"kind": "echo"}, token=minted["token"]))[1]["ok"]
    waiting = await mesh.begin_wait(ENDLESS | {"payload": 5}, token=minted["token"])
    assert (await mesh.ask(f"DELETE /tokens/{minted['id']}"))[0] == 200
    assert await waiting == (202, ACCEPTED)


@simulated
async def test_an_erased_result_is_not_shown(mesh):
    body = {"kind": "echo", "key": "k", "conversation": "ada", "payload": "private"}
    assert (await mesh.ask("POST /submit?wait=10", body))[1]["result"] == "private"
    assert (await mesh.ask("POST /erasures/echo/ada", {}))[0] < 300
    await mesh.lapse(10)
    _, answer = await mesh.ask("POST /submit?wait=1", body)
    assert answer.get("result") == (await mesh.ask("GET /result/echo/k"))[1].get("result") != "private"


@simulated
async def test_a_result_that_cannot_be_read_gives_the_acceptance(mesh):
    body = {"kind": "echo", "key": "k", "payload": LARGE_TEXT}
    assert (await mesh.ask("POST /submit?wait=10", body))[1]["ok"]
    faulty_loads = (
        lambda self, ref, reply, fetch: reply(ValueUnavailable("no replica has it")) or (lambda: None),
        lambda self, ref, reply, fetch: lambda: None,  # it never replies
        lambda self, ref, reply, fetch: 1 / 0,
    )
    for load in faulty_loads:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Commands, "load_blob", load)
            assert await mesh.ask("POST /submit?wait=1", body) == (200, {"task": "echo/k", "new": False})


@simulated
async def test_waits_with_large_bodies_leave_room_for_other_submissions(mesh):
    body = {"kind": "hold", "payload": LARGE_TEXT}
    budget = mesh.api.budget
    for limit, value in (("LARGE_BODIES_MAX", 1), ("POOL_SHARE", 1.5 * len(LARGE_TEXT) / budget.pool_bytes)):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(outcome_waits, limit, value)
            on_leave = []
            waiting = await mesh.begin_wait(body, watch_leaving=on_leave.append)
            assert budget.pool_bytes - budget.free_bytes == len(json.dumps(body))
            assert (await mesh.ask("POST /submit?wait=60", body))[1].keys() == {"task", "new"}
            assert (await mesh.ask("POST /submit?wait=60", {"kind": "echo"}))[1]["ok"]
            on_leave[0]()
            assert (await waiting)[0] == 202


async def until_waiters(replica, count):
    with anyio.fail_after(10):
        while await replica.inspect(lambda engine: len(engine.inbox._waiting)) != count:
            pass  # each look is a round trip to the engine thread


@pytest.mark.anyio
async def test_a_real_wait_ends_when_the_client_or_the_replica_leaves(tmp_path):
    async with httpx.AsyncClient(trust_env=False, timeout=30) as http:
        async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
            url = f"http://{replica.address}/submit?wait=60"
            await replica.settled()
            abandoned = asyncio.create_task(http.post(url, json=ENDLESS | {"key": "abandoned"}))
            await until_waiters(replica, 1)
            abandoned.cancel()
            await until_waiters(replica, 0)

            waiting = asyncio.create_task(http.post(url, json=ENDLESS))
            await until_waiters(replica, 1)
        response = await waiting
    assert (response.status_code, response.json()) == (202, ACCEPTED)

"""Walks the route table: a replica that is cut off acknowledges no write on guarded work, and a witness no guess."""

import asyncio
import json
from dataclasses import replace
from importlib.util import find_spec
from urllib.parse import parse_qsl

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import NonRetryable
from actonce.client.session import RouteCall
from actonce.core.errors import NotSettled
from actonce.core.http_protocol import http_token
from actonce.engine.witness import Witness
from actonce.server.http.access import SAFE_METHODS
from actonce.server.http.api import TABLE, HttpApi, HttpRequest
from actonce.server.http.route import Exempt

SECRET = b"a secret that all three replicas share"
ADMIN = http_token(SECRET)
NOTICED_S = 3.5
WRITES = {route.line: route for route in TABLE.routes if route.method not in SAFE_METHODS}
FOR_AN_OUTAGE = {
    "POST /control": ("/control", {"mode": "pause"}),
    "POST /tokens": ("/tokens", {"scopes": ["read"]}),
    "POST /upgrade": ("/upgrade", {"without": ["a"]}),
    "POST /quota/found": ("/quota/found", {}),
    "POST /retire": ("/retire", {"name": "a"}),
    "POST /roster": ("/roster", {"recover": ["a", "w"]}),
}
BETWEEN_CELLS = {"POST /cells/split", "POST /cells/relay", "POST /cells/tokens"}
"""Only other cells send these. `simulation/cells/` cuts their replicas off."""
ON_THE_AGENT = {"POST /memory/{name}", "DELETE /tokens/{id}"}
MINTING = {"POST /conversation-tokens", "POST /user-tokens"}
HELLO = {"id": "m", "role": "user", "content": "hi", "parts": [{"type": "text", "text": "hi"}]}
NEED_CODE = {
    "POST /submit": ("/submit", {"kind": "pay", "key": "new"}),
    "POST /submit-with-attributes": ("/submit-with-attributes", {"kind": "pay", "key": "to", "attributes": {"a": 1}}),
    "POST /hook/{path}": ("/hook/orders", {"id": "7"}),
    "POST /schedules": ("/schedules", {"name": "new", "kind": "pay", "every": "1h"}),
    "POST /conversation-tokens": ("/conversation-tokens", {"kind": "reply", "conversation": "ada"}),
    "POST /user-tokens": ("/user-tokens", {"kind": "reply", "user": "ada"}),
    "DELETE /conversation-tokens/{kind}/{conversation}": ("/conversation-tokens/reply/bob", None),
    "DELETE /user-tokens/{kind}/{user}": ("/user-tokens/reply/bob", None),
    "POST /chat/{kind}/{conversation}": ("/chat/reply/one", {"text": "hi"}),
    "POST /ai-sdk/{kind}": ("/ai-sdk/reply", {"id": "two", "messages": [HELLO]}),
    "POST /ai-sdk/{kind}/{conversation}/stop": ("/ai-sdk/reply/three/stop", {}),
    "POST /ag-ui/{kind}": ("/ag-ui/reply", {"threadId": "four", "runId": "r", "messages": [HELLO]}),
    "POST /v1/chat/completions": ("/v1/chat/completions", {"model": "reply", "user": "five", "messages": [HELLO]}),
    "POST /chat-title/{kind}/{conversation}": ("/chat-title/reply/renamed?user=ada", {"title": "Lunch"}),
    "DELETE /chat/{kind}/{conversation}": ("/chat/reply/deleted?user=ada", None),
}


class Shop(Lab):
    """The members a and b, and the witness w, which has only the agent's name."""

    def __init__(self, agent_guard="majority", kind_guard="majority"):
        agent = new_agent("shop", guard=agent_guard)

        async def transfer():
            raise TimeoutError

        @agent.task("pay", guard=kind_guard)
        async def pay(ctx, how):
            if how == "fail":
                raise NonRetryable("declined")
            await (ctx.effect("transfer", transfer) if how == "doubt" else ctx.wait_for("go"))

        @agent.task("reply", conversation=lambda message: message["chat"], guard=kind_guard)
        async def reply(ctx, message):
            return await ctx.wait_for("go") if message["text"] == "wait" else "hello"

        agent.task("other")(pay)
        agent.chat("reply", manage=True)
        agent.webhook("orders", kind="pay", id_field="id")
        agents = {"a": agent, "b": agent, "w": new_agent("shop", guard="available")}
        super().__init__(lambda world, feed: agents[world.name], "abw", roster=tuple("abw"))
        self.one_host = False
        self.nodes["w"].witness = True

    async def ask(self, name, method, target, body=None, token=ADMIN):
        path, _, query = target.partition("?")
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
        data = b"" if body is None else json.dumps(body).encode()
        request = HttpRequest(method, path, dict(parse_qsl(query)), headers, data, True)
        response = await HttpApi(self.engine(name), SECRET)(request)
        if response.stream is not None:
            return replace(response, body=b"".join([part async for part in response.stream]))
        return response

    async def given(self, *request):
        response = await self.ask("a", *request)
        assert response.status < 300, response.body
        return json.loads(response.body)

    async def prepare(self):
        """Start the mesh. Return a valid request for each writing route, with a subject of its own."""
        await self.form()
        await self.sure(lambda: all(len(engine.electorate.in_reach()) == 3 for engine in self.live()))
        tasks = dict.fromkeys(("retry", "rewind", "drop", "bulk"), "fail") | {"1": "doubt"}
        tasks |= dict.fromkeys(("signal", "call", "cancel"), "")
        for key, how in tasks.items():
            await self.given("POST", "/submit", {"kind": "pay", "key": key, "payload": how})
        for name in ("pause", "resume", "delete"):
            await self.given("POST", "/schedules", {"name": name, "kind": "pay", "every": "1h"})
        self.user_token = (await self.given("POST", *NEED_CODE["POST /user-tokens"]))["token"]
        for chat, token in (("renamed", self.user_token), ("deleted", self.user_token), ("old", ADMIN)):
            await self.given("POST", f"/chat/reply/{chat}", {"text": "hi"}, token)
        await self.given("POST", "/chat/reply/three", {"text": "wait"})
        self.chat_token = await self.given("POST", "/tokens", {"scopes": ["chat"]})
        await asyncio.sleep(1)
        refs = [
            row["ref"]
            for row in (await self.given("GET", "/select/retry?kind=pay"))["rows"]
            if row["task"] == "pay/bulk"
        ]
        requests = NEED_CODE | {
            "POST /signal": ("/signal", {"task": "pay/signal", "name": "go"}),
            "POST /call": ("/call", {"task": "pay/call", "name": "add", "key": "k", "wait": 0}),
            "POST /cancel/{task}": ("/cancel/pay/cancel", {}),
            "POST /retry/{task}": ("/retry/pay/retry", {}),
            "POST /rewind/{task}": ("/rewind/pay/rewind", {"accept_differences": True}),
            "POST /drop/{task}": ("/drop/pay/drop", {}),
            "POST /bulk/{action}": ("/bulk/retry", {"refs": refs}),
            "POST /doubts/{effect}": ("/doubts/pay/1/transfer#0", {"answer": "skip"}),
            "POST /memory/{name}": ("/memory/price", {"value": 5}),
            "POST /schedules/pause": ("/schedules/pause", {"name": "pause"}),
            "POST /schedules/resume": ("/schedules/resume", {"name": "resume"}),
            "POST /schedules/delete": ("/schedules/delete", {"name": "delete"}),
            "DELETE /conversations/{conversation}": ("/conversations/reply/old", None),
            "POST /erasures/{conversation}": ("/erasures/reply/erased", {}),
            "POST /user-erasures/{kind}/{user}": ("/user-erasures/reply/eve", {}),
            "DELETE /tokens/{id}": (f"/tokens/{self.chat_token['id']}", None),
        }
        assert {*requests, *FOR_AN_OUTAGE, *BETWEEN_CELLS} == WRITES.keys(), "add a request for each writing route"
        if find_spec("ag_ui") is None:
            del requests["POST /ag-ui/{kind}"]
        return requests

    async def cut_off(self, name, after_s=NOTICED_S):
        self.isolate(name)
        await asyncio.sleep(after_s)


def walk(name, cut_for_s=None, **guards):
    """Send all writes to one replica at once. Return the routes that it acknowledges, and those that get 503."""

    async def scenario():
        shop = Shop(**guards)
        requests = await shop.prepare()
        if cut_for_s is not None:
            await shop.cut_off(name, cut_for_s)
        responses = await asyncio.gather(*(shop.ask(name, WRITES[line].method, *requests[line]) for line in requests))
        return dict(zip(requests, responses, strict=True))

    answers = run(scenario)
    assert {line: one.body for line, one in answers.items() if one.status >= 300 and one.status != 503} == {}
    refused = {line for line, one in answers.items() if one.status == 503}
    return answers.keys() - refused, refused


@pytest.mark.parametrize("after_s", [0, NOTICED_S], ids=["at once", "later"])
@pytest.mark.parametrize("name", "bw", ids=["member", "witness"])
def test_a_replica_that_is_cut_off_acknowledges_no_write(name, after_s):
    acknowledged, _ = walk(name, after_s)
    assert acknowledged == (MINTING if (name, after_s) == ("b", 0) else set())  # minting stores nothing


def test_a_route_that_is_wrongly_exempt_is_caught(bug_patch):
    bug_patch.setattr(WRITES["POST /doubts/{effect}"], "guard", Exempt.OUTAGE)
    assert walk("b", NOTICED_S)[0] == {"POST /doubts/{effect}"}


def test_a_witness_that_ignores_the_guards_is_caught(bug_patch):
    bug_patch.setattr(Witness, "guard_of", lambda self, kind: "available")
    assert "POST /retry/{task}" in walk("w", NOTICED_S)[0]


@pytest.mark.parametrize("name", "bw", ids=["member", "witness"])
@pytest.mark.parametrize(
    ("options", "guarded"),
    [
        pytest.param({}, set(), id="connected"),
        pytest.param({"cut_for_s": NOTICED_S, "kind_guard": "available"}, ON_THE_AGENT, id="unguarded kinds"),
        pytest.param({"cut_for_s": NOTICED_S, "kind_guard": None, "agent_guard": "available"}, set(), id="no guard"),
    ],
)
def test_all_else_is_acknowledged_unless_a_witness_would_need_the_code(name, options, guarded):
    acknowledged, refused = walk(name, **options)
    expected = guarded | (NEED_CODE.keys() if name == "w" else set())
    assert refused == expected & (acknowledged | refused)


def test_an_operator_can_end_an_outage_from_the_minority():
    async def scenario():
        shop = Shop()
        await shop.prepare()
        await shop.cut_off("b", 12)
        plan = await shop.ask("b", "POST", "/rewind/pay/rewind", {"accept_differences": True, "dry_run": True})
        assert plan.status == 200
        statuses = {path: (await shop.ask("b", "POST", path, body)).status for path, body in FOR_AN_OUTAGE.values()}
        assert 503 not in statuses.values()
        assert (statuses["/control"], statuses["/tokens"], statuses["/roster"]) == (200, 201, 200)
        await shop.sure(lambda: not shop.engine("b").minority.is_cut_off("majority"))
        assert (await shop.ask("b", "POST", "/retry/pay/retry")).status == 200

    run(scenario)


@pytest.mark.parametrize("has_founded", [False, True])
def test_the_first_commands_of_a_founder_wait_for_its_voters(has_founded):
    async def scenario():
        shop = Shop()
        for name in "abw":
            shop.nodes[name].bootstrap_expect = 3
            shop.start(name)
        if has_founded:
            await shop.sure(shop.engine("a").minority.is_starting)
        requests = (("/memory/price", {"value": 5}), NEED_CODE["POST /schedules"])
        answers = await asyncio.gather(*(shop.ask("a", "POST", *request) for request in requests))
        assert [answer.status for answer in answers] == [200, 200]

    run(scenario)


def test_a_client_is_invited_to_repeat_a_retry_only_if_it_was_not_stored():
    async def scenario():
        shop = Shop()
        await shop.prepare()
        shop.isolate("b")
        answers = [await shop.ask("b", "POST", f"/retry/pay/{key}") for key in ("retry", "drop")]
        assert [(one.status, "retry-after" in one.headers) for one in answers] == [(503, False), (503, True)]

    run(scenario)


def test_the_embedded_api_follows_the_same_rule():
    async def scenario():
        shop = Shop()
        requests = await shop.prepare()
        await shop.cut_off("b")
        api = HttpApi(shop.engine("b"))
        for line, (path, body) in requests.items():
            if not isinstance(WRITES[line].guard, Exempt):
                with pytest.raises(NotSettled, match="cut off"):
                    await api.answer_locally(RouteCall(method=WRITES[line].method, path=path, fields=body))

    run(scenario)


def test_a_witness_sends_senders_and_readers_of_chats_to_another_replica():
    async def scenario():
        shop = Shop()
        await shop.prepare()
        turn = (await shop.given("GET", "/chat/reply/old"))["turns"][0]["task"]
        for request in (
            ("POST", "/hook/orders", {"id": "7"}, ""),  # a sender that signs has no token
            ("OPTIONS", "/hook/orders"),
            ("POST", f"/cancel/{turn}", {}, shop.chat_token["token"]),
            ("DELETE", "/chat/reply/deleted", None, shop.user_token),
            ("GET", "/v1/models"),
            ("GET", "/v1/models/reply"),
            ("GET", "/chat/reply/old"),
            ("GET", "/chat/reply?user=ada"),
            ("GET", f"/chat-stream/{turn}"),
            ("GET", "/chat-reminders/reply/old"),
            ("GET", "/ai-sdk/reply/old/messages"),
            ("GET", "/ai-sdk/reply/old/stream"),
        ):
            assert (await shop.ask("w", *request)).status == 503, request
        assert (await shop.ask("a", "POST", "/submit", {"kind": "misspelt"})).status == 404

    run(scenario)

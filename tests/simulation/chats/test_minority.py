"""A replica in the minority sends people to the others, and confirms only what will hold."""

import asyncio
import json
import random
from contextlib import aclosing
from types import SimpleNamespace

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.cells.chatting import MOVING
from tests.simulation.cells.deployment import AGENT, SECRET, Deployment
from tests.simulation.cells.network import SimNetwork

from actonce.client.http_backend import HttpBackend
from actonce.client.network import Message
from actonce.client.operations import Operations, TaskOperations
from actonce.client.session import Session
from actonce.core.http_protocol import http_token
from actonce.sim.cluster import Node
from actonce.sim.disk import Disk
from actonce.sim.feed import FeedSink
from actonce.tasks.replication.minority import Minority
from actonce_transports.address import parse_address

ADA = MOVING[0]
ADMIN = http_token(SECRET)
NOTICED_S = 1.3
"""By then a replica knows that it hears nobody."""
TARGET_S = 5
GUARDED = pytest.mark.parametrize("guarded", ["agent", pytest.param("kind", marks=pytest.mark.slow)])


class Shop(Deployment):
    """The chat "reply" is guarded, with the agent or by itself. The chat "open" never is."""

    def __init__(self, guarded):
        super().__init__(self._agent)
        self.guarded = guarded
        self.network = SimNetwork(self, "user")

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard="majority" if self.guarded == "agent" else "available")
        agent.sink("orders", FeedSink(feed, world))

        async def answer(ctx, message):
            ctx.emit("Well, ")
            if message["text"] == "ask" and not await ctx.wait_for("approval"):
                return "Not bought."
            if message["text"] == "wait":
                await ctx.wait_for("payment")
            await anyio.sleep(3 if message["text"] == "slow" else 0.1)
            await ctx.post("orders", message["text"])
            return "Bought."

        agent.task("plain", guard="majority")(answer)
        agent.task("reply", conversation=lambda message: message["chat"], guard="majority")(answer)
        agent.task("open", conversation=lambda message: message["chat"], guard="available")(answer)
        agent.chat("reply", stop_on_close=True)
        agent.chat("open")
        return agent

    async def begin(self, cell="home", names="abc"):
        mesh = await self.add(cell, names, roster=tuple(names))
        await mesh.sure(lambda: all(len(engine.electorate.in_reach()) == 3 for engine in mesh.live()), 60)
        await anyio.sleep(1)
        return mesh

    async def cut_off(self, name, after_s=NOTICED_S):
        self.mesh_of(name).isolate(name)
        await anyio.sleep(after_s)

    async def heal(self):
        self.home.heal()
        assert await self.home.whole()
        await anyio.sleep(2)

    def client(self, names):
        addresses = [f"{name}:1" for name in names]
        http = HttpBackend.from_options(addresses, secret=SECRET, timeout_s=15, network=self.network)
        return Operations(Session(http), TaskOperations)

    async def http(self, name, line, body=None, headers=None, token=ADMIN):
        """One request, which is never repeated. Its client closes the connection at the end."""
        method, target = line.split()
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}", **(headers or {})}
        data = b"" if body is None else json.dumps(body).encode()
        began = anyio.current_time()
        response = await self.network.send(Message(parse_address(f"{name}:1"), method, target, headers, data, 1, 30))
        answer = SimpleNamespace(status=response.status, headers=response.headers, text="")
        with anyio.fail_after(30):
            while (part := await response.read()) is not None:
                answer.text += part.decode()
        await response.close()
        answer.took_s = anyio.current_time() - began
        answer.json = json.loads(answer.text) if answer.text.startswith("{") else None
        return answer

    async def say(self, text, kind="reply", at="a"):
        """Returns the turn, once it waits or has ended."""
        await self.http(at, f"POST /chat/{kind}/{ADA}", {"text": text, "key": "k"})
        await anyio.sleep(1)
        return await self.turn(at, kind)

    async def turn(self, at="a", kind="reply"):
        return (await self.http(at, f"GET /chat/{kind}/{ADA}")).json["turns"][-1]

    def owner(self, task, at="a"):
        return self.engine(at).ledger.task(task).claim.claimant[0]

    @property
    def orders(self):
        return [post.body for post in self.posts]


def check(scenario, guarded="agent"):
    async def main():
        shop = Shop(guarded)
        shop.home = await shop.begin()
        await scenario(shop)
        assert shop.failures == []

    run(main)


def other_than(name):
    return "b" if name == "a" else "a"


def completion(text, **fields):
    return {"model": "reply", "user": ADA, "messages": [{"role": "user", "content": text}], **fields}


def ui_message(text):
    return {"id": ADA, "messages": [{"id": "m", "role": "user", "parts": [{"type": "text", "text": text}]}]}


def agui_run(**fields):
    return {"threadId": ADA, "runId": "r", "messages": [], **fields}


# Commands


def approve_by(protocol, turn):
    (approval,) = turn["approvals"]
    name = f"{turn['task']}#{approval['key']}"
    decided = {"state": "approval-responded", "approval": {"id": name, "approved": True}}
    answer = {"id": "m", "role": "assistant", "parts": [{"type": "tool-buy", "toolCallId": "c", **decided}]}
    resume = [{"interruptId": name, "status": "resolved", "payload": True}]
    return {
        "signal": ("POST /signal", {"task": turn["task"], "name": "approval", "key": approval["key"], "value": True}),
        "OpenAI": ("POST /v1/chat/completions", completion("yes"), {"idempotency-key": "yes"}),
        "AI SDK": ("POST /ai-sdk/reply", {"id": ADA, "messages": [answer]}),
        "AG-UI": ("POST /ag-ui/reply", agui_run(resume=resume)),
    }[protocol]


@GUARDED
@pytest.mark.parametrize("after_s", [0, NOTICED_S], ids=["at once", "later"])
@pytest.mark.parametrize("protocol", ["signal", "OpenAI", "AI SDK", "AG-UI"])
def test_an_approval_gets_503_and_its_repeat_elsewhere_buys_once(protocol, after_s, guarded):
    if protocol == "AG-UI":
        pytest.importorskip("ag_ui")

    async def scenario(shop):
        turn = await shop.say("ask")
        lost = shop.owner(turn["task"])
        request = approve_by(protocol, turn)
        await shop.cut_off(lost, after_s)
        refusal = await shop.http(lost, *request)
        assert (refusal.status, "unknown" in refusal.text) == (503, after_s == 0)
        assert refusal.took_s < NOTICED_S
        assert (await shop.http(other_than(lost), *request)).status in (200, 202)
        await shop.home.sure(lambda: shop.orders, TARGET_S)
        await shop.heal()
        assert (shop.orders, (await shop.turn(lost))["answer"]) == (["ask"], "Bought.")

    check(scenario, guarded)


@GUARDED
@pytest.mark.parametrize("after_s", [0, NOTICED_S], ids=["at once", "later"])
@pytest.mark.parametrize("is_owner", [True, False], ids=["owner", "other"])
@pytest.mark.parametrize("line", [f"POST /ai-sdk/reply/{ADA}/stop", "POST /cancel/{task}"])
def test_a_stop_gets_503_and_never_hides_the_order_of_the_majority(line, is_owner, after_s, guarded):
    async def scenario(shop):
        turn = await shop.say("slow")
        lost = shop.owner(turn["task"]) if is_owner else other_than(shop.owner(turn["task"]))
        await shop.cut_off(lost, after_s)
        refusal = await shop.http(lost, line.format(**turn), {})
        assert (refusal.status, refusal.took_s < NOTICED_S) == (503, True)
        await anyio.sleep(10)
        await shop.heal()
        assert (shop.orders, (await shop.turn(lost))["answer"]) == (["slow"], "Bought.")

    check(scenario, guarded)


@GUARDED
@pytest.mark.parametrize("after_s", [0, NOTICED_S], ids=["at once", "later"])
@pytest.mark.parametrize("line", [f"DELETE /conversations/reply/{ADA}", f"POST /erasures/reply/{ADA}"])
def test_a_deletion_gets_503_and_does_no_harm_after_the_heal(line, after_s, guarded):
    async def scenario(shop):
        turn = await shop.say("ask")
        await shop.cut_off("c", after_s)
        refusal = await shop.http("c", line, {})
        assert (refusal.status, refusal.took_s < NOTICED_S) == (503, True)
        await shop.heal()
        assert await shop.turn("c") == turn

    check(scenario, guarded)


async def stop_while_the_cut_begins(shop, delay_s):
    turn = await shop.say("slow")
    asked = other_than(shop.owner(turn["task"]))
    stopping = asyncio.create_task(shop.http(asked, f"POST /ai-sdk/reply/{ADA}/stop", {}))
    await anyio.sleep(delay_s)
    await shop.cut_off(asked)
    status = (await stopping).status
    await anyio.sleep(10)
    assert status == 503 or shop.orders == [], "a stop was confirmed in vain"


@pytest.mark.parametrize("delay_s", [0, 0.05, 0.1, 0.15, 0.2, 0.3])
def test_a_confirmed_stop_holds_whenever_the_cut_begins(delay_s):
    check(lambda shop: stop_while_the_cut_begins(shop, delay_s))


def test_a_replica_that_ignores_its_side_is_caught(bug_patch):
    bug_patch.setattr(Minority, "is_cut_off", lambda self, guard: False)
    with pytest.raises(AssertionError, match="confirmed in vain"):
        check(lambda shop: stop_while_the_cut_begins(shop, 0))


def test_a_stop_that_the_majority_confirms_holds_although_the_owner_is_cut_off():
    async def scenario(shop):
        turn = await shop.say("slow")
        lost = shop.owner(turn["task"])
        await shop.cut_off(lost, 0)
        stopped = await shop.http(other_than(lost), f"POST /ai-sdk/reply/{ADA}/stop", {})
        assert stopped.json == {"tasks": [turn["task"]]}
        await anyio.sleep(10)
        await shop.heal()
        assert (shop.orders, (await shop.turn(lost))["state"]) == ([], "stopped")

    check(scenario)


@GUARDED
@pytest.mark.parametrize("after_s", [0, NOTICED_S], ids=["at once", "later"])
@pytest.mark.parametrize("holder", ["user", "conversation"])
def test_a_revocation_gets_503_and_still_counts_on_that_replica(holder, after_s, guarded):
    async def scenario(shop):
        token = (await shop.http("a", f"POST /{holder}-tokens", {"kind": "reply", holder: ADA})).json["token"]
        await shop.cut_off("c", after_s)
        line = f"DELETE /{holder}-tokens/reply/{ADA}"
        assert (await shop.http("c", line)).status == 503
        assert [(await shop.http(at, "GET /chats", token=token)).status for at in "ac"] == [200, 401]
        assert (await shop.http("a", line)).status == 200
        assert (await shop.http("b", "GET /chats", token=token)).status == 401

    check(scenario, guarded)


def test_the_copy_of_an_unconfirmed_message_is_not_accepted_either():
    async def scenario(shop):
        await shop.cut_off("c", 0)
        request = ("POST /ai-sdk/reply?failover=true", ui_message("hi"))
        first = asyncio.create_task(shop.http("c", *request))
        await anyio.sleep(0.3)
        assert [(await shop.http("c", *request)).status, (await first).status] == [503, 503]
        assert "Bought." in (await shop.http("a", *request)).text
        await shop.heal()
        assert shop.orders == ["hi"]

    check(scenario)


def test_a_message_without_a_key_is_not_retried_if_it_may_be_stored():
    async def scenario(shop):
        await shop.cut_off("c", 0)
        line = "POST /v1/chat/completions"
        keyless, keyed = await asyncio.gather(
            shop.http("c", line, completion("one")), shop.http("c", line, completion("two"), {"idempotency-key": "k"})
        )
        refused = await shop.http("c", line, completion("three"))
        advice = [(one.status, one.headers.get("x-should-retry")) for one in (keyless, keyed, refused)]
        assert advice == [(503, "false"), (503, None), (503, None)]

    check(scenario)


# What only a guard on the whole agent changes


@GUARDED
def test_only_a_guarded_agent_refuses_reads_other_signals_and_tokens(guarded):
    async def scenario(shop):
        turn = await shop.say("wait")
        plain = (await shop.http("a", "POST /submit", {"kind": "plain", "payload": {"text": "wait"}})).json["task"]
        scoped = (await shop.http("a", "POST /tokens", {"scopes": ["read"]})).json
        await shop.cut_off("c")
        requests = [
            (f"GET /chat/reply/{ADA}",),
            (f"GET /ai-sdk/reply/{ADA}/messages",),
            (f"GET /chat/reply?user={ADA}",),
            (f"GET /chat-stream/{turn['task']}",),
            (f"GET /chat-reminders/reply/{ADA}",),
            (f"GET /stream/{turn['task']}",),
            ("POST /user-tokens", {"kind": "reply", "user": ADA}),
            ("POST /signal", {"task": turn["task"], "name": "payment"}),
            ("POST /signal", {"task": plain, "name": "other"}),
            (f"DELETE /tokens/{scoped['id']}",),
        ]
        statuses = {(await shop.http("c", *request)).status for request in requests}
        assert statuses == ({503} if guarded == "agent" else {200, 202})
        # With a guarded kind alone, it stores a cancellation, but cannot know whether the majority has ended the task.
        cancellation = await shop.http("c", f"POST /cancel/{plain}", {})
        assert (cancellation.status, "is stored" in cancellation.text) == (503, guarded == "kind")
        assert (await shop.http("c", "GET /status", token=scoped["token"])).status == 401

    check(scenario, guarded)


@GUARDED
def test_an_unguarded_chat_goes_on_in_the_minority(guarded):
    async def scenario(shop):
        await shop.cut_off("c", 3)
        turn = await shop.say("ask", "open", at="c")
        assert (await shop.http("c", f"POST /ai-sdk/open/{ADA}/stop", {})).json == {"tasks": [turn["task"]]}
        assert '"stopped"' in (await shop.http("c", f"GET /chat-stream/{turn['task']}")).text

    check(scenario, guarded)


def test_a_finished_answer_of_a_guarded_kind_is_read_in_the_minority():
    async def scenario(shop):
        turn = await shop.say("hi")
        await shop.cut_off("c")
        assert '"answer": "Bought."' in (await shop.http("c", f"GET /chat-stream/{turn['task']}")).text
        assert (await shop.http("c", f"POST /chat/reply/{ADA}", {"text": "hi", "key": "k"})).status == 200

    check(scenario, "kind")


# Streams

KEY = {"idempotency-key": "k"}
ANSWERS = {
    "completion": ("POST /v1/chat/completions", completion("slow"), KEY),
    "streamed completion": ("POST /v1/chat/completions", completion("slow", stream=True), KEY),
    "AI SDK": ("GET /ai-sdk/reply/{chat}/stream",),
    "browser module": ("GET /ai-sdk/reply/{chat}/stream?failover=true",),
    "AG-UI": ("POST /ag-ui/reply", agui_run()),
    "own page": ("GET /chat-stream/{task}",),
    "task": ("GET /stream/{task}",),
    "reminders": ("GET /chat-reminders/reply/{chat}",),
    "changes": ("GET /chat-reminders/reply/{chat}?changes=true",),
}
STOCK_CLIENTS = ("completion", "streamed completion", "AI SDK", "AG-UI")
END_MARKS = ("[DONE]", "RUN_FINISHED", "id: end", "Bought.")


@GUARDED
@pytest.mark.parametrize("is_owner", [True, False], ids=["owner", "other"])
@pytest.mark.parametrize("name", ANSWERS)
def test_a_stream_breaks_off_without_its_end_and_cancels_nothing(name, is_owner, guarded):
    if name == "AG-UI":
        pytest.importorskip("ag_ui")

    async def scenario(shop):
        turn = await shop.say("slow")
        lost = shop.owner(turn["task"]) if is_owner else other_than(shop.owner(turn["task"]))
        line, *rest = ANSWERS[name]
        reading = asyncio.create_task(shop.http(lost, line.format(chat=ADA, **turn), *rest))
        await anyio.sleep(0.3)
        await shop.cut_off(lost)
        assert reading.done()
        answer = reading.result()
        assert answer.status == (503 if name == "completion" else 200)
        assert not any(mark in answer.text for mark in END_MARKS)
        assert ("cut off" in answer.text) == (name in STOCK_CLIENTS)
        assert (await shop.http(lost, "GET /readyz")).status == 503
        assert shop.engine(lost).ledger.task(turn["task"]).cancel is None
        assert not any(shop.engine(lost).minority._watchers.values())
        assert '"answer": "Bought."' in (await shop.http(other_than(lost), f"GET /chat-stream/{turn['task']}")).text

    check(scenario, guarded)


@pytest.mark.parametrize("lost_way", ["out", "in"])
def test_a_stream_also_breaks_off_if_only_one_direction_is_cut(lost_way):
    async def scenario(shop):
        turn = await shop.say("wait")
        reading = asyncio.create_task(shop.http("c", f"GET /chat-stream/{turn['task']}"))
        await anyio.sleep(0.3)
        for other in "ab":
            shop.home.cut(*(("c", other) if lost_way == "out" else (other, "c")))
        await anyio.sleep(3)
        assert reading.done()
        assert [(await shop.http(at, f"GET /chat/reply/{ADA}")).status for at in "abc"] == [200, 200, 503]
        assert (await shop.http("c", "GET /readyz")).status == 503
        await shop.heal()
        assert await shop.turn("c") == turn

    check(scenario)


def test_the_majority_keeps_its_streams_and_a_restarted_replica_waits_instead_of_refusing():
    async def scenario(shop):
        turn = await shop.say("wait")
        reading = asyncio.create_task(shop.http("a", f"GET /chat-stream/{turn['task']}"))
        await shop.cut_off("c", 4)
        shop.home.heal()
        await anyio.sleep(4)
        shop.home.restart("b")
        assert await shop.turn("b") == turn
        await shop.http("b", "POST /signal", {"task": turn["task"], "name": "payment"})
        assert '"answer": "Bought."' in (await reading).text

    check(scenario)


@pytest.mark.parametrize("delay_s", [step / 500 for step in range(8)])
def test_an_answer_that_has_ended_is_that_of_the_majority(delay_s):
    async def scenario(shop):
        turn = await shop.say("slow")
        lost = shop.owner(turn["task"])
        reading = asyncio.create_task(shop.http(lost, f"GET /chat-stream/{turn['task']}"))
        while not shop.orders:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        await anyio.sleep(delay_s)
        await shop.cut_off(lost, 0.5)
        is_known = shop.engine(other_than(lost)).ledger.task(turn["task"]).done is not None
        assert is_known or "id: end" not in (await reading).text
        await reading

    check(scenario)


# Client


def test_a_client_goes_on_at_the_others():
    async def scenario(shop):
        turn = await shop.say("wait")
        lost = shop.owner(turn["task"])
        names = lost + other_than(lost)

        async def events():
            async with aclosing(shop.client(names).handle(turn["task"]).stream()) as stream:
                return [event async for event in stream]

        reading = asyncio.gather(events(), shop.client(names).handle(turn["task"]).result())
        await anyio.sleep(4)
        await shop.cut_off(lost, 0)
        with anyio.fail_after(TARGET_S):
            await shop.client(names).signal(turn["task"], "payment")
            emitted, result = await reading
        assert (emitted[-1], result) == ("Well, ", "Bought.")
        await shop.client(names).revoke_conversation_tokens("reply", ADA)
        assert await shop.client(names).delete_conversation("reply", ADA)
        assert (await shop.client(names).erase_conversation("reply", ADA, wait=0))["found"]

    check(scenario)


# Cells and followers


def test_another_cell_passes_the_break_on_and_then_forwards_to_the_majority():
    async def scenario(shop):
        await shop.begin("two", "def")
        await shop.split()
        turn = await shop.say("slow")
        request = ("POST /v1/chat/completions", completion("slow", stream=True), KEY)
        reading = asyncio.create_task(shop.http("a", *request))
        await anyio.sleep(0.3)
        lost = next(to for caller, to, line in reversed(shop.requests) if caller == "a" and "/v1/" in line)
        await shop.cut_off(lost)
        assert reading.done()
        assert "cut off" in reading.result().text
        answers = [await shop.http("a", *request) for _ in range(2)]
        assert [answer.status for answer in answers] == [503, 200]
        assert ("Bought." in answers[1].text, shop.orders) == (True, ["slow"])
        await shop.cut_off("a")
        assert (await shop.turn("a"))["task"] == turn["task"], "a chat of another cell does not depend on this one"

    check(scenario)


def test_a_follower_serves_chats_until_it_hears_no_member():
    async def scenario(shop):
        turn = await shop.say("wait")
        shop.home.nodes["x"] = Node("x", Disk(random.Random(1)), follow=True)
        shop.home.start("x")
        await shop.home.sure(lambda: shop.engine("x").dissemination.in_touch)
        await anyio.sleep(3)
        assert await shop.turn("x") == turn
        assert (await shop.http("x", f"POST /ai-sdk/reply/{ADA}/stop", {})).status == 409
        reading = asyncio.create_task(shop.http("x", f"GET /chat-stream/{turn['task']}"))
        await anyio.sleep(3)
        assert not reading.done()
        await shop.cut_off("x", 10)
        assert reading.done()
        assert (await shop.http("x", f"GET /chat/reply/{ADA}")).status == 503

    check(scenario)

"""A caller reaches everything through any replica, also while a split is under way."""

import asyncio
import itertools
import json
from collections import Counter
from urllib.parse import quote

import anyio
import pytest
from tests.agents import new_agent
from tests.simulation.cells.chatting import MOVING, STAYING
from tests.simulation.cells.deployment import AGENT
from tests.simulation.cells.two_cells import ADMIN, TwoCells
from tests.simulation.chats.keeping import holders

from actonce import NonRetryable, StreamReset
from actonce.client.cells import CellSession
from actonce.client.session import Session
from actonce.core.cells import Phase, slot_of
from actonce.core.errors import ConfigError, NotConfirmed, NotSettled, WrongState
from actonce.core.user_keys import user_prefix
from actonce.features.cells.split import Split
from actonce.server.http.chats.messages import ACTED_NOTICE
from actonce.server.http.chats.retries import Attempt
from actonce.server.http.visit import Hop, Visit
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce_transports import HttpRequest

ADA, BOB = MOVING[:2]
EVE = STAYING[0]


class Site(TwoCells):
    def __init__(self, **options):
        super().__init__(self._agent, **options)
        self.tasks = set()
        self.failing = set()

    def _agent(self, world, feed):
        agent = new_agent(AGENT)
        agent.sink("room", FeedSink(feed, world))

        async def answer(ctx, message):
            text = message["text"]
            self.tasks.add((text, ctx.task))
            ctx.emit("re: ")
            await anyio.sleep(20 if text.startswith("slow") else 0.3)
            if text == "wait":
                text = await ctx.wait_for("go")
            if text in self.failing:
                raise NonRetryable("the provider is down")
            await ctx.post("room", {"text": text})
            ctx.emit(text)
            return f"re: {text}"

        agent.task("plain")(answer)
        agent.task("chat", conversation=lambda message: message["chat"])(answer)
        agent.task("open", conversation=lambda message: message["chat"])(answer)
        agent.chat("chat", stop_on_close=True, manage=True)
        agent.chat("open", history="client")
        agent.webhook("events", kind="chat", id_field="text")
        return agent

    async def complete(self, name, text, *, model="chat", **more):
        body = {"model": model, "messages": [{"role": "user", "content": text}], **more}
        return await self.http(name, "POST /v1/chat/completions", body)

    async def reach(self, phase):
        slots = self.engine("a").cell.slots
        await self.home.until(lambda: slots.layout and slots.layout.move and slots.layout.move.phase is phase, 30)


def run(scenario, *, split=True, **options):
    async def main():
        site = await Site(**options).begin(split=split)
        await scenario(site)
        assert site.failures == []

    simulate(main)


def said(person, text):
    return {"chat": person, "text": text}


async def collect(events):
    return [event async for event in events]


@pytest.fixture
def slow_switch(monkeypatch):
    """A split waits three seconds between its last copy and the switch."""
    copy = Split._finish_copy

    async def slowly(*arguments):
        await copy(*arguments)
        await anyio.sleep(3)

    monkeypatch.setattr(Split, "_finish_copy", slowly)


@pytest.mark.parametrize(("entry", "person"), [("a", ADA), ("d", EVE)])
def test_a_conversation_is_reached_through_the_other_cell(entry, person):
    async def scenario(site):
        client = site.client(entry)
        task = (await client.submit("chat", said(person, "wait"), key="1")).id
        assert (await client.conversation("chat", person))["current_turn"] == task
        assert await client.signal(task, "go", "hi")
        assert await client.result(task) == "re: hi"
        assert await collect(client.stream(task)) == ["re: ", "hi"]
        assert await client.status(task) == "done"
        assert await client.explain("chat/unknown") is None
        later = asyncio.create_task(client.result("chat/hook"))
        await anyio.sleep(3)
        hooks = [await site.http(name, "POST /hook/events", said(person, "hook")) for name in "ad"]
        assert [one.status for one in hooks] == [202, 200]
        assert await later == "re: hook"
        ui = {"id": person, "messages": [{"id": "1", "role": "user", "parts": [{"type": "text", "text": "ui"}]}]}
        assert '"finish"' in (await site.http(entry, "POST /ai-sdk/chat", ui)).text
        reopened = (await site.http(entry, f"GET /ai-sdk/chat/{person}/messages")).json
        assert reopened["messages"][-2]["id"] == "1"
        assert len((await site.http(entry, f"GET /tasks?conversation=chat/{person}")).json) == 3
        await client.schedule("daily", "chat", said(person, "hello"), every="1d", conversation=f"chat/{person}")
        assert len((await client.export_conversation("chat", person))["schedules"]) == 1
        erased = await client.erase_conversation("chat", person)
        assert (erased["found"], erased["pending"]) == (True, [])
        assert await client.schedules() == []

    run(scenario)


def test_a_forwarded_request_has_only_its_callers_rights():
    async def scenario(site):
        client = site.client("a")
        token = await client.conversation_token("chat", ADA)
        task = (await site.http("a", f"POST /chat/chat/{ADA}", {"text": "hi"}, token)).json["task"]
        assert '"re: hi"' in (await site.http("b", f"GET /chat-stream/{task}", token=token)).text
        for other in (BOB, EVE):
            assert (await site.http("a", f"GET /chat/chat/{other}?cell=home", token=token)).status == 403
        await client.revoke_conversation_tokens("chat", ADA)
        assert (await site.http("a", f"GET /chat/chat/{ADA}", token=token)).status == 401

    run(scenario)


def test_a_user_keeps_the_list_the_revocations_and_the_erasure_after_a_split():
    async def scenario(site):
        client = site.client("a")
        users = [f"user-{number}" for number in range(4)]
        revoked = {user: await client.user_token("chat", user) for user in users}
        for user in users:
            await client.revoke_user_tokens("chat", user)
        tokens = {user: await client.user_token("chat", user) for user in users}

        async def say(entry, user, chat):
            task = (await site.http(entry, f"POST /chat/chat/{chat}", {"text": user}, tokens[user])).json["task"]
            assert f'"re: {user}"' in (await site.http(entry, f"GET /chat-stream/{task}", token=tokens[user])).text
            return task

        tasks = {user: await say("a", user, chat) for user, chat in itertools.product(users, "123")}
        await site.split()
        owners = site.engine("a").cell.slots.layout.owners
        assert {owners[slot_of(f"chat/{user_prefix(user)}")] for user in users} == {"home", "two"}
        for user, entry in itertools.product(users, "ad"):
            await say(entry, user, entry)
            listed = (await site.http(entry, "GET /chat/chat?limit=4", token=tokens[user])).json["chats"]
            assert [(chat["id"], chat["title"]) for chat in listed] == [
                (one, user) for one in "da321"[entry == "a" :][:4]
            ]
            assert (await site.http(entry, "GET /chat/chat", token=revoked[user])).status == 401
            for other in set(users) - {user}:
                assert (await site.http(entry, f"GET /chat-stream/{tasks[other]}", token=tokens[user])).status == 403
        for user in users:
            erased = await client.erase_user("chat", user, wait=60)
            assert (erased["found"], (await client.user_erasure("chat", user))["pending"]) == (True, [])
            assert (await site.http("d", "GET /chat/chat", token=tokens[user])).status == 401
            assert (await site.http("b", f"GET /chat/chat?user={user}")).json["chats"] == []

    run(scenario, split=False)


def talk_during_a_split(seed, ways=("openai", "chat", "plain")):
    async def scenario(site):
        sent = []

        async def talk(person, way):
            for number in itertools.takewhile(lambda _: not split.done(), itertools.count()):
                text, entry = f"{person}-{way}-{number}", site.network.rng.choice("ab")
                sent.append(text)
                if way == "openai":
                    answer = await site.complete(entry, text, user=person)
                else:
                    accepted = await site.http(entry, "POST /submit", {"kind": way, "payload": said(person, text)})
                    assert accepted.status == 202, accepted.text
                    answer = await site.http(entry, f"GET /result/{accepted.json['task']}?wait=30")
                assert f're: {text}"' in answer.text

        split = asyncio.create_task(site.split())
        await asyncio.gather(split, *(talk(one, way) for one in (ADA, BOB) for way in ways))
        await anyio.sleep(5)
        assert Counter(text for text, _ in site.tasks) == Counter(sent)
        assert any(to in "de" and "/v1/" in line for _, to, line in site.requests)

    run(scenario, split=False, seed=seed)


@pytest.mark.seeds(quick=[1], soak=range(2, 40))
@pytest.mark.draws_modes
def test_callers_without_keys_or_retries_see_only_a_pause(seed):
    talk_during_a_split(seed)


@pytest.mark.slow
def test_a_request_that_loses_its_identity_is_caught(bug_patch, monkeypatch):
    bug_patch.setattr(Visit, "identity", lambda one: Hop(one.hop.epoch, one.queries.new_id(), one.queries.wall()))
    monkeypatch.setattr(Attempt, "_note_unheard", lambda one: None)  # which would find the first turn as well
    with pytest.raises(AssertionError, match="Counter"):
        talk_during_a_split(1, ways=["openai"])


def test_a_forwarded_request_outlives_the_replica_that_took_it():
    async def scenario(site):
        answer = asyncio.create_task(site.complete("a", "slow", user=ADA))
        await anyio.sleep(1)
        site.two.kill(site.requests[-1][1])
        assert "re: slow" in (await answer).text
        assert len(site.tasks) == 1

    run(scenario)


def test_an_ag_ui_run_is_forwarded():
    pytest.importorskip("ag_ui")

    async def scenario(site):
        body = {"threadId": ADA, "runId": "1", "messages": [{"id": "1", "role": "user", "content": "hi"}]}
        assert "RUN_FINISHED" in (await site.http("a", "POST /ag-ui/chat", body)).text
        await site.two.quiet()  # the turn may have ended on another replica than d
        assert "re: hi" in (await site.http("d", f"GET /chat/chat/{ADA}")).text

    run(scenario)


def test_waits_and_streams_follow_their_task():
    async def scenario(site):
        handle = await site.client("a").submit("chat", said(ADA, "slow"))
        readers = asyncio.gather(
            site.http("b", f"GET /result/{handle.id}?wait=60"),
            collect(handle.stream()),
            site.complete("a", "slow too", user=BOB, stream=True),
        )
        await anyio.sleep(1)
        await site.split(pause_s=2)
        result, events, completion = await readers
        assert result.json["result"] == "re: slow"
        assert [StreamReset if isinstance(one, StreamReset) else one for one in events] == [
            *("re: ", StreamReset, "re: ", "slow")
        ]
        assert "has moved" in json.loads(completion.text.rpartition("data: ")[2])["error"]["message"]
        await anyio.sleep(5)
        assert "re: slow too" in (await site.http("a", f"GET /chat/chat/{BOB}")).text

    run(scenario, split=False)


def test_a_key_in_two_cells_never_gives_anothers_result():
    async def scenario(site):
        client = site.client("a")
        handles = [await client.submit("chat", said(one, one), key="1") for one in (ADA, EVE)]
        assert [await one.result() for one in handles] == [f"re: {ADA}", f"re: {EVE}"]
        with pytest.raises(WrongState, match="several cells"):
            await client.result("chat/1")
        for hint in (f"conversation=chat/{ADA}", "cell=two"):
            assert (await site.http("a", f"GET /result/chat/1?{hint}")).json["result"] == f"re: {ADA}"
        assert (await site.http("a", f"GET /result/chat/1?conversation=chat/{BOB}")).status == 404
        assert (await site.http("a", "GET /result/chat/1?slot=256")).status == 400
        site.unreachable |= {"d", "e"}
        assert (await site.http("a", "GET /result/chat/1")).status == 503

    run(scenario)


def test_a_cell_that_is_down_stops_no_other():
    async def scenario(site):
        client = site.client("a")
        for down in "de":
            site.unreachable = {down}
            assert (await site.complete("a", "hi", user=ADA)).status == 200
        site.unreachable = {"d", "e"}
        assert (await site.complete("a", "hi", user=ADA)).status == 503
        assert await (await client.submit("chat", said(EVE, "hi"), key="1")).result() == "re: hi"
        for _ in range(4):
            task = (await site.http("a", "POST /submit", {"kind": "plain", "payload": {"text": "hi"}})).json["task"]
            assert await client.result(task) == "re: hi"
        assert (await site.http("a", "GET /conversations")).status == 503
        with pytest.raises(NotSettled, match="cell two"):
            await client.control("pause")
        with pytest.raises(NotConfirmed) as caught:
            await client.control("halt")
        assert caught.value.missing == ("cell two",)

    run(scenario)


def test_a_stale_layout_costs_a_hop():
    async def scenario(site):
        await site.add("three", "g")
        for name in "ab":
            site.engine(name).cell.directory_read = lambda layout: None
        await site.split("two", "three")
        for number in range(12):
            assert "re: hi" in (await site.complete("a", "hi", user=f"u{number}")).text
        assert {caller for caller, to, _ in site.requests if to == "g"} in ({"d"}, {"e"})
        with pytest.raises(NotConfirmed):
            await site.client("a").control("halt")

    run(scenario)


def test_a_client_goes_straight_to_the_cell():
    async def scenario(site):
        client = site.client("a", CellSession)
        await client.status()
        assert await (await client.submit("chat", said(ADA, "hi"), conversation=ADA)).result() == "re: hi"
        assert {caller for caller, _, _ in site.requests} == {"user"}

    run(scenario)


def test_what_belongs_to_the_agent_concerns_all_cells():
    async def scenario(site):
        client = site.client("d")
        people = sorted(f"chat/{one}" for one in (*MOVING, *STAYING))
        for hours, one in enumerate(people, 1):
            await client.submit("chat", said(one[5:], "wait"))
            await client.schedule("s", "chat", said(one[5:], "hi"), at=4e9 + 3600 * hours, conversation=one)
        assert [row["conversation"] for row in await client.conversations(after=people[0], limit=4)] == people[1:5]
        assert [row["conversation"] for row in await client.schedules(limit=5)] == people[:5]
        assert len((await site.http("d", "GET /conversations?cell=home")).json) == len(STAYING)
        assert (await site.http("d", "GET /status?cell=nowhere")).status == 404
        await site.http("d", "POST /memory/note", {"value": 1})
        assert (await site.client("a").recall("note"))["value"] == 1
        assert (await client.control("halt")).confirmed == ("a", "b", "d", "e")
        assert (await client.control("pause", replica="a")).switch.mode == "pause"
        made = (await site.http("d", "POST /tokens", {"scopes": ["read"]})).json
        assert (await site.http("a", "GET /status", token=made["token"])).status == 200
        await site.http("a", f"DELETE /tokens/{made['id']}")
        assert (await site.http("e", "GET /status", token=made["token"])).status == 401

    run(scenario)


@pytest.mark.usefixtures("slow_switch")
def test_no_command_slips_past_the_last_copy():
    async def scenario(site):
        old = (await site.http("a", "POST /tokens", {"scopes": ["read"]})).json
        split = asyncio.create_task(site.split())
        await site.reach(Phase.FROZEN)
        await anyio.sleep(2)
        halt, new, *_ = await asyncio.gather(
            site.client("a").control("halt"),
            site.http("a", "POST /tokens", {"scopes": ["read"]}),
            site.http("a", f"DELETE /tokens/{old['id']}"),
            split,
        )
        assert halt.confirmed == ("a", "b", "d", "e")
        assert [(await site.http("e", "GET /status", token=one["token"])).status for one in (old, new.json)] == [
            401,
            200,
        ]

    run(scenario, split=False)


def test_an_erasure_is_pending_while_its_slot_moves():
    async def scenario(site):
        client = site.client("a")
        await (await client.submit("chat", said(ADA, "private"))).result()
        split = asyncio.create_task(site.split())
        await site.reach(Phase.SWITCHED)
        split.cancel()
        assert (await client.erase_conversation("chat", ADA, wait=20))["pending"] == ["cell home"]
        await site.split()
        assert (await client.erasure("chat", ADA))["pending"] == []

    run(scenario, split=False)


def test_turns_that_failed_before_a_split_are_replaced_in_their_new_cell():
    async def scenario(site):
        site.failing = {ADA, BOB, EVE, "unnamed"}
        for person in (ADA, BOB, EVE):
            assert (await site.complete("a", person, user=person)).status == 500
        await site.split()
        assert (await site.complete("a", "unnamed", model="open")).status == 500
        site.failing = set()
        for entry, person in (("a", ADA), ("d", EVE)):
            assert (await site.complete(entry, person, user=person)).status == 200
        assert (await site.complete("d", "unnamed", model="open")).status == 200
        rows = (await site.http("a", "GET /select/retry?all=true")).json["rows"]
        assert [row["conversation"] for row in rows] == [f"chat/{BOB}"]

    run(scenario, split=False)


def test_regenerating_in_an_unnamed_chat_acts_once():
    async def scenario(site):
        assert "re: buy" in (await site.complete("a", "buy", model="open")).text
        for entry in "abdeabde":
            answer = await site.complete(entry, "buy", model="open")
            assert ACTED_NOTICE in answer.json["choices"][0]["message"]["content"]

    run(scenario)


@pytest.mark.parametrize(("user", "status"), [(ADA, 200), (None, 400)])
def test_the_retry_after_a_timeout_finds_its_turn_through_any_cell(user, status):
    async def scenario(site):
        for entry in "ade":
            with anyio.move_on_after(2):
                await site.complete(entry, "slow", user=user)
            await anyio.sleep(1)
        assert ((await site.complete("b", "slow", user=user)).status, len(site.tasks)) == (status, 1)

    run(scenario)


@pytest.mark.parametrize("session", [Session, CellSession])
def test_a_user_and_a_backend_rename_and_delete_chats_through_either_cell(session):
    async def scenario(site):
        client = site.client("a", session)
        users = [f"user-{number}" for number in range(4)]
        tokens = {user: await client.user_token("chat", user) for user in users}
        for user, chat in itertools.product(users, ("own", "a/b c?", "kept")):
            text = "hi" if chat == "kept" else "my passport"
            assert (await site.http("a", f"POST /chat/chat/{quote(chat)}", {"text": text}, tokens[user])).status == 202
        await anyio.sleep(2)
        await site.split()
        owners = site.engine("a").cell.slots.layout.owners
        assert {owners[slot_of(f"chat/{user_prefix(user)}")] for user in users} == {"home", "two"}
        for user, token in tokens.items():
            assert (await site.http("d", "POST /chat-title/chat/own", {"title": "a passport"}, token)).status == 200
            assert (await site.http("d", "DELETE /chat/chat/own", token=token)).status == 200
            assert [await client.delete_chat("chat", user, "a/b c?") for _ in range(2)] == [True, False]
            assert [await client.rename_chat("chat", user, chat, "Tea") for chat in ("kept", "own")] == [True, False]
            listed = (await site.http("b", "GET /chat/chat", token=token)).json["chats"]
            assert [(chat["id"], chat["title"]) for chat in listed] == [("kept", "Tea")]
        with pytest.raises(ConfigError, match="manage=True"):
            await client.delete_chat("open", users[0], "kept")
        await anyio.sleep(20)
        assert holders(site.home, "passport") + holders(site.two, "passport") == []

    run(scenario, split=False)


def test_a_large_answer_of_another_cell_is_relayed_and_not_kept():
    async def scenario(site):
        url = "data:image/png;base64," + "A" * 400_000
        message = {"id": "1", "role": "user", "parts": [{"type": "file", "mediaType": "image/png", "url": url}]}
        assert '"finish"' in (await site.http("a", "POST /ai-sdk/chat", {"id": ADA, "messages": [message]})).text
        entry = site.apis[site.engine("a")]
        path = f"/ai-sdk/chat/{ADA}/messages"
        response = await entry(HttpRequest("GET", path, {}, {"authorization": f"Bearer {ADMIN}"}, b"", False))
        body = b"".join([part async for part in response.stream])
        assert json.loads(body)["messages"][0] == message
        assert (response.headers["content-length"], response.headers["cache-control"]) == (str(len(body)), "no-store")
        assert all(api.budget.free_bytes == api.budget.pool_bytes for api in site.apis.values())

    run(scenario)

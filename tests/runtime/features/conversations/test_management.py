"""Listing, reading and deleting conversations, over HTTP and from the command line; and their expiry."""

import json
from functools import partial

import anyio.to_thread
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.runtime.server.http_api import JSON, Api
from tests.simulation.conversations.conversing import HOUR_S, Chat

from actonce import LAN, PayloadInvalid, Replica
from actonce.cli.main import commands
from actonce.core.settings import EAGER_ARCHIVE
from actonce.features.memory.scopes import scope_of


def test_turns_over_http():
    def hooks(agent, world):
        agent.webhook("plain", kind="chat", id_header="x-id")
        agent.webhook("own", kind="chat", id_header="x-id", conversation=lambda event: event["room"])

    async def scenario():
        chat = Chat("ab", extend=hooks)
        await chat.form()
        api = Api(chat)
        post = partial(api.ask, "POST", headers=JSON)
        assert (await post("/submit", {"kind": "chat", "payload": {"chat": 7, "n": 0}}))[0] == 202
        assert (await post("/submit", {"kind": "chat", "payload": {"n": 1}, "conversation": 7}))[0] == 202
        assert (await post("/hook/plain", {"chat": 7, "n": 2}, headers={**JSON, "x-id": "2"}))[0] == 202
        assert (await post("/hook/own", {"room": 7, "n": 3}, headers={**JSON, "x-id": "3"}))[0] == 202
        await chat.settle()
        written = chat.engine("a").ledger.next_clock
        refused = (400, {"error": "the conversation function of 'chat' raised KeyError: 'chat'"})
        assert await post("/submit", {"kind": "chat", "payload": {}}) == refused
        assert await post("/hook/plain", {}, headers={**JSON, "x-id": "4"}) == refused
        assert (await post("/submit", {"kind": "chat", "payload": {}, "conversation": {}}))[0] == 400
        assert chat.engine("a").ledger.next_clock == written
        status, found = await api.ask("GET", "/conversations/chat/7")
        assert (status, found["last_turn"], found["memory"]["history"]["value"]) == (200, "chat/own:3", [0, 1, 2, 3])
        assert (await api.ask("GET", "/conversations/chat/8"))[0] == 404
        assert (await api.ask("GET", "/conversations/chat"))[0] == 400

    run(scenario)


def test_failed_and_interrupted_turns_stay_readable():
    async def scenario():
        chat = Chat("ab", settings=EAGER_ARCHIVE, interrupt=lambda message: message["n"] == 1)
        await chat.form()
        chat.broken_turns.add(1)
        await chat.say("a", 0, work_s=9)
        await chat.say("a", 1)
        await chat.settle()
        api = Api(chat)
        _, found = await api.ask("GET", "/conversations/chat/7")
        assert (found["last_turn"], found["memory"]) == (None, {})
        assert [(one["cause"], one["error"], one["messages"][0]["n"]) for one in found["failures"]] == [
            ("interrupted", "it was interrupted by chat/1", 0),
            ("error", "ValueError: this turn fails", 1),
        ]
        assert [row["task"] for row in (await api.ask("GET", "/dead"))[1]] == ["chat/1"]
        await chat.say("a", 2)
        await chat.settle()
        assert (await api.ask("GET", "/conversations/chat/7"))[1]["failures"] == found["failures"]
        assert (await api.ask("DELETE", "/conversations/chat/7"))[0] == 200
        assert (await api.ask("GET", "/conversations/chat/7"))[0] == 404

    run(scenario)


def test_the_listing_is_paged_and_includes_a_first_turn_that_still_runs():
    async def scenario():
        chat = Chat("a", settings=EAGER_ARCHIVE)
        await chat.form()
        for number in range(5):
            chat.key = f"k/{number}"
            await chat.say("a", number, work_s=100.0 * (number % 2))
        await chat.lapse(1.0)
        pages = []
        after = ""
        while rows := (await Api(chat).ask("GET", "/conversations", query={"limit": "2", "after": after}))[1]:
            pages.append([(row["key"], row["open_turns"]) for row in rows])
            after = rows[-1]["conversation"]
        assert pages == [[("k/0", 0), ("k/1", 1)], [("k/2", 0), ("k/3", 1)], [("k/4", 0)]]
        assert await Api(chat).ask("GET", "/conversations", query={"kind": "cha"}) == (200, [])

    run(scenario)


@pytest.mark.parametrize(
    "left_s",
    [
        pytest.param(5.0, id="cancelled"),
        # A guarded deletion first asks the majority, and the turn would end meanwhile.
        pytest.param(0.1, id="commits before it reads the cancellation", marks=pytest.mark.modes(guard="available")),
    ],
)
def test_a_deletion_that_races_with_a_turn_leaves_nothing(left_s):
    async def scenario():
        chat = Chat(settings=EAGER_ARCHIVE)
        await chat.form(ranking="bca")
        await chat.say("a", 0)
        await chat.say("a", 1, work_s=1.0 + left_s)
        await chat.runs(1, "b")
        await chat.say("a", 2, work_s=5.0)
        await chat.lapse(1.0)
        chat.network.slow_peers_s["a"] = 0.2
        engine, outcomes = chat.engine("a"), []
        engine.erasures.starting.subscribe(lambda *_: outcomes.append(engine.ledger.task("chat/1").done))
        answer = await Api(chat).ask("DELETE", f"/conversations/chat/{chat.key}")
        assert answer == (200, {"conversation": f"chat/{chat.key}", "cancelled": 2})
        assert [done.ok for done in outcomes] == [left_s < 1]
        assert [chat.items(name) for name in "abc"] == [[], [], []]
        assert await Api(chat).ask("GET", "/conversations") == (200, [])
        assert (await Api(chat).ask("DELETE", f"/conversations/chat/{chat.key}"))[0] == 404
        await chat.say("c", 3)
        await chat.expect([3])

    run(scenario)


def test_a_deletion_takes_every_name_of_every_type():
    def extend(agent, world):
        @agent.task("fill", conversation=lambda key: key)
        async def fill(ctx, key):
            for number in range(150):
                ctx.conversation[f"r{number:03}"] = number
            ctx.conversation.counter("c").add()
            ctx.conversation.map("m")["f"] = 1
            ctx.conversation.set("s").add("x")
            ctx.conversation.text("t").append("x")

    async def scenario():
        chat = Chat("a", extend=extend)
        await chat.form()
        for key in ("gone", "kept"):
            chat.submit("a", "fill", key, key)
        await chat.settle()
        api = Api(chat)
        assert (await api.ask("DELETE", "/conversations/fill/gone"))[0] == 200
        memory = chat.engine("a").memory
        assert not any(memory.shapes(name) for name, _ in memory.store.names(scope_of("fill/gone")))
        assert not memory.texts.read(scope_of("fill/gone") + "t").text
        first = (await api.ask("GET", "/conversations/fill/kept"))[1]
        rest = (await api.ask("GET", "/conversations/fill/kept", query={"after": first["next"]}))[1]
        assert len(first["memory"] | rest["memory"]) == 154

    run(scenario)


@pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["in the document", "archived"])
def test_an_idle_conversation_expires_whatever_its_owners_clock_says(settings):
    async def scenario():
        chat = Chat(settings=settings, conversation_idle=2.0)
        chat.skew("a", HOUR_S)
        await chat.form(ranking="abc")
        await chat.say("b", 0)
        await chat.lapse(1.5)
        await chat.say("b", 1, work_s=3.0)
        await chat.expect([0, 1])
        await chat.lapse(1.0)
        assert chat.items() == [0, 1]
        await chat.lapse(1.5)
        assert chat.items("c") == []
        assert await Api(chat).ask("GET", "/conversations") == (200, [])
        await chat.say("b", 2)
        await chat.expect([2])

    run(scenario)


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_python_api_and_the_commands(tmp_path):
    agent = new_agent("kevin")

    @agent.task("chat")
    async def chat(ctx, texts):
        for text in texts:
            ctx.conversation.list("history").append(text)

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:

        async def cli(*words):
            invoke = partial(CliRunner().invoke, commands, [*words, "--at", replica.address])
            return await anyio.to_thread.run_sync(invoke)

        key = "../ü?#"
        for texts in (["é\x9b" * 9000], [1] * 500, [2] * 500):
            await (await replica.submit("chat", texts, conversation=key)).result(60)
        assert (await cli("submit", "chat", '["last"]', "--conversation", key, "--wait", "60")).exit_code == 0
        assert [row["key"] for row in await replica.conversations("chat")] == [key]
        page = (await replica.conversation("chat", key))["memory"]["history"]
        assert (len(page["value"]), page["value"][0]) == (1000, "é\x9b" * 9000)
        rest = await replica.conversation("chat", key, name="history", after=page["next"])
        assert rest["memory"]["history"]["value"] == [2, "last"]
        assert key in (await cli("conversations", "list")).output
        shown = (await cli("conversations", "show", "chat", key)).output
        assert shown.endswith('  2\n  "last"\n')
        assert "é\\u009b" in shown
        whole = json.loads((await cli("conversations", "show", "chat", key, "--json")).output)
        assert len(whole["memory"]["history"]["value"]) == 1002
        assert "is deleted" in (await cli("conversations", "delete", "chat", key)).output
        assert "no conversation" in (await cli("conversations", "show", "chat", key)).output
        assert await replica.conversation("chat", key) is None
        assert not await replica.delete_conversation("chat", key)
        with pytest.raises(PayloadInvalid):
            await replica.conversations(limit=0)

"""Which task is a turn, when it is due, and what it may do."""

from dataclasses import dataclass
from uuid import UUID

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.conversations.conversing import Chat

from actonce import Concurrency, ConfigError, Item, KeyReused, PayloadInvalid
from actonce.core.values.payloads import pack_payload
from actonce.facade.queries import Queries
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import paced
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_conversation
from actonce_crdt import unpack_value


def test_a_failing_turn_writes_nothing_and_keeps_the_head_only_for_its_retries():
    async def scenario():
        chat = Chat("a", retries=2)
        await chat.form()
        chat.broken_turns.add(1)
        for number in range(3):
            await chat.say("a", number)
        await chat.expect([0, 2])
        assert [number for number, _ in chat.started] == [0, 1, 1, 1, 2]

    run(scenario)


@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_cancelled_turn_ends_at_once_wherever_it_stands(guard):
    async def scenario():
        chat = Chat(guard=guard)
        await chat.form(ranking="abc")
        for number in range(3):
            await chat.say("b", number, work_s=0.01 if number else 30.0)
        await chat.runs(0, "a")
        chat.cancel("b", "chat/1")
        await chat.ended(1)
        assert chat.started == [(0, "a")]
        waiting = Queries(chat.engine("b")).explain("chat/2")
        assert waiting["state"] == "held"
        assert waiting["held"].startswith("waits for chat/0, the current turn")
        assert waiting["owner_now"] == "a"
        chat.cancel("c", "chat/0")
        await chat.expect([2])
        assert chat.started == [(0, "a"), (2, "a")]

    run(scenario)


def test_delayed_turns_join_the_queue_when_they_are_due():
    async def scenario():
        chat = Chat("a")
        await chat.form()
        await chat.say("a", 0, terms={"delay": 0.5})
        await chat.say("a", 1, terms={"after": ["chat/3"]})
        await chat.say("a", 2, work_s=1.0)
        await chat.say("a", 3, terms={"priority": -5})
        await chat.say("a", 4, terms={"priority": 5})
        await chat.expect([2, 3, 4, 0, 1])

    run(scenario)


def test_conversations_run_in_parallel_and_have_their_own_memory():
    async def scenario():
        chat = Chat()
        await chat.form()
        for number in range(8):
            chat.key = str(number)
            await chat.say("a", number, work_s=2.0)
        await chat.sure(lambda: len(chat.started) == 8)
        assert chat.engine("a").ledger.task("chat/0").done is None
        await chat.expect([7])
        assert len({name for _, name in chat.started}) > 1
        assert await paced(Queries(chat.engine("a")).memory_names(prefix="", limit=10)) == []

    run(scenario)


def test_a_sync_handler_has_every_type_beside_the_agents_memory():
    agent = new_agent("kevin")
    longest = "n" * 200

    @agent.task("chat", conversation=lambda message: message)
    def chat(ctx, message):
        mine = ctx.conversation
        found = [mine.key, mine.get("mood"), mine.counter("n").value, str(mine.text("notes")), list(mine.set(longest))]
        mine["mood"] = "private"
        ctx.memory["mood"] = "shared"
        mine.counter("n").add()
        mine.text("notes").append("x")
        mine.set(longest).add("m" * 256)
        return found

    async def scenario():
        chat = Chat("a", extend=lambda made, world: made.tasks.update(agent.tasks))
        await chat.form()
        for number, key in enumerate([7, "7", "k" * 200]):
            chat.submit("a", "chat", key, str(number))
        await chat.settle()
        assert chat.result(0) == ["7", None, 0, "", []]
        assert chat.result(1) == ["7", "private", 1, "x", ["m" * 256]]
        assert chat.result(2) == ["k" * 200, None, 0, "", []]

    run(scenario)


def test_a_task_without_a_conversation_is_told_how_to_get_one():
    agent = new_agent("kevin")

    @agent.task("plain", retries=0)
    async def plain(ctx, payload):
        return ctx.conversation.key

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        ok, error = await lab.outcome("plain")
        assert not ok
        assert "belongs to no conversation: submit it with conversation=KEY" in error

    run(scenario)


def test_children_are_turns_and_a_turn_cannot_gather_its_own_successor():
    def extend(agent, world):
        @agent.task("parent", conversation=lambda payload: payload)
        async def parent(ctx, payload):
            if ctx.task.endswith("#1"):
                return "ran"
            children = [await ctx.spawn("chat", {"chat": "other", "n": n}, conversation=7, key=str(n)) for n in (0, 1)]
            assert await ctx.gather(*children) == [[], [0]]
            later = await ctx.spawn("parent", payload)
            with pytest.raises(PayloadInvalid, match="a later turn of its own conversation"):
                await ctx.gather(later)
            return "refused"

    async def scenario():
        chat = Chat("ab", extend=extend)
        await chat.form()
        chat.submit("a", "parent", "p", "0")
        await chat.settle()
        assert chat.items() == [0, 1]
        assert all(chat.engine("a").ledger.task(task).done.ok for task in ("parent/0", "parent/parent/0>#1"))

    run(scenario)


def test_a_replica_without_the_kind_neither_owns_nor_blocks_turns():
    async def scenario():
        chat = Chat(extend=lambda agent, world: world.name == "a" and agent.tasks.pop("chat"))
        await chat.form(ranking="abc")
        for number in range(3):
            await chat.say("c", number)
        await chat.expect([0, 1, 2])
        assert {name for _, name in chat.started} == {"b"}

    run(scenario)


def test_a_key_cannot_move_to_another_conversation():
    async def scenario():
        chat = Chat("a")
        await chat.form()
        await chat.say("a", 0)
        answers = []
        payload = pack_payload("it", {"chat": "7", "n": 0})
        chat.engine("a").intake.submit("chat", payload, "0", answers.append, Terms(conversation="chat/8"))
        assert isinstance(answers[0], KeyReused)

    run(scenario)


def agent_with(**options):
    agent = new_agent("kevin")
    agent.task("chat", **options)(lambda ctx, message: None)
    return agent


def conversation_of(agent, payload, key=None):
    return with_conversation(Terms(), agent, "chat", pack_payload("it", payload), key).conversation


def test_keys():
    agent = agent_with(conversation=lambda message: message["chat"])
    assert conversation_of(agent, {"chat": -5}) == "chat/-5"
    assert conversation_of(agent, {"chat": "Ωμέγα/1"}) == "chat/Ωμέγα/1"
    assert conversation_of(agent, {}, 0) == "chat/0"
    assert conversation_of(agent, {}, UUID(int=1)) == f"chat/{UUID(int=1)}"
    assert conversation_of(agent_with(), {}) == ""
    with pytest.raises(PayloadInvalid, match="the conversation function of 'chat' raised KeyError: 'chat'"):
        conversation_of(agent, {})
    for key in (None, "", "a\nb", "k" * 201, 1.5, True, ["a"]):
        with pytest.raises(PayloadInvalid, match="conversation"):
            conversation_of(agent, {"chat": key})


async def async_key(message):
    return 1


@pytest.mark.parametrize(
    "options",
    [
        {"conversation": "chat_id"},
        {"conversation": async_key},
        {"conversation": lambda: 1},
        {"conversation": str, "placement": "local"},
        {"conversation_idle": "soon"},
    ],
)
def test_a_wrong_declaration_is_refused(options):
    with pytest.raises(ConfigError):
        agent_with(**options)


def test_a_local_kind_takes_no_explicit_key():
    with pytest.raises(PayloadInvalid, match="placement='local'"):
        conversation_of(agent_with(placement="local"), {}, "7")


def listener(agent, world):
    @agent.source
    async def hear(ctx):
        await ctx.submit("chat", {"chat": 7, "n": 0}, key="0")
        await ctx.submit("chat", {"n": 1}, key="1")
        await ctx.submit("chat", {"n": 2}, key="2", conversation=7)
        await anyio.sleep_forever()


def poll(agent, world):
    @agent.poll("1h", kind="chat")
    async def fetch(ctx, cursor):
        return [("0", {"chat": 7, "n": 0}), Item("1", {"n": 1}), Item("2", {"n": 2}, conversation=7)], 1


@pytest.mark.parametrize("source", [listener, poll])
def test_a_failing_key_function_leaves_a_dead_letter_and_the_source_goes_on(source):
    fallback = {}

    async def scenario():
        chat = Chat("ab", extend=source, conversation=lambda message: {**fallback, **message}["chat"])
        await chat.form()
        await chat.ended(1)
        await chat.ended(2)
        assert chat.items() == [0, 2]
        dead = await paced(Queries(chat.engine("a")).dead(Selection(limit=10)))
        assert [row["task"] for row in dead.rows] == ["chat/1"]
        assert chat.result(1) == "the conversation function of 'chat' raised KeyError: 'chat'"
        fallback["chat"] = 7
        chat.retry("a", 1)
        await chat.ended(1)
        assert chat.result(1) == [0, 2]

    run(scenario)


@pytest.mark.parametrize("source", [listener, poll])
@pytest.mark.parametrize("option", ["interrupt", "concurrency"])
def test_so_does_a_failing_predicate_or_concurrency_key(source, option, caplog):
    answers = {0: 0}

    def function(message):
        return answers[message["n"]]

    async def scenario():
        declared = {option: function if option == "interrupt" else Concurrency(1, function)}
        chat = Chat("ab", extend=source, conversation=lambda message: 7, **declared)
        await chat.form()
        await chat.ended(1)
        await chat.ended(2)
        assert chat.result(1).startswith(f"the {option} ")
        assert "is queued as an ordinary one" in caplog.text
        answers[1] = 0
        chat.retry("a", 1)
        await chat.ended(1)
        assert chat.items() == [0, 2, 1]

    run(scenario)


def test_an_item_still_unpacks_into_three_values():
    assert Item("k", 1, conversation=7) == ("k", 1, None)


def test_the_work_for_a_turn_does_not_grow_with_the_queue(monkeypatch):
    scans = []
    scan = Claims._scan
    monkeypatch.setattr(Claims, "_scan", lambda self, task, state: scans.append(task) or scan(self, task, state))

    async def scans_for_two_turns(queued):
        chat = Chat("a")
        await chat.form()
        for number in range(queued):
            chat.send("a", number, work_s=1.0)
        await chat.lapse(0.5)
        scans.clear()
        await chat.lapse(2.0)
        return len(scans)

    assert 0 < run(scans_for_two_turns, 5) == run(scans_for_two_turns, 200)


@dataclass
class Said:
    chat: int
    text: str


def test_the_next_message_has_the_payloads_type_in_a_sync_handler_and_may_be_large():
    def extend(agent, world):
        @agent.task("typed", conversation=lambda said: said.chat)
        def typed(ctx, said: Said):
            ctx.post("room", "?")
            return [len(ctx.next_message().text), ctx.next_message(timeout="1h").text]

    async def scenario():
        chat = Chat("ab", extend=extend)
        await chat.form()
        for number, text in enumerate(["hello", "x" * 40_000, "yes"]):
            chat.submit("b", "typed", Said(7, text), str(number))
            await chat.sure(lambda number=number: f"typed/{number}" in chat.acknowledged and bool(chat.feed.keys()))
        await chat.settle()
        assert unpack_value(chat.engine("a").ledger.task("typed/0").done.result) == [40_000, "yes"]

    run(scenario)

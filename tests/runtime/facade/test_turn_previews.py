"""Listings show the conversation of a turn and the start of its message."""

import json
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.runtime.facade.histories import ask, get
from tests.runtime.harness import Lab, run
from tests.simulation.waits.waiting import ARCHIVING, put_to_disk

from actonce import NonRetryable, SinkUnknown
from actonce.channels import Message
from actonce.core.values.payloads import pack_payload
from actonce.facade.status.previews import message_start
from actonce.server import large_values
from actonce.storage.eraser import Eraser
from actonce_crdt import unpack_value


@dataclass
class Ticket:
    account: int
    by: str
    question: str


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        ("  Where is\n\tmy <b>order</b>?", "Where is my <b>order</b>?"),
        ({"chat": "ada", "messages": [{"role": "user", "content": "earlier"}], "text": "now"}, "now"),
        (Message(id="1", chat="C1", text="hello", raw={"token": "long " * 50}), "hello"),
        (Ticket(7, "ada", "Größe 42?"), '{"question": "Größe 42?", "by": "ada", "account": 7}'),
        ({"text": 5}, '{"text": 5}'),
        ("é" * 120, "é" * 120),
        ("a\n" * 500, "a " * 59 + "a…"),
        ([1, 2], "[1, 2]"),
        (None, None),
    ],
    ids=range(9),
)
def test_the_start_of_a_message(payload, expected):
    assert message_start(unpack_value(pack_payload("the payload", payload))) == expected


async def lose_response():
    raise SinkUnknown("no response")


async def desk():
    agent = new_agent("desk")

    @agent.task("reply", conversation=lambda text: text.split()[0])
    async def reply(ctx, text):
        if "fails" in text:
            raise NonRetryable("no")
        if "waits" in text:
            await ctx.wait_for("approval")
        if "doubts" in text:
            await ctx.effect("bank", lose_response)
        ctx.conversation.counter("turns").add(1)
        return text.upper()

    @agent.task("job")
    async def job(ctx, text):
        pass

    lab = Lab(agent, settings=ARCHIVING)
    engine = await lab.form()
    await lab.sure(lambda: engine.ledger.is_founded)
    return lab, engine


async def say(engine, text, key):
    body = json.dumps({"kind": "reply", "payload": text, "key": key}).encode()
    assert (await ask(engine, "/submit", "POST", body)).status == 202


async def previews(engine, target):
    return {(row["conversation"], row["message"]) for row in await get(engine, target)}


def test_resident_dormant_and_archived_turns_show_until_they_are_erased(monkeypatch):
    async def scenario():
        lab, engine = await desk()
        texts = {"ada": "ada asks", "bob": "bob waits", "eve": "eve fails"}
        turns = {(f"reply/{name}", text) for name, text in texts.items()}
        for name, text in texts.items():
            await say(engine, text, name)
        assert await previews(engine, "/tasks") == turns
        await lab.outcome("job", "no turn")

        await put_to_disk(lab, "reply/bob")
        assert await previews(engine, "/tasks") == {*turns, (None, None)}
        assert await previews(engine, "/tasks?search=reply/") == turns
        assert await previews(engine, "/dead") == {("reply/eve", "eve fails")}
        assert not engine.ledger.state.tasks
        assert await previews(engine, "/conversations") >= turns - {("reply/eve", "eve fails")}

        monkeypatch.setattr(Eraser, "sweep", lambda self: None)
        for name in texts:
            assert (await ask(engine, f"/erasures/reply/{name}", "POST", b"{}")).status == 200
        for _ in ("before the sweep", "after it"):
            assert await previews(engine, "/tasks") | await previews(engine, "/dead") == {(None, None)}
            assert not any(message for _, message in await previews(engine, "/conversations"))
            monkeypatch.undo()
            await lab.lapse(1)

    run(scenario)


def test_doubts_and_overdue_tasks_show_their_turn():
    async def scenario():
        lab, engine = await desk()
        await say(engine, "ada doubts", "ada")
        await lab.lapse(5)
        assert await previews(engine, "/doubts") == {("reply/ada", "ada doubts")}

        body = json.dumps({"kind": "reply", "payload": "ada again", "key": "later", "conversation": "ada"}).encode()
        assert (await ask(engine, "/submit", "POST", body)).status == 202
        await lab.lapse(15)
        [row] = (await get(engine, "/status"))["overdue"]
        assert (row["conversation"], row["message"]) == ("reply/ada", "ada again")

    run(scenario)


def test_large_messages_are_read_within_what_results_leave_of_the_budget(monkeypatch):
    async def scenario():
        lab, engine = await desk()
        for name, size in (("ada", 20_000), ("bob", 20_000), ("eve", 200_000)):
            await say(engine, f"{name} " + "x" * size, name)
        await lab.lapse(2)
        for target in ("/tasks?search=reply/", "/conversations"):
            ada, _, eve = await get(engine, target)
            assert ada["message"] == "ada " + "x" * 115 + "…"
            assert eve["message"]["bytes"] > 200_000

        monkeypatch.setattr(large_values, "REPORT_BYTES_MAX", 50_000)
        ada, bob, _ = await get(engine, "/tasks?search=reply/")
        assert [(row["result"][:3], "$blob" in row["message"]) for row in (ada, bob)] == [("ADA", True), ("BOB", True)]

    run(scenario)

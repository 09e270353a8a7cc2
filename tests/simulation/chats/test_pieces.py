"""How a chat's reader joins the pieces of an answer, and what it never holds back."""

import asyncio
import json
from contextlib import aclosing
from itertools import pairwise

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import start

from actonce.mesh.wire.stream_messages import PAGE_EVENTS_MAX
from actonce.server.http import waking

LONG_PAUSE_S = 30.0
PROMPT_S = 0.3
"""Enough for messages and the disk, and less than any timer that could end a wait in place of its event."""


def now():
    return asyncio.get_running_loop().time()


async def timed_events(handler, *, is_relayed, until="end"):
    """The events of a turn up to one of this type, each with the time at which it came."""
    user = await start(handler, "ab")
    task = await user.send("Hello")
    await asyncio.sleep(0.5)
    owner = user.avoid_owner(task)
    if not is_relayed:
        user.at = owner
    response = await user.request(f"GET /chat-stream/{task}")
    events = []
    async with asyncio.timeout(100), aclosing(response.stream) as parts:
        async for part in parts:
            if data := part.partition(b"data: ")[2]:
                events.append({**json.loads(data), "at": now()})
                if events[-1]["type"] == until:
                    break
    return events


class Writer:
    def __init__(self, count, interval_s):
        self.pieces = [f"{number} " for number in range(count)]
        self.interval_s = interval_s
        self.emitted_at = []

    async def reply(self, ctx, message):
        await asyncio.sleep(1)
        for piece in self.pieces:
            ctx.emit(piece)
            self.emitted_at.append(now())
            await asyncio.sleep(self.interval_s)
        return "".join(self.pieces)


@pytest.mark.parametrize("is_relayed", [False, True])
def test_fast_pieces_are_joined_and_come_at_a_steady_rate(is_relayed):
    writer = Writer(100, 0.01)
    *deltas, _ = run(lambda: timed_events(writer.reply, is_relayed=is_relayed))
    assert "".join(delta["text"] for delta in deltas) == "".join(writer.pieces)
    assert deltas[0]["text"] == writer.pieces[0]
    assert len(deltas) <= 22
    assert max(later["at"] - earlier["at"] for earlier, later in pairwise(deltas)) < 0.07


@pytest.mark.parametrize("is_relayed", [False, True])
def test_slow_pieces_are_not_delayed(is_relayed):
    writer = Writer(10, 0.08)
    *deltas, _ = run(lambda: timed_events(writer.reply, is_relayed=is_relayed))
    assert [delta["text"] for delta in deltas] == writer.pieces
    assert max(delta["at"] - at for delta, at in zip(deltas, writer.emitted_at, strict=True)) < 0.01


@pytest.mark.parametrize("is_relayed", [False, True])
@pytest.mark.parametrize("last", ["end", "approval"])
def test_the_first_piece_a_question_and_the_end_wait_for_no_pause(monkeypatch, is_relayed, last):
    monkeypatch.setattr(waking, "INTERVAL_S", LONG_PAUSE_S)
    writer = Writer(3, 0.01)

    async def reply(ctx, message):
        await asyncio.sleep(0.9)
        ctx.emit({"type": "tool_call", "id": "1", "name": "look"})
        text = await writer.reply(ctx, message)
        if last == "approval":
            await ctx.wait_for("approval")
        return text

    _, first, rest, ending = run(lambda: timed_events(reply, is_relayed=is_relayed, until=last))
    assert (first["text"], rest["text"]) == ("0 ", "1 2 ")
    assert first["at"] - writer.emitted_at[0] < 0.01
    assert ending["at"] - writer.emitted_at[-1] < PROMPT_S


def test_a_reader_that_catches_up_does_not_pause(monkeypatch):
    monkeypatch.setattr(waking, "INTERVAL_S", LONG_PAUSE_S)
    text = "x" * (3 * PAGE_EVENTS_MAX + 1)

    async def reply(ctx, message):
        for piece in text:
            ctx.emit(piece)
        await asyncio.sleep(5)
        return text

    *deltas, _ = run(lambda: timed_events(reply, is_relayed=True))
    assert "".join(delta["text"] for delta in deltas) == text
    assert deltas[-1]["at"] - deltas[0]["at"] < PROMPT_S


@pytest.mark.parametrize(("readers", "interval_s"), [(1, 0.05), (100, 0.1), (1_000, 0.2)])
def test_pauses_end_together_and_grow_with_the_number_of_readers(readers, interval_s):
    async def main():
        pauses = waking.Pauses()
        resumed_at = []

        def resume():
            resumed_at.append(now())
            if len(resumed_at) <= readers:
                pauses.add(resume)

        for _ in range(readers):
            pauses.add(resume)
        await asyncio.sleep(1)
        return resumed_at

    resumed_at = run(main)
    assert len(resumed_at) == 2 * readers
    first, second = sorted(set(resumed_at))
    assert second - first == pytest.approx(interval_s)

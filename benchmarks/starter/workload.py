"""What the people ask, and what the scripted model answers.

In each turn the model calls a tool, and then answers. The tool sets a reminder for tomorrow. In every tenth turn it
buys a coffee instead, which the person approves.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import click
from click.testing import CliRunner

from actonce.cli.main import commands

PURCHASE_EVERY = 10
FIRST_TOKEN_S = 0.5
PIECE_INTERVAL_S = 0.02
DAY_S = 86_400
ENVIRONMENT = {"OPENAI_API_KEY": "none", "DAILY_MODEL_CALLS": "1000000", "DAILY_USER_CALLS": "1000000"}
APPROVAL_QUESTION = "Buy one coffee for €3.50?"
ORDERED = "One coffee is ordered, for €3.50."
REMINDED = "The reminder is set."


def write_project(folder: Path, *, guarded: bool = True) -> None:
    """Write the project. Only its unguarded variant is edited. That still votes on the shares of the daily limit."""
    written = CliRunner().invoke(commands, ["init", "--web", str(folder)])
    expect("the exit code of `actonce init --web`", written.exit_code, 0)
    if not guarded:
        bot = folder / "app" / "bot.py"
        before, after = bot.read_text().split('Agent("assistant")')
        bot.write_text(f'{before}Agent("assistant", guard="available"){after}')


def expect(what: str, found: object, expected: object) -> None:
    """End the benchmark if a result is wrong."""
    if found != expected:
        raise click.ClickException(f"{what}: {found!r}, and not {expected!r}")


def is_purchase(person: int, number: int) -> bool:
    return (person + number) % PURCHASE_EVERY == PURCHASE_EVERY - 1


def question(person: int, number: int) -> str:
    return f"{person} {number} Could you please see to this for me, and then tell me in a few words what you have done?"


def tool_result(person: int, number: int) -> str:
    return ORDERED if is_purchase(person, number) else REMINDED


def answer_pieces(person: int, number: int, pieces: int) -> list[str]:
    return [f"{person}.{number}", *(f" w{index:03}" for index in range(1, pieces))]


class Model:
    """Streams chat completions. It checks the history that it is given, and counts its calls."""

    def __init__(self, pieces: int) -> None:
        self._pieces = pieces
        self.calls: Counter[tuple[int, int, str]] = Counter()
        """By person, turn, and the role of the last message."""
        self.wrong_histories = 0

    async def stream(self, request: bytes) -> AsyncIterator[bytes]:
        """Yield the server-sent events that answer a request's body."""
        body = json.loads(request)
        messages = body["messages"]
        asked = next(one["content"] for one in reversed(messages) if one["role"] == "user")
        person, number = map(int, asked.split()[:2])
        role = messages[-1]["role"]
        self.calls[person, number, role] += 1
        results = [one["content"] for one in messages if one["role"] == "tool"]
        known = range(number + (role == "tool"))
        self.wrong_histories += results != [tool_result(person, earlier) for earlier in known]
        await asyncio.sleep(FIRST_TOKEN_S)
        if role == "user":
            yield _event({"tool_calls": [_tool_call(person, number)]}, "tool_calls")
        else:
            for piece in answer_pieces(person, number, self._pieces):
                yield _event({"content": piece})
                await asyncio.sleep(PIECE_INTERVAL_S)
            yield _event({}, "stop")
        if "stream_options" in body:
            yield _usage_event()
        yield b"data: [DONE]\n\n"

    def check(self, turns: int) -> None:
        expect("requests to the model with a wrong history", self.wrong_histories, 0)
        expect("different requests to the model", len(self.calls), 2 * turns)
        expect("requests to the model", self.calls.total(), 2 * turns)


def _tool_call(person: int, number: int) -> dict[str, Any]:
    if is_purchase(person, number):
        function = {"name": "buy", "arguments": json.dumps({"item": "coffee"})}
    else:
        function = {"name": "remind", "arguments": json.dumps({"text": "Stretch", "in_seconds": DAY_S})}
    return {"index": 0, "id": f"call_{number}", "type": "function", "function": function}


def _usage_event() -> bytes:
    usage = {"prompt_tokens": 1200, "completion_tokens": 40, "prompt_tokens_details": {"cached_tokens": 1024}}
    return f"data: {json.dumps({'choices': [], 'usage': usage})}\n\n".encode()


def _event(delta: dict[str, Any], finish_reason: str | None = None) -> bytes:
    choice = {"index": 0, "delta": delta, "finish_reason": finish_reason}
    chunk = {"id": "c", "object": "chat.completion.chunk", "created": 0, "model": "m", "choices": [choice]}
    return f"data: {json.dumps(chunk)}\n\n".encode()

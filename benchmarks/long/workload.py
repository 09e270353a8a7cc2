"""The model and the tool of the long runs. Every measured system shares them.

Both are functions of their input, so the client can compute every result. They take next to no time.
"""

from __future__ import annotations

import base64
import random
import zlib
from collections.abc import Sequence
from typing import NoReturn

from actonce.lab.bench.turns.workload import Payload

MESSAGE_BYTES = 1_000

Message = dict[str, str]


def message(role: str, seed: str) -> Message:
    """Text that does not compress, and that differs for each seed."""
    content = random.Random(zlib.crc32(seed.encode())).randbytes(MESSAGE_BYTES * 3 // 4)
    return {"role": role, "content": base64.b64encode(content).decode()}


async def model(messages: Sequence[Message]) -> Message:
    """The answer depends on every message, so a damaged history shows."""
    return message("assistant", "".join(one["content"] for one in messages))


async def tool(call: Message) -> Message:
    return message("tool", call["content"])


async def refuse_turn(payload: Payload) -> NoReturn:
    """For `Workload.serve`, which here only reports the worker's usage."""
    raise RuntimeError("this worker takes its work over HTTP")

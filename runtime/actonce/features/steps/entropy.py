"""`ctx.now`, `ctx.uuid` and `ctx.random`: the time, ids and random numbers that stay the same in a replay.

Each value is the result of a small built-in step, so a replay gets the recorded value.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from datetime import UTC, datetime
from hashlib import blake2b
from random import Random as Random  # noqa: TID251 - names the type, and the bits come from the World
from typing import Any
from uuid import UUID as UUID  # noqa: TID251 - names the type, and the bits come from the World

from actonce.features.steps.api import StepRunner
from actonce.features.steps.functions import inside
from actonce.features.steps.options import Step


def now(runner: StepRunner, key: object) -> Coroutine[Any, Any, datetime]:
    """See `Context.now`."""
    return recorded(runner, "ctx.now", key, _read_clock, lambda seconds: datetime.fromtimestamp(seconds, UTC))


def uuid(runner: StepRunner, key: object) -> Coroutine[Any, Any, UUID]:
    """See `Context.uuid`."""
    return recorded(runner, "ctx.uuid", key, _draw, lambda bits: UUID(hex=bits, version=4))


def random(runner: StepRunner, key: object) -> Coroutine[Any, Any, Random]:
    """See `Context.random`."""
    return recorded(runner, "ctx.random", key, _draw, lambda bits: Random(int(bits, 16)))


def recorded[Value](
    runner: StepRunner,
    name: str,
    key: object,
    read: Callable[[StepRunner], Coroutine[Any, Any, Any]],
    convert: Callable[[Any], Value],
) -> Coroutine[Any, Any, Value]:
    """Declare the step that records one value, and return a coroutine for that value.

    Inside another step nothing is recorded and the value is fresh, since a replay gets that step's result.

    Args:
        read: makes the value as plain data, which is what is recorded.
        convert: turns that data into what the handler gets.
    """
    step = None if inside.get() else runner.declare(Step(name, key=key), read, (runner,), {}, is_draw=True)

    async def value() -> Value:
        return convert(await (read(runner) if step is None else runner.perform(step)))

    return value()


async def _read_clock(runner: StepRunner) -> float:
    return runner.services.world.wall()


async def _draw(runner: StepRunner) -> str:
    """Return 128 random bits in hexadecimal, hashed so that they do not reveal the replica's generator."""
    world = runner.services.world
    drawn: bytes = await runner.services.ask(lambda reply: reply(world.rng.randbytes(32)))
    return blake2b(drawn, digest_size=16).hexdigest()

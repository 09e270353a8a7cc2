"""Splits a long read into steps, so that a report on a million tasks does not block the engine thread.

Such a read is a generator. A bare `yield` ends one step, and `return` gives the result. One read calls another with
`result = yield from other(...)`. The caller runs a few steps in each turn of the engine's loop, so no turn does more
than a bounded part of the read. These steps have nothing to do with `ctx.step`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import TypeAlias, TypeVar

from actonce.core.slices import one_slice
from actonce.facade.status.turn_share import admission, give_way, loop_clock

_Result = TypeVar("_Result")

Steps: TypeAlias = Generator[None, None, _Result]
"""A read that yields after each row. The engine may change the state at every yield."""

STEPS_PER_TURN = 32
SLICE = 128
"""Items in one step of a scan that does no more than compare each."""


@dataclass(frozen=True, slots=True)
class Finished[Result]:
    """The result of a read."""

    value: Result


def _stopped_clock() -> float:
    return 0.0


def advance[Result](steps: Steps[Result], now: Callable[[], float] = _stopped_clock) -> Finished[Result] | None:
    """Run one turn's share of a read, which the clock `now` may cut short. None means that it has not finished."""
    try:
        for _ in one_slice(now, range(STEPS_PER_TURN)):
            next(steps)
    except StopIteration as end:
        return Finished(end.value)
    return None


def finish[Result](steps: Steps[Result]) -> Result:
    """Run a read to its end in this turn."""
    while (finished := advance(steps)) is None:
        pass
    return finished.value


def slices[Item](items: Iterable[Item], size: int = SLICE) -> Iterator[list[Item]]:
    """The items, a step's share at a time."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


async def paced[Result](steps: Steps[Result]) -> Result:
    """Run a read to its end on this thread, and let its event loop turn between its parts."""
    now = loop_clock()
    await admission()
    while (finished := advance(steps, now)) is None:
        await give_way()
    return finished.value

"""The thread bridge: calls from a task on the handler loop to the engine thread, and their replies."""

from __future__ import annotations

import asyncio  # noqa: TID251 - anyio's futures and time limits would cost a third of a submission
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from actonce.core.errors import ActonceError, ReplicaFailed
from actonce.core.world import HandlerRunner, HandlerWorld

Answer = TypeVar("Answer")
WRONG_LOOP = (
    "this is another event loop than the replica's, as asyncio.run() or a run_sync() makes one: from there, "
    "call it by asyncio.run_coroutine_threadsafe(..., loop)"
)


async def ask[Answer](
    runner: HandlerRunner,
    call: Callable[[Callable[[Answer], None]], None],
    unanswered: set[asyncio.Future[Any]] | None = None,
    limit_s: float | None = None,
) -> Answer:
    """Run `call(reply)` on the engine and wait until it, now or later, calls `reply` with the answer.

    An `ActonceError` that `call` raises is raised here. When the caller is cancelled, the answer is dropped.

    Args:
        unanswered: holds the call's future while it is pending; setting an exception on it ends the wait.
        limit_s: how long to wait. If somebody blocks the loop for longer, an answer that came meanwhile counts.

    Raises:
        TimeoutError: no answer within `limit_s`.
    """
    loop = asyncio.get_running_loop()
    if loop is not runner.loop:  # the reply would not wake that loop
        raise ReplicaFailed(WRONG_LOOP)
    answered: asyncio.Future[Answer] = loop.create_future()

    def arrive(answer: Answer) -> None:
        if not answered.done():
            answered.set_result(answer)

    def refuse(error: Exception) -> None:
        if not answered.done():
            answered.set_exception(error)

    def on_engine() -> None:
        try:
            call(lambda answer: runner.post(partial(arrive, answer)))
        except ActonceError as error:
            runner.post(partial(refuse, error))

    timer = None
    if limit_s is not None:  # one turn late, because a blocked loop may have delayed the reply
        timer = loop.call_later(limit_s, lambda: loop.call_soon(refuse, TimeoutError()))
    if unanswered is not None:
        unanswered.add(answered)
        answered.add_done_callback(unanswered.discard)
    runner.engine(on_engine)
    try:
        return await answered
    finally:
        if timer is not None:
            timer.cancel()


async def ask_unless[Answer](
    runner: HandlerRunner,
    call: Callable[[Callable[[Answer], None]], Callable[[], None]],
    unanswered: set[asyncio.Future[Any]] | None = None,
    limit_s: float | None = None,
) -> Answer:
    """Like `ask`, for unbounded waits: if the caller is cancelled, the function that `call` returned runs on the
    engine.
    """
    stops: list[Callable[[], None]] = []

    def stop() -> None:
        for one in stops:
            one()

    try:
        return await ask(runner, lambda reply: stops.append(call(reply)), unanswered, limit_s)
    except BaseException:
        runner.engine(stop)  # runs after the call, which may still be queued
        raise


def wait(
    runner: HandlerRunner,
    call: Callable[[Callable[[], None]], None],
    unanswered: set[asyncio.Future[Any]] | None = None,
) -> Coroutine[Any, Any, None]:
    """`ask` for an answer without content."""

    def ask_nothing(reply: Callable[[None], None]) -> None:
        call(partial(reply, None))

    return ask(runner, ask_nothing, unanswered)


@dataclass(frozen=True, slots=True, kw_only=True)
class ThreadBridge:
    """Carries calls from the handler loop to the engine thread.

    Each feature extends it with the engine parts that its handler side needs. Those parts belong to the engine thread:
    call them only inside `ask`, `wait`, `ask_unless` and `tell`.
    """

    world: HandlerWorld

    def ask(self, call: Callable[[Callable[[Answer], None]], None]) -> Coroutine[Any, Any, Answer]:
        """Run `call(reply)` on the engine and return the value that it passes to `reply`."""
        return ask(self.world.runner, call)

    def wait(self, call: Callable[[Callable[[], None]], None]) -> Coroutine[Any, Any, None]:
        """Like `ask`, for a reply without a value."""
        return wait(self.world.runner, call)

    async def ask_unless(self, call: Callable[[Callable[[Answer], None]], Callable[[], None]]) -> Answer:
        """Like `ask`. If the caller is cancelled, the function that `call` returned runs on the engine."""
        return await ask_unless(self.world.runner, call)

    async def draw(self, cap_s: float) -> float:
        """Return a random duration below `cap_s`. The replica's random generator belongs to the engine thread."""

        def drawn(reply: Callable[[float], None]) -> None:
            reply(self.world.rng.uniform(0.0, cap_s))

        return await self.ask(drawn)

    def tell(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the engine without waiting for it."""
        self.world.runner.engine(call)

"""Runs `WaitSpec.poll` beside a wait, for wake-ups that never arrive by themselves."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import anyio

FIRST_POLL_S = 1.0
"""How long a wait holds back for its first poll. Without that, whatever is known here would always be ready first."""
PAUSE_S = 0.02
PAUSE_S_MAX = 2.0

Poll = Callable[[], Awaitable[bool]]


async def first_poll(poll: Poll) -> bool:
    """Poll once, and return whether further polls are needed."""
    with anyio.move_on_after(FIRST_POLL_S):
        return await poll()
    return True


async def while_polling[Result](poll: Poll, wait: Callable[[], Awaitable[Result]]) -> Result:
    """Return the result of `wait`, and poll with growing pauses until then. An error of either is raised as itself."""

    async def keep_polling() -> None:
        pause_s = PAUSE_S
        while await poll():
            await anyio.sleep(pause_s)
            pause_s = min(1.5 * pause_s, PAUSE_S_MAX)

    try:
        async with anyio.create_task_group() as group:
            group.start_soon(keep_polling)
            result = await wait()
            group.cancel_scope.cancel()
    except ExceptionGroup as raised:
        raise raised.exceptions[0] from None
    return result

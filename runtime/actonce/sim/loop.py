"""An asyncio loop in virtual time: when nothing is ready, the clock jumps to the next timer."""

from __future__ import annotations

import asyncio  # noqa: TID251 - this is the loop in virtual time
import selectors
import socket
import sys
from collections.abc import Callable
from typing import Any, NoReturn

CANCELS_MAX = 100


class _Selector(selectors.DefaultSelector):
    """Reports no event, and moves its loop's clock by however long it was asked to wait."""

    loop: VirtualLoop

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None:
            raise RuntimeError("nothing will ever happen again in this simulation: it waits for a lost wake-up")
        self.loop.virtual_s += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """Deterministic as long as no callback uses real time, threads, or the order of a set."""

    def __init__(self) -> None:
        self.virtual_s = 0.0
        selector = _Selector()
        selector.loop = self
        super().__init__(selector)
        self._clock_resolution = 1e-9

    def time(self) -> float:
        return self.virtual_s

    async def shutdown_asyncgens(self) -> None:
        """End the tasks that have begun during the shutdown, and then the generators.

        `asyncio.Runner` cancels once. A pausing handler may outlast that, while the engines go on and start other jobs.
        """
        for _ in range(CANCELS_MAX):
            tasks = asyncio.all_tasks(self) - {asyncio.current_task()}
            if not tasks:
                break
            for task in tasks:
                task.cancel()
            await asyncio.sleep(0)
        await super().shutdown_asyncgens()

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> NoReturn:  # type: ignore[override]
        if func is socket.getaddrinfo:  # nobody asked for a thread: `simulate` has a better word for it
            sys.audit("socket.getaddrinfo", *args)
        raise RuntimeError("threads are not deterministic: none in a simulation")

"""Runs `actonce demo --ui` until Ctrl-C."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from actonce.lab.demo.ui.gateway import serve
from actonce.lab.demo.ui.mesh import FaultyMesh
from actonce.lab.demo.ui.traffic import Traffic

SIGNALS = tuple(getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name))


async def run_ui_demo(folder: Path, *, replicas: int, port: int, seed: int, ready: Callable[[str], None]) -> None:
    """Call `ready` with the dashboard's address once all replicas act, and return after a signal.

    Raises:
        ConfigError: the port cannot be used.
        ChildFailed: a replica did not start.
    """

    async def run() -> None:
        mesh = FaultyMesh(folder, replicas)
        async with serve(mesh, port) as address, mesh:
            ready(address)
            await Traffic(mesh, seed).run()

    loop = asyncio.get_running_loop()
    running = loop.create_task(run())
    for number in SIGNALS:
        loop.add_signal_handler(number, running.cancel)
    try:
        with suppress(asyncio.CancelledError):
            await running
    finally:
        for number in SIGNALS:
            loop.remove_signal_handler(number)

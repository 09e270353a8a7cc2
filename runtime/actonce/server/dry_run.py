"""Replays the open tasks on a temporary follower, which has a copy of a running mesh's data or an imported backup."""

from __future__ import annotations

import asyncio  # noqa: TID251 - starts a real follower
import math
import secrets  # noqa: TID251 - makes the secret of a temporary mesh
import tempfile
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from actonce.core.auth.tls_options import Tls
from actonce.core.errors import NotSettled
from actonce.core.settings import LAN
from actonce.engine.dry_run.findings import Finding
from actonce.engine.dry_run.runs import DryRuns
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.server.replica import Replica

AT_ONCE = 64
"""Tasks that are replayed side by side. A sync handler takes a thread."""
FOLDER_PREFIX = "actonce-check-"
LISTEN = "127.0.0.1:0"
SETTINGS = replace(LAN, retention_s=math.inf)
"""The follower's agent declares no retention, and it must not forget what the real agent keeps."""
POLL_S = 0.05
STALL_S = 60.0
"""The copy is given up when nothing has arrived for this long."""


@dataclass(frozen=True, slots=True)
class Checked:
    """One open task."""

    task: str
    kind: str
    finding: Finding


async def check_mesh(
    agent: Agent,
    *,
    at: str,
    secret: bytes | None,
    tls: Tls | None,
    limit_s: float,
    kinds: Collection[str] = (),
    inspect: Callable[[Engine], object] | None = None,
) -> list[Checked]:
    """What the agent's code would make of each open task of the mesh at this address.

    Args:
        limit_s: the time that one task may take.
        kinds: check only these, if any are given.
        inspect: called with the engine that has the copy.

    Raises:
        NotSettled: the data could not be copied.
    """
    with tempfile.TemporaryDirectory(prefix=FOLDER_PREFIX) as folder:
        follower = Replica(
            Agent(agent.name),  # it declares no sink, source, schedule or lock service, so it can open none
            name=Path(folder).name,
            data=folder,
            listen=LISTEN,
            join=[at],
            secret=secret,
            tls=tls,
            follow=True,
            settings=SETTINGS,
        )
        async with follower:
            runs = await follower.inspect(partial(DryRuns, agent=agent, limit_s=limit_s))
            await _await_copy(follower, runs, at)
            return await _check_open_tasks(follower, runs, kinds, inspect)


async def check_imported(
    agent: Agent,
    *,
    folder: Path,
    limit_s: float,
    kinds: Collection[str] = (),
    inspect: Callable[[Engine], object] | None = None,
) -> list[Checked]:
    """As `check_mesh`, for a backup that was imported to this folder."""
    follower = _LoneFollower(agent.name, folder)
    async with follower:
        runs = await follower.inspect(partial(DryRuns, agent=agent, limit_s=limit_s))
        return await _check_open_tasks(follower, runs, kinds, inspect)


class _LoneFollower(Replica):
    """A follower that joins no mesh. It dials nobody, because an imported journal remembers no peers."""

    def __init__(self, agent: str, folder: Path) -> None:
        # Every replica listens on a port. A secret that nobody knows keeps this host's other users from the data.
        secret = secrets.token_hex(32).encode()
        super().__init__(Agent(agent), data=folder, listen=LISTEN, secret=secret, settings=SETTINGS)
        # `Replica` refuses `follow` without `join`, since any other follower would then never get data.
        self._setup = replace(self._setup, follow=True)


async def _await_copy(follower: Replica, runs: DryRuns, at: str) -> None:
    loop = asyncio.get_running_loop()
    copied: object = None
    moved_at = loop.time()
    while not await follower.inspect(lambda _: runs.has_copy()):
        status = await follower.inspect(lambda engine: Queries(engine).mesh())
        if at in status.denials:
            raise NotSettled(f"{at} refuses a follower, which the check needs: {status.denials[at]}")
        if copied != (copied := await follower.inspect(lambda _: runs.copied())):
            moved_at = loop.time()
        elif loop.time() - moved_at > STALL_S:
            raise NotSettled(
                f"no data has come from {at} for {STALL_S:g} s: the check needs a link, as a follower does"
            )
        await asyncio.sleep(POLL_S)


async def _check_open_tasks(
    follower: Replica, runs: DryRuns, kinds: Collection[str], inspect: Callable[[Engine], object] | None
) -> list[Checked]:
    if inspect is not None:
        await follower.inspect(inspect)
    tasks = await follower.inspect(lambda _: runs.open_tasks())
    return await _check_all(runs, {task: kind for task, kind in tasks.items() if not kinds or kind in kinds})


async def _check_all(runs: DryRuns, kinds: dict[str, str]) -> list[Checked]:
    pending = iter(kinds)
    findings: dict[str, Finding | None] = {}

    async def work() -> None:
        for task in pending:
            findings[task] = await runs.check(task, kinds[task])

    await asyncio.gather(*(work() for _ in range(AT_ONCE)))
    return [Checked(task, kind, finding) for task, kind in kinds.items() if (finding := findings[task]) is not None]

"""A mesh of `actonce run` processes, observed over HTTP."""

from __future__ import annotations

import asyncio  # noqa: TID251 - waits for real processes
import os
import sys
import time  # noqa: TID251 - gives real processes their time limits
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from actonce.guards.autopilot import VOTERS_MIN
from actonce.lab.processes import POLL_INTERVAL_S, WAIT_LIMIT_S, Child, Network, Rig
from actonce.lab.wire import Unreached, Wire

ACTONCE = (sys.executable, "-P", "-m", "actonce")
"""Without -P, a random.py in the user's folder would be taken for the module of that name."""
ISOLATED = {"ACTONCE_SECRET_FILE": "", "ACTONCE_IGNORE_ENVIRONMENT": "1"}
"""Hides the secret and the options of the user's own mesh, whose variables apply to all commands."""
NAME = "ACTONCE_DEMO_NAME"
"""Variable that tells an agent which replica it runs on."""
ANSWER_LIMIT_S = 10.0


class Replica:
    """One replica process, and a kept connection to it."""

    def __init__(
        self,
        name: str,
        address: str,
        folder: Path,
        environment: Mapping[str, str],
        headers: Sequence[tuple[str, str]] = (),
        enter: Callable[[], None] | None = None,
    ) -> None:
        """
        Args:
            environment: added to ours.
            headers: go with each request.
            enter: see `Child`.
        """
        self.name = name
        self.address = address
        self.data = folder / name
        environment = {**os.environ, **ISOLATED, **environment, NAME: name}
        self.child = Child(f"replica {name}", folder / f"{name}.log", environment, enter)
        self._headers = headers
        self.wire = self.new_wire()

    def new_wire(self) -> Wire:
        """Another connection, which the caller closes."""
        host, _, port = self.address.rpartition(":")
        return Wire(int(port), host, self._headers)

    async def get(self, target: str, limit_s: float = ANSWER_LIMIT_S) -> Any:
        """The JSON at a path of its port. Raises Unreached."""
        status, answer = await self.wire.ask("GET", target, limit_s=limit_s)
        if status != 200:
            raise Unreached(f"{self.name} answers {status} to {target}: {answer}")
        return answer

    async def acts(self, members: int = 1) -> bool:
        """Whether it answers and acts, in a view of at least so many members."""
        try:
            status = await self.get("/status")
        except Unreached:
            return False
        return bool(status["acting"]) and len(status["view"]["members"]) >= members


class Mesh(Rig):
    """`async with Mesh(...) as mesh`: all replicas act and see each other. Of three or more, any one may fail."""

    def __init__(
        self,
        folder: Path,
        network: Network,
        target: str,
        environment: Mapping[str, str] | None = None,
        options: Sequence[str] = (),
    ) -> None:
        """
        Args:
            folder: of the journals and logs.
            target: the agent, as `actonce run` takes it.
            environment: of the replicas, added to ours.
            options: further ones of `actonce run`.
        """
        super().__init__(folder)
        self.network = network
        self._arguments = ["run", target, *options, *(["--advertise="] if network.cuttable else [])]
        self.replicas = [self.make_replica(name, environment or {}) for name in network.addresses]
        self.children += [replica.child for replica in self.replicas]
        self._is_bootstrapped = False

    def make_replica(self, name: str, environment: Mapping[str, str]) -> Replica:
        """A subclass may give each replica its own settings."""
        return Replica(name, self.network.addresses[name], self.folder, environment)

    async def launch(self) -> None:
        await self.stack.enter_async_context(self.network)
        for replica in self.replicas:
            self.stack.callback(replica.wire.close)
            self.start(replica)
        await self.until_whole()
        if len(self.replicas) >= VOTERS_MIN:
            await self.until("the replicas to become voters", self._can_lose_any)

    async def _can_lose_any(self) -> bool:
        """The replica that bootstraps the mesh is its only voter, until the others have been there for a while."""
        return not any(status["roster"]["indispensable"] for status in await self.statuses())

    def named(self, name: str) -> Replica:
        """The replica with this name."""
        return next(replica for replica in self.replicas if replica.name == name)

    def start(self, replica: Replica) -> None:
        """Start a replica, or start it again. The first one bootstraps the mesh, and joins it after a restart."""
        options = [f"--name={replica.name}", f"--data={replica.data}", f"--listen={replica.address}"]
        joins = [f"--join={address}" for address in self.network.joins(replica.name)]
        is_founding = replica is self.replicas[0] and not self._is_bootstrapped
        self._is_bootstrapped |= is_founding
        replica.child.start([*ACTONCE, *self._arguments, *options, *(["--new"] if is_founding else joins)])

    async def statuses(self) -> list[Any]:
        """What `/status` of each replica says. Raises Unreached."""
        return [await replica.get("/status") for replica in self.replicas]

    async def until_whole(self, limit_s: float = WAIT_LIMIT_S) -> None:
        """Wait until all replicas act and see each other. Raises ChildFailed."""

        async def is_whole() -> bool:
            return all([await replica.acts(len(self.replicas)) for replica in self.replicas])

        await self.until("the replicas to form a mesh", is_whole, limit_s)

    async def converge(self, tasks: int, limit_s: float = WAIT_LIMIT_S) -> int:
        """The number of different digests once so many tasks are done; more than one if they do not agree in time."""
        deadline = time.monotonic() + limit_s
        digests = set[str]()
        while time.monotonic() < deadline:
            found = await self.statuses()
            digests = {str(facts["document"]["digest"]) for facts in found}
            done = all(facts["tasks"]["done"] + facts["tasks"]["failed"] >= tasks for facts in found)
            if done and len(digests) == 1:
                return 1
            await asyncio.sleep(5 * POLL_INTERVAL_S)
        return max(2, len(digests))

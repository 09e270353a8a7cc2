"""The replica processes of `actonce demo --ui`. Any of them can be killed, frozen or cut off, and brought back."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import signal
from enum import StrEnum
from pathlib import Path

from actonce.core.errors import WrongState
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Network

AGENT = "actonce.lab.demo.ui.agent:agent"


class Process(StrEnum):
    """The state of a replica's process."""

    RUNNING = "running"
    FROZEN = "frozen"
    KILLED = "killed"


class Fault(StrEnum):
    """What a button does: a fault, or its undoing."""

    KILL = "kill"
    RESTART = "restart"
    FREEZE = "freeze"
    THAW = "thaw"
    CUT = "cut"
    HEAL = "heal"


class FaultyMesh(Mesh):
    """A mesh with the faults of the demo's buttons."""

    def __init__(self, folder: Path, count: int) -> None:
        network = Network.local(count, cuttable=count)
        super().__init__(folder, network, AGENT, {"ACTONCE_DEMO_FOLDER": str(folder)}, ["--record-inputs"])
        self._frozen: set[str] = set()
        self._changing = asyncio.Lock()

    def process(self, name: str) -> Process:
        """A process that has ended on its own counts as killed, so that it can be restarted."""
        if not self.named(name).child.is_running:
            return Process.KILLED
        return Process.FROZEN if name in self._frozen else Process.RUNNING

    def running(self) -> list[Replica]:
        """The replicas that can answer, or will once they have started."""
        return [replica for replica in self.replicas if self.process(replica.name) is Process.RUNNING]

    async def apply(self, fault: Fault, name: str) -> None:
        """Inject a fault, or undo one. Repeating it changes nothing.

        Raises:
            WrongState: a killed replica cannot be frozen or thawed.
        """
        async with self._changing:
            replica = self.named(name)
            is_killed = self.process(name) is Process.KILLED
            match fault:
                case Fault.KILL:
                    await replica.child.akill()
                case Fault.RESTART if is_killed:
                    self._frozen.discard(name)
                    self.start(replica)
                case Fault.FREEZE | Fault.THAW if is_killed:
                    raise WrongState(f"replica {name} is killed: restart it first")
                case Fault.FREEZE:
                    self._frozen.add(name)
                    replica.child.signal(signal.SIGSTOP)
                case Fault.THAW:
                    replica.child.signal(signal.SIGCONT)
                    self._frozen.discard(name)
                case Fault.CUT:
                    self.network.cut(self.network.cut_off | {name})
                case Fault.HEAL:
                    self.network.cut(self.network.cut_off - {name})

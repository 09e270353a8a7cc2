"""What a simulated mesh costs: frames on the wire, CPU of each replica, and how far the replicas differ."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from actonce.engine.engine import Engine
from actonce.sim.cluster import Cluster
from actonce.sim.process import Process
from actonce.sim.world import SimWorld


@dataclass(frozen=True, slots=True)
class Traffic:
    """Of all links together. `size` in bytes, before the framing of a transport."""

    at: float
    """Virtual seconds."""
    messages: int
    size: int


class Meter:
    """Measures a cluster, in place of the per-frame checkers."""

    def __init__(self, cluster: Cluster) -> None:
        self._loop = cluster.loop
        self._messages = self._size = 0
        self._watched: dict[str, Engine] = {}
        self._is_healing = False
        self._inside = False
        self._digests: dict[str, bytes] = {}
        self._written: dict[str, int] = {}
        self._read: dict[str, int] = {}
        self.cpu_s: defaultdict[str, float] = defaultdict(float)
        """The CPU seconds of each replica's engine during the heal, on this machine."""
        self.at_agreement: Traffic | None = None
        """The time and the traffic when all digests were first equal after `begin_heal`."""
        self.divergence: list[tuple[float, int]] = []
        """Each change in the number of entries that the replica furthest behind lacks, with its virtual time."""
        cluster.network.inspect = self._sent

    def traffic(self) -> Traffic:
        """All that was sent so far."""
        return Traffic(self._loop.time(), self._messages, self._size)

    def follow(self, name: str, world: SimWorld) -> None:
        """Count the CPU of this process; once, right after its start."""
        guard = world.guard

        def metered(call: Callable[[], None]) -> None:
            if not self._watched or self._inside:
                guard(call)
                return
            self._inside = True
            began = time.thread_time()
            try:
                guard(call)
            finally:
                self.cpu_s[name] += time.thread_time() - began
                self._inside = False
            self._observe(name)

        world.guard = metered  # type: ignore[method-assign]

    def watch(self, engines: dict[str, Engine]) -> None:
        """From now on record how far these replicas differ. None of them may ever have restarted."""
        self._watched = engines
        for name in engines:
            self._observe_progress(name)
        self._compare()

    def begin_heal(self) -> None:
        """Count CPU from zero, and stop watching as soon as all digests are equal."""
        self.cpu_s.clear()
        self._is_healing = True
        self._compare()

    def stop(self) -> None:
        """Count no longer."""
        self._watched = {}

    def count_resent(self, sizes: Sequence[int]) -> None:
        """Count frames of these sizes, which a link has sent again."""
        self._messages += len(sizes)
        self._size += sum(sizes)

    def _observe(self, name: str) -> None:
        if self._watched[name].ledger.digest != self._digests[name]:
            self._observe_progress(name)
            self._compare()

    def _observe_progress(self, name: str) -> None:
        ledger = self._watched[name].ledger
        self._digests[name] = ledger.digest
        self._written[name] = ledger.document.next_clock
        self._read[name] = sum(ledger.document.state_vector().values())

    def _compare(self) -> None:
        lacking = sum(self._written.values()) - min(self._read.values())
        if not self.divergence or lacking != self.divergence[-1][1]:
            self.divergence.append((self._loop.time(), lacking))
        if self._is_healing and len(set(self._digests.values())) == 1:
            self.at_agreement = self.traffic()
            self.stop()

    def _sent(self, process: Process, frame: bytes) -> None:
        self._messages += 1
        self._size += len(frame)

"""The scenario of `actonce demo`: kill, restart, pause, resume, partition and heal, then count the feed's posts.

Everything runs as real processes over real sockets. The seed fixes the messages and fault times, but not the
operating system's scheduling.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import random  # noqa: TID251 - makes the demo's random choices
import signal
import time  # noqa: TID251 - the demo runs in real time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import quote

from actonce.core.settings import LAN
from actonce.lab.demo.mesh import FeedMesh
from actonce.lab.demo.messages import KIND, Message
from actonce.lab.demo.relay import Delivery, Relay
from actonce.lab.demo.report import Report, count_posts, takeover
from actonce.lab.mesh import Replica
from actonce.lab.processes import POLL_INTERVAL_S
from actonce.lab.wire import Unreached
from actonce.tasks.intake.inbox import task_id

FIRST_EVENT_S = 0.6
"""Of undisturbed work before the first event, and between two of them."""
DEAD_S = 0.8
"""From SIGKILL to the restart."""
PAUSE_S = 3.0
CUT_S = 0.7
assert LAN.suspicion_s + LAN.grace_s < PAUSE_S, "the pause is to be taken for a death"
assert LAN.suspicion_s > CUT_S, "the cut is not even noticed"
BUSY_LIMIT_S = 5.0
"""How long we wait for a replica to have a task under way before something happens to it."""
STALL_LIMIT_S = 20.0
"""Without any progress after the last event, the run has failed."""
ROWS = 10_000
NEVER_IN_DOUBT = (None, "refused", "sending")
"""The last two are posts that were held back before they left, and then tried again."""


class Narrator(Protocol):
    """Reports progress to the user."""

    def say(self, sentence: str) -> None:
        """Something has happened."""
        ...

    def progress(self, done: int, of: int) -> None:
        """So much is done: messages that at least one replica acknowledged, or faults that were made."""
        ...


class Traffic(Protocol):
    """Sends the messages of a run. `Relay` documents the attributes."""

    messages: Sequence[Message]
    deliveries: list[Delivery]
    acknowledged: int
    acknowledged_at: float

    async def run(self) -> None:
        """Until each message was acknowledged or refused for good."""
        ...


@dataclass(slots=True)
class Victim:
    """A replica that was killed or stopped while it had tasks running."""

    replica: Replica
    at: float
    """Unix seconds."""
    running: list[str]
    """Tasks that it had claimed and not finished, as another replica saw it."""
    refused: int


class Demo:
    """One run of the demo."""

    def __init__(
        self,
        mesh: FeedMesh,
        traffic: Traffic,
        *,
        seed: int,
        narrator: Narrator,
        stall_limit_s: float = STALL_LIMIT_S,
        follow_work: bool = False,
    ) -> None:
        """
        Args:
            follow_work: if the replica that the seed chose for a fault is idle, take a busy one. For few, long tasks.
        """
        self._follow_work = follow_work
        self._mesh = mesh
        self._messages = traffic.messages
        self._seed = seed
        self._narrator = narrator
        self._traffic = traffic
        self._stall_limit_s = stall_limit_s
        self._rng = random.Random(f"moments {seed}")
        self._began = time.time()

    async def run(self) -> Report:
        """Run the scenario, wait for the replicas to converge, and count the posts.

        Raises:
            ActonceError: a process ended on its own, or does not answer.
        """
        try:
            async with asyncio.TaskGroup() as group:
                watch = group.create_task(self._watch())
                story = group.create_task(self._disturb())
                await self._traffic.run()
                killed, stopped, healed_at = await story
                watch.cancel()
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None
        for delivery in self._traffic.deliveries:
            if delivery.refusal:
                self.say(f"message {delivery.message.id} was refused: {delivery.refusal}")
        converged_at = await self._converge()
        last_event_at = max(healed_at, self._traffic.acknowledged_at)
        return await self._report(killed, stopped, None if converged_at is None else converged_at - last_event_at)

    def say(self, sentence: str) -> None:
        """Tell the user, with the time since the first message."""
        self._narrator.say(f"{time.time() - self._began:5.1f} s  {sentence}")

    async def _watch(self) -> None:
        while True:
            self._mesh.check()
            self._narrator.progress(self._traffic.acknowledged, len(self._messages))
            await asyncio.sleep(10 * POLL_INTERVAL_S)

    # The scenario

    async def _disturb(self) -> tuple[Victim, Victim, float]:
        """Inject the faults. Returns the killed replica, the stopped replica, and the time of healing."""
        mesh = self._mesh
        victim, sleeper = self._rng.sample(mesh.replicas[:-1], 2) if len(mesh.replicas) > 2 else mesh.replicas
        if len(mesh.replicas) == 2:
            self.say(f"only {victim.name} votes: while it is down, {sleeper.name} takes its tasks over but cannot act")
        await self._quiet_work()
        victim = await self._busy_one(victim)
        killed = await self._freeze(victim)  # for a few milliseconds: it is to die at work
        killed.at = time.time()
        await victim.child.akill()
        self.say(f"killed {victim.name} (SIGKILL) with {_tasks(len(killed.running))} under way")
        await asyncio.sleep(DEAD_S)
        mesh.start(victim)
        await mesh.until(f"{victim.name} to act", victim.acts)
        self.say(f"{victim.name} is back, on its own journal")
        await self._quiet_work()
        sleeper = await self._busy_one(sleeper)
        stopped = await self._freeze(sleeper)
        self.say(f"stopped {sleeper.name} (SIGSTOP) with {_tasks(len(stopped.running))} under way")
        await asyncio.sleep(PAUSE_S)
        sleeper.child.signal(signal.SIGCONT)
        await mesh.until(f"{sleeper.name} to act", sleeper.acts)
        self.say(f"continued {sleeper.name} after {PAUSE_S:g} s; it is back")
        await self._quiet_work()
        mesh.network.cut()
        self.say(f"cut {mesh.replicas[-1].name} off from the others")
        await asyncio.sleep(CUT_S)
        mesh.network.heal()
        self.say(f"healed the cut after {CUT_S:g} s")
        return killed, stopped, time.time()

    async def _quiet_work(self) -> None:
        await asyncio.sleep(FIRST_EVENT_S * self._rng.uniform(0.5, 1.5))

    async def _busy_one(self, chosen: Replica) -> Replica:
        if self._follow_work:
            for replica in (chosen, *self._mesh.replicas):
                if await self._running_at(replica):
                    return replica
        return chosen

    async def _freeze(self, replica: Replica) -> Victim:
        """SIGSTOP it while it has a task under way, as another replica sees it. Gives up looking for such a moment."""
        refused = (await replica.get("/status"))["gossip"].get("refused", 0)
        deadline = time.monotonic() + BUSY_LIMIT_S
        while True:
            at = time.time()
            replica.child.signal(signal.SIGSTOP)
            await asyncio.sleep(POLL_INTERVAL_S)  # what it sent before arrives
            running = await self._running_at(replica)
            if running or time.monotonic() > deadline:
                return Victim(replica, at, running, refused)
            replica.child.signal(signal.SIGCONT)
            await asyncio.sleep(self._rng.uniform(0.0, 2 * POLL_INTERVAL_S))

    async def _running_at(self, replica: Replica) -> list[str]:
        witness = next(other for other in reversed(self._mesh.replicas) if other is not replica)
        rows = await witness.get("/tasks?state=running&limit=100")
        return [row["task"] for row in rows if row["claimed_by"] == replica.name]

    # The end

    async def _converge(self) -> float | None:
        """When all replicas had finished all tasks and agreed (unix seconds); None when they stopped getting there."""
        expected = sum(delivery.acknowledged for delivery in self._traffic.deliveries)
        seen: list[Any] = []
        progress_s = time.monotonic()
        while time.monotonic() - progress_s < self._stall_limit_s:
            self._mesh.check()
            try:
                found = await self._mesh.statuses()
            except Unreached:
                await asyncio.sleep(POLL_INTERVAL_S)
                continue
            ended = [facts["tasks"]["done"] + facts["tasks"]["failed"] for facts in found]
            digests = {facts["document"]["digest"] for facts in found}
            if len(digests) == 1 and all(count >= expected for count in ended):
                return time.time()
            if [ended, digests] != seen:
                seen = [ended, digests]
                progress_s = time.monotonic()
            await asyncio.sleep(POLL_INTERVAL_S)
        for replica, count in zip(self._mesh.replicas, seen[0] if seen else [], strict=False):
            self.say(f"{replica.name} has finished {count} of {expected} tasks, and nothing moves")
        return None

    async def _report(self, killed: Victim, stopped: Victim, convergence_s: float | None) -> Report:
        mesh = self._mesh
        posts = await mesh.save_posts()
        lost, doubled = count_posts([message.id for message in self._messages], posts)
        for name in lost[:10]:
            self.say(f"lost: message {name}")
        for name in list(doubled)[:10]:
            self.say(f"doubled: message {name}, see `actonce explain {task_id(KIND, name)}`")
        effects = await mesh.replicas[-1].get(f"/posts?limit={ROWS}")
        doubts = [effect["doubt"] for effect in effects if effect["doubt"] not in NEVER_IN_DOUBT]
        found = await mesh.statuses()
        after_kill = await self._takeovers(killed)
        after_stop = await self._takeovers(stopped)
        return Report(
            messages=len(self._messages),
            posts=len(posts),
            lost=len(lost),
            doubled=sum(doubled.values()),
            fenced=await mesh.count_fenced(),
            doubts=len(doubts),
            found=doubts.count("found"),
            resent=doubts.count("resent"),
            skipped=doubts.count("skipped"),
            takeover_s=after_kill[0] if after_kill else None,
            taken_over=len(after_kill),
            pause_takeover_s=after_stop[0] if after_stop else None,
            convergence_s=convergence_s,
            refused=killed.refused + sum(facts["gossip"].get("refused", 0) for facts in found),
            failed=found[-1]["tasks"]["failed"],
            replicas=len(mesh.replicas),
            seed=self._seed,
            seconds=time.time() - self._began,
        )

    async def _takeovers(self, fall: Victim) -> list[float]:
        ask = self._mesh.replicas[-1].get
        stories = [(await ask(f"/explain/{quote(task, safe='')}"))["story"] for task in fall.running]
        return takeover(stories, fall.replica.name, fall.at)


def _tasks(count: int) -> str:
    return f"{count} task{'' if count == 1 else 's'}"


def fresh_seed() -> int:
    """A seed that people can type."""
    return random.SystemRandom().randrange(1_000_000)


async def run_demo(
    folder: Path, messages: Sequence[Message], *, rate: float, replicas: int, seed: int, narrator: Narrator
) -> Report:
    """Run the demo in `folder`, which must exist and be empty, and stop all its processes.

    Raises:
        ActonceError: a process could not be started, or ended on its own.
    """
    narrator.say(f"starting a feed and {replicas} replicas (seed {seed})")
    async with FeedMesh(folder, replicas, seed, checks_fences=True) as mesh:
        return await Demo(mesh, Relay(mesh.replicas, messages, rate), seed=seed, narrator=narrator).run()

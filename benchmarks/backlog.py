"""Check that three replicas on one core carry a long backlog: they lose no member and no work, and do not grow.

python -m benchmarks.backlog [--tasks 100000] [--soak 1800] [--core 0]

Some of the tasks wait for a signal. The others are slow jobs, which queue for the worker slots and keep them all busy.
Each task is submitted once, at default settings, and may be refused.

Finished tasks stay in RAM until they have doubled a log, which compaction then copies. So memory peaks only after that,
and a burst of quick turns first takes the replicas through one such cycle. Then turns pass the queue at a steady rate
while the replicas' memory is sampled. It needs Linux, for /proc and for pinning to a core.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import click

from actonce import ActonceError, Agent, Context
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Network
from actonce.lab.wire import Wire
from benchmarks.rivals.servers import cpu_s
from benchmarks.waiting import resident_bytes

WORK_LOG = "BACKLOG_WORK_LOG"
"""The variable that names the file in which all replicas record the steps that they run."""
CONNECTIONS = 48
LIMIT_S = 300.0
RESULT_S = 1200.0
"""The last turn of a burst waits for all the others."""
JOB_S = range(20, 61)
"""Jobs take different times, so that slots come free steadily."""
SIGNALLED = 50
"""How many of the waiting tasks get their signal at the end."""
NOT_YET = (202, 404, 503)
"""The task is open, has not reached this replica, or the replica is syncing."""
QUEUED_PER_TURN = 5
"""The burst has one turn for so many queued tasks. A turn leaves seven entries, so that doubles the logs."""
SAMPLE_S = 1.0
REPORT_S = 30.0
GROWTH_SHARE = 0.05
GROWTH_BYTES = 10e6
"""Memory is level if the soak's last quarter exceeds its second by at most `GROWTH_SHARE`, plus this."""

NOTES_S = 5.0
"""A status shows only the latest notes, so they are read this often."""
LOSS = re.compile(r"leaves the view|is gone|is excluded|goes on without it|takes \S+ over")
RESYNC = "acts again once it has synced"
"""After a long stall, a replica makes sure that it is still a member. That pauses it, but nobody has removed it."""

agent = Agent("backlog")


async def work(task: str, seconds: float) -> str:
    with Path(os.environ[WORK_LOG]).open("a") as log:  # noqa: ASYNC230
        log.write(f"{task}\n")
    await asyncio.sleep(seconds)
    return task


@agent.task("job")
async def job(ctx: Context, number: int) -> str:
    return await ctx.step("work", work, f"job/{number}", JOB_S[number % len(JOB_S)])


@agent.task("approve")
async def approve(ctx: Context, number: int) -> str:
    await ctx.wait_for("approval", timeout="30d")
    return await ctx.step("work", work, f"approve/{number}", 0)


@agent.task("turn")
async def turn(ctx: Context, number: int) -> str:
    return await ctx.step("work", work, f"turn/{number}", 0)


class PinnedMesh(Mesh):
    """Three replicas that share one core."""

    def __init__(self, folder: Path, core: int) -> None:
        self._core = core
        self.work_log = folder / "work.log"
        self.work_log.touch()
        environment = {"PYTHONPATH": os.pathsep.join(sys.path), WORK_LOG: str(self.work_log)}
        super().__init__(folder, Network.local(3), f"{__file__}:agent", environment)

    def make_replica(self, name: str, environment: Mapping[str, str]) -> Replica:
        pin = partial(os.sched_setaffinity, 0, {self._core})
        return Replica(name, self.network.addresses[name], self.folder, environment, enter=pin)


async def ask(replica: Replica, method: str, target: str, body: object = None) -> tuple[int, Any]:
    """Ask on a new connection, since a replica closes an idle one."""
    with closing(replica.new_wire()) as wire:
        return await wire.ask(method, target, body, limit_s=LIMIT_S)


class Trial:
    """One backlog and its soak. What goes wrong is added to `failures`."""

    def __init__(self, mesh: PinnedMesh) -> None:
        self._mesh = mesh
        self._began = time.monotonic()
        self._accepted: list[str] = []
        self._refusals = Counter[str]()
        self._unclear = Counter[str]()
        """The answers that left open whether the task was stored. Such a submission is repeated."""
        self._notes: dict[tuple[str, str], None] = {}
        """What each replica has noted, as its name and the note with its time."""
        self.failures: list[str] = []

    async def run(self, *, waiting: int, queued: int, soak_s: float, turns_per_s: float) -> None:
        await self._read_notes()
        notes_of_start = len(self._notes)
        reporter = asyncio.create_task(self._report_regularly())
        reader = asyncio.create_task(self._read_notes_regularly())
        try:
            await self._submit_all("approve", waiting)
            await self._mesh.until("the tasks to begin their waits", self._do_all_wait, LIMIT_S + waiting / 10, 5.0)
            await self._submit_all("job", queued)
            await self._report("submitted")
            burst = queued // QUEUED_PER_TURN
            await self._run_burst(burst)
            await self._report("past the burst of turns")
            await self._soak(soak_s, turns_per_s, count(burst))
            await self._signal_some()
            await self._check_work()
        finally:
            reporter.cancel()
            reader.cancel()
        await self._report("ended")
        self.failures += [f"{times} submissions got {answer}" for answer, times in self._unclear.items()]
        with suppress(asyncio.CancelledError):
            await reader  # if it has failed, notes are missing
        await self._read_notes()
        notes = list(self._notes)[notes_of_start:]
        click.echo(f"The replicas have synced again {sum(RESYNC in note for _, note in notes)} times after a stall.")
        self.failures += [f"{name} has lost a member: {note}" for name, note in notes if LOSS.search(note)]

    async def _statuses(self) -> list[Any]:
        return [(await ask(replica, "GET", "/status"))[1] for replica in self._mesh.replicas]

    async def _read_notes(self) -> None:
        """A note tells of each removal from a view, so even a brief loss shows."""
        for replica, status in zip(self._mesh.replicas, await self._statuses(), strict=True):
            notes = dict.fromkeys((replica.name, note) for note in status["notes"])
            has_earlier = any(name == replica.name for name, _ in self._notes)
            if has_earlier and self._notes.keys().isdisjoint(notes):
                self.failures.append(f"{replica.name} has noted more than its status shows")
            self._notes |= notes

    async def _read_notes_regularly(self) -> None:
        while True:
            await asyncio.sleep(NOTES_S)
            await self._read_notes()

    async def _do_all_wait(self) -> bool:
        return all(status["admission"]["open_tasks"]["used"] == 0 for status in await self._statuses())

    async def _report(self, what: str) -> None:
        replicas = self._mesh.replicas
        _, status = await ask(replicas[0], "GET", "/status")
        megabytes = [round(resident_bytes(replica.child.pid) / 1e6) for replica in replicas]
        tasks = {state: number for state, number in status["tasks"].items() if number}
        click.echo(
            f"{time.monotonic() - self._began:5.0f} s, {what}: {len(self._accepted):,} accepted, refused "
            f"{dict(self._refusals)}, {tasks}, view {status['view']}, {megabytes} MB, {self._cpu_s():.0f} s of CPU"
        )

    async def _report_regularly(self) -> None:
        while True:
            await asyncio.sleep(REPORT_S)
            await self._report("going on")

    def _cpu_s(self) -> float:
        return sum(cpu_s(replica.child.pid) for replica in self._mesh.replicas)

    async def _submit_all(self, kind: str, tasks: int) -> None:
        numbers = iter(range(tasks))

        async def submit_through(replica: Replica) -> None:
            with closing(replica.new_wire()) as wire:
                for number in numbers:
                    await self._submit(wire, kind, number)

        await asyncio.gather(*map(submit_through, self._mesh.replicas * (CONNECTIONS // 3)))

    async def _submit(self, wire: Wire, kind: str, number: int) -> bool:
        """Returns whether the task was accepted. A refusal must name its limit, and say that nothing was stored."""
        body = {"kind": kind, "key": str(number), "payload": number, "priority": 0 if kind == "job" else 1}
        status, answer = await wire.ask("POST", "/submit", body, limit_s=LIMIT_S)
        while status >= 500 and "limit" not in answer:
            self._unclear[f"{status} {answer}"] += 1
            await asyncio.sleep(1.0)
            status, answer = await wire.ask("POST", "/submit", body, limit_s=LIMIT_S)
        if status in (200, 202):
            self._accepted.append(f"{kind}/{number}")
            return True
        if not (answer.get("limit") and "was not stored" in str(answer)):
            raise ActonceError(f"{kind}/{number} got neither an acceptance nor a clear refusal: {status} {answer}")
        self._refusals[answer["limit"]] += 1
        return False

    async def _run_burst(self, turns: int) -> None:
        await self._submit_all("turn", turns)
        latest = [task for task in self._accepted[-CONNECTIONS:] if task.startswith("turn/")]
        await asyncio.gather(*(self._check_result(self._mesh.replicas[0], task) for task in latest))

    async def _soak(self, soak_s: float, turns_per_s: float, numbers: Iterator[int]) -> None:
        replicas = self._mesh.replicas
        began, cpu_before_s = time.monotonic(), self._cpu_s()
        samples: list[list[int]] = []
        async with asyncio.TaskGroup() as turns:
            while time.monotonic() < began + soak_s or len(samples) < 4:
                self._mesh.check()
                samples.append([resident_bytes(replica.child.pid) for replica in replicas])
                await self._start_turns(turns, numbers, turns_per_s)
        share = (self._cpu_s() - cpu_before_s) / (time.monotonic() - began)
        click.echo(f"The soak took {share:.0%} of a core.")
        for replica, sizes in zip(replicas, zip(*samples, strict=True), strict=True):
            quarter = len(sizes) // 4
            early, late = statistics.median(sizes[quarter : 2 * quarter]), statistics.median(sizes[-quarter:])
            growth = f"replica {replica.name} went from {early / 1e6:.0f} MB to {late / 1e6:.0f} MB"
            click.echo(f"Between the second quarter and the last, {growth}.")
            if late > early * (1 + GROWTH_SHARE) + GROWTH_BYTES:
                self.failures.append(growth)

    async def _start_turns(self, turns: asyncio.TaskGroup, numbers: Iterator[int], turns_per_s: float) -> None:
        """Start the turns between two samples."""
        for _ in range(max(1, round(turns_per_s * SAMPLE_S))):
            turns.create_task(self._take_turn(next(numbers)))
            await asyncio.sleep(1 / turns_per_s)

    async def _take_turn(self, number: int) -> None:
        replica = self._mesh.replicas[number % 3]
        with closing(replica.new_wire()) as wire:
            is_accepted = await self._submit(wire, "turn", number)
        if is_accepted:
            await self._check_result(replica, f"turn/{number}")

    async def _signal_some(self) -> None:
        waiting = [task for task in self._accepted if task.startswith("approve/")]
        chosen = waiting[:: max(1, len(waiting) // SIGNALLED)]
        first, second, _ = self._mesh.replicas
        for task in chosen:
            await ask(first, "POST", "/signal", {"task": task, "name": "approval", "value": True})
        await asyncio.gather(*(self._check_result(second, task) for task in chosen))

    async def _check_result(self, replica: Replica, task: str) -> None:
        deadline = time.monotonic() + RESULT_S
        status, answer = await ask(replica, "GET", f"/result/{task}?wait=30")
        while status in NOT_YET and time.monotonic() < deadline:
            await asyncio.sleep(1.0)
            status, answer = await ask(replica, "GET", f"/result/{task}?wait=30")
        if status != 200 or answer.get("result") != task:
            self.failures.append(f"{task} has no result: {status} {answer}")

    async def _check_work(self) -> None:
        """Every replica must hold exactly the accepted tasks, and no step may have run twice."""
        for replica, status in zip(self._mesh.replicas, await self._statuses(), strict=True):
            tasks = status["tasks"]
            if sum(tasks.values()) != len(self._accepted) or tasks["failed"]:
                self.failures.append(f"{len(self._accepted):,} tasks were accepted, but {replica.name} has {tasks}")
        runs = Counter(self._mesh.work_log.read_text().split())
        self._fail_if_any("ran twice", (task for task, times in runs.items() if times > 1))
        self._fail_if_any("ran although they were refused", runs.keys() - self._accepted)

    def _fail_if_any(self, what: str, tasks: Iterable[str]) -> None:
        if found := sorted(tasks):
            self.failures.append(f"{len(found):,} tasks {what}, such as {found[0]}")


@click.command(context_settings={"show_default": True})
@click.option("--tasks", type=click.IntRange(1), default=100_000, help="The tasks of the backlog.")
@click.option("--signal-share", type=click.FloatRange(0, 1), default=0.2, help="The share that waits for a signal.")
@click.option("--soak", type=click.FloatRange(1), default=1800.0, help="Seconds of steady turns after the submissions.")
@click.option("--rate", type=click.FloatRange(1), default=3.0, help="Turns a second during the soak.")
@click.option("--core", type=click.IntRange(0), default=0, help="The core that the replicas share.")
def main(tasks: int, signal_share: float, soak: float, rate: float, core: int) -> None:
    """Print the progress, and exit with 1 if a check fails."""

    async def run(folder: Path) -> list[str]:
        waiting = round(tasks * signal_share)
        async with PinnedMesh(folder, core) as mesh:
            trial = Trial(mesh)
            await trial.run(waiting=waiting, queued=tasks - waiting, soak_s=soak, turns_per_s=rate)
        return trial.failures

    folder = Path(tempfile.mkdtemp(prefix="backlog-"))
    try:
        failures = asyncio.run(run(folder))
    except ActonceError as error:
        failures = [str(error)]
    if failures:
        raise click.ClickException(f"{'; '.join(failures[:10])}. Logs and journals are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()

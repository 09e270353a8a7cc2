"""The time that each interface takes, at a usual size and at ten times that.

python -m benchmarks.interfaces [--only NAME]...

The CPU time is that of this process, of the commands that it runs, and of the replica. It needs Linux, for /proc.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, redirect_stdout
from functools import partial

import click

from actonce import Client, Replica, SyncClient
from actonce.lab.mesh import ACTONCE, ISOLATED, Mesh
from actonce.testing import Harness, explore
from benchmarks import interfaces_agent
from benchmarks.interfaces_agent import agent
from benchmarks.rivals.servers import cpu_s
from benchmarks.tables import table
from benchmarks.waiting import LIMIT_S, alone

TARGET = f"{interfaces_agent.__file__}:agent"
FACTOR = 10
USUAL = {"turns": 30, "events": 300, "waiting": 50, "tested": 10, "steps": 20, "days": 3, "explored": 1}


class Stopwatch:
    """Keeps the CPU time and the wall time of each job, by its size."""

    def __init__(self) -> None:
        self.times: dict[str, dict[int, tuple[float, float]]] = {}

    @contextmanager
    def timing(self, job: str, size: int, mesh: Mesh | None = None) -> Iterator[None]:
        cpu_before_s, began = _cpu_so_far_s(mesh), time.perf_counter()
        yield
        wall_s = time.perf_counter() - began
        self.times.setdefault(job, {})[size] = (_cpu_so_far_s(mesh) - cpu_before_s, wall_s)

    def describe(self) -> list[str]:
        """A table with both sizes of each job, and their ratio."""
        rows = []
        for job, by_size in self.times.items():
            (small, usual), (large, tenfold) = by_size.items()
            cells = [job, f"{small:,} / {large:,}"]
            for usual_s, tenfold_s in zip(usual, tenfold, strict=True):
                cells += [f"{usual_s * 1000:,.0f} / {tenfold_s * 1000:,.0f}", f"{tenfold_s / usual_s:.1f}"]
            rows.append(cells)
        return table(("Job", "N", "CPU, ms", "Ratio", "Wall time, ms", "Ratio"), rows)


def _cpu_so_far_s(mesh: Mesh | None) -> float:
    ended_commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    running = [] if mesh is None else [child for child in mesh.children if child.is_running]
    replicas_s = sum(cpu_s(child.pid) for child in running)
    return time.process_time() + ended_commands.ru_utime + ended_commands.ru_stime + replicas_s


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise click.ClickException(f"expected {wanted!r:.200}, but got {found!r:.200}")


def sizes(name: str) -> tuple[int, int]:
    return USUAL[name], USUAL[name] * FACTOR


def run_command(*arguments: str) -> str:
    """Run `actonce`, and return what it prints."""
    command = [*ACTONCE, *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, env=os.environ | ISOLATED).stdout


@asynccontextmanager
async def running() -> AsyncIterator[Mesh]:
    """One new replica in a process of its own."""
    with tempfile.TemporaryDirectory() as folder:
        async with alone(folder, TARGET) as mesh:
            yield mesh


async def take_turn(caller: Client | Replica, number: int) -> None:
    task = await caller.submit("reply", f"message {number}")
    expect(await task.result(), f"MESSAGE {number}")


async def time_caller(watch: Stopwatch, name: str, caller: Client | Replica, mesh: Mesh | None) -> None:
    await take_turn(caller, 0)  # the first connects, and imports
    for turns in sizes("turns"):
        with watch.timing(f"`{name}`: N turns at once", turns, mesh):
            await asyncio.gather(*(take_turn(caller, number) for number in range(turns)))
    for events in sizes("events"):
        with watch.timing(f"`{name}`: a stream of N events", events, mesh):
            task = await caller.submit("count", events)
            expect([event async for event in task.stream()], list(range(events)))


async def client(watch: Stopwatch) -> None:
    async with running() as mesh, Client(mesh.replicas[0].address, timeout_s=LIMIT_S) as caller:
        await time_caller(watch, "Client", caller, mesh)


async def embedded(watch: Stopwatch) -> None:
    with tempfile.TemporaryDirectory() as folder:
        async with Replica(agent, data=folder, listen="127.0.0.1:0", new=True) as replica:
            await time_caller(watch, "Replica", replica, None)


async def blocking_client(watch: Stopwatch) -> None:
    async with running() as mesh:
        with SyncClient(mesh.replicas[0].address, timeout_s=LIMIT_S) as caller:
            caller.submit("reply", "first").result()
            for turns in sizes("turns"):
                with watch.timing("`SyncClient`: N turns in a row", turns, mesh):
                    for number in range(turns):
                        expect(caller.submit("reply", f"message {number}").result(), f"MESSAGE {number}")


async def http(watch: Stopwatch) -> None:
    async with running() as mesh:
        ask = partial(mesh.replicas[0].wire.ask, "POST", "/submit?wait=60", limit_s=LIMIT_S)
        await ask({"kind": "reply", "payload": "first"})
        for turns in sizes("turns"):
            with watch.timing("`POST /submit?wait=`: N turns in a row", turns, mesh):
                for number in range(turns):
                    _, answer = await ask({"kind": "reply", "payload": f"message {number}"})
                    expect(answer.get("result"), f"MESSAGE {number}")


async def commands(watch: Stopwatch) -> None:
    for tasks in sizes("waiting"):
        async with running() as mesh:
            await fill(mesh, tasks)
            time_commands(watch, mesh, tasks)
            await time_start(watch, mesh, tasks)


async def fill(mesh: Mesh, tasks: int) -> None:
    """Submit the tasks, and return once all of them wait for their approval."""
    async with Client(mesh.replicas[0].address, timeout_s=LIMIT_S) as caller:

        async def all_wait() -> bool:
            counts = (await caller.status())["tasks"]
            return bool(counts["held"] == tasks)

        await asyncio.gather(*(caller.submit("approve", "tea", key=number) for number in range(tasks)))
        await mesh.until("all tasks to wait", all_wait, LIMIT_S, interval_s=0.5)


def time_commands(watch: Stopwatch, mesh: Mesh, tasks: int) -> None:
    (replica,) = mesh.replicas
    at = f"--at={replica.address}"

    def timed(name: str, *arguments: str) -> str:
        with watch.timing(f"`actonce {name}`, with N waiting tasks", tasks, mesh):
            return run_command(*name.split(), *arguments)

    expect(json.loads(timed("status", at, "--json"))["acting"], True)
    expect(timed("tasks", at, f"--limit={tasks}").count("approve/"), tasks)
    expect(json.loads(timed("submit", "reply", '"hello"', at, "--wait=60", "--json"))["result"], "HELLO")
    expect(json.loads(timed("check", TARGET, at, "--json"))["counts"]["fits"], tasks)
    backup = mesh.folder / "backup.actonce"
    timed("journal backup", str(backup), f"--data={replica.data}")
    expect(json.loads(run_command("check", TARGET, f"--backup={backup}", "--json"))["counts"]["fits"], tasks)


async def time_start(watch: Stopwatch, mesh: Mesh, tasks: int) -> None:
    (replica,) = mesh.replicas
    await replica.child.akill()
    replica.wire.close()
    async with Client(replica.address, timeout_s=LIMIT_S) as caller:
        with watch.timing("A start after `kill -9`, with N waiting tasks, until a turn has ended", tasks, mesh):
            mesh.start(replica)
            await mesh.until_whole()
            await take_turn(caller, 0)


async def harness(watch: Stopwatch) -> None:
    approve_all(1)  # the first imports
    for tasks in sizes("tested"):
        with watch.timing("`Harness`: N tasks wait, and are approved", tasks):
            approve_all(tasks)
    for steps in sizes("steps"):
        with watch.timing("`Harness`: a task of N steps", steps), Harness(agent, strict=True) as bot:
            expect(bot.submit("add", steps).result(), steps)
    for days in sizes("days"):
        with watch.timing("`Harness`: a task sleeps N times for a day", days), Harness(agent) as bot:
            task = bot.submit("hibernate", days)
            bot.skip(f"{days + 1}d")
            expect(task.result(), days)


def approve_all(count: int) -> None:
    with Harness(agent, strict=True) as bot:
        tasks = [bot.submit("approve", "tea") for _ in range(count)]
        for task in tasks:
            task.signal("approval", True)
            expect(task.result(), True)
        expect(bot.posts("desk"), ["TEA"] * count)


async def exploration(watch: Stopwatch) -> None:
    def scenario(steps: int, bot: Harness) -> None:
        expect(bot.submit("add", steps).result(), steps)

    for steps in sizes("explored"):
        with watch.timing("`explore`: a task of N steps", steps), redirect_stdout(sys.stderr):
            explore(agent, partial(scenario, steps))


INTERFACES: dict[str, Callable[[Stopwatch], Awaitable[None]]] = {
    "client": client,
    "blocking-client": blocking_client,
    "embedded": embedded,
    "http": http,
    "commands": commands,
    "harness": harness,
    "explore": exploration,
}


async def measure(names: Sequence[str]) -> list[str]:
    watch = Stopwatch()
    for name in names:
        await INTERFACES[name](watch)
    return watch.describe()


@click.command()
@click.option("--only", multiple=True, type=click.Choice(list(INTERFACES)), help="Only this; repeatable.")
def main(only: tuple[str, ...]) -> None:
    """Time each interface at two sizes."""
    click.echo("\n".join(asyncio.run(measure(only or list(INTERFACES)))))


if __name__ == "__main__":
    main()

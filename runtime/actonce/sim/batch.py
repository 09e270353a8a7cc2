"""Runs many seeds on worker processes, and checks that a seed gives the same trace in each.

A worker is `python -m actonce.sim.batch`. It reads one JSON line with the batch's parameters, and writes one JSON
line per seed. Workers get different PYTHONHASHSEEDs, and the first seeds run on all of them: a differing trace shows
that a handler, or Actonce itself, depends on something that the simulation does not control.
"""

from __future__ import annotations

import gc
import hashlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time  # noqa: TID251 - times and paces real worker processes
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from queue import SimpleQueue
from threading import Thread  # noqa: TID251 - reads the output of real worker processes
from typing import Any

from actonce.core.errors import ConfigError
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.detector.patches import warning_patches
from actonce.features.steps.api import inside
from actonce.model.loading import load_agent
from actonce.sim import plan as faults
from actonce.sim.adopt import Adopted, due, importing, left_out, work_of
from actonce.sim.plan import Mix, Plan, from_json, to_json
from actonce.sim.run import Scenario, SeedOutcome, begin, run_seed
from actonce_crdt import Json

COLLECT_EACH_S = 1.0
"""CPU seconds between garbage collections. No seed makes enough garbage in this time to matter."""

SAMPLE = 3
"""Seeds that every worker runs."""

NETWORK = ("socket.connect", "socket.getaddrinfo", "socket.sendto")
PROGRAMS = ("subprocess.Popen", "os.system", "os.posix_spawn", "os.exec", "os.fork", "os.forkpty")
"""The audit events for network access and for starting programs."""

REFUSED = "refused "
"""Prefix of the counters for handlers' attempts to reach the outside."""
refused = Counter[str]()
"""Refused attempts in this seed. Counted because clients wrap the error, and handlers may swallow it."""


@dataclass(frozen=True, slots=True)
class Order:
    """The parameters of a batch. JSON-like, because they are sent to worker processes."""

    target: str
    """MODULE:AGENT or path/file.py:AGENT."""
    replicas: tuple[int, int] = (3, 3)
    seconds: float = 60.0
    tasks: int = 30
    loss: float = 0.0
    weights: tuple[tuple[str, int], ...] = Mix().weights
    partition_s: tuple[float, float] = Mix().partition_s
    patience_s: float = 0.0
    payloads: dict[str, Json] = field(default_factory=dict)
    plan: str | None = None
    eager_archive: bool = False
    signals: dict[str, Json] = field(default_factory=dict)


@dataclass(slots=True)
class Summary:
    """Totals over seeds."""

    seeds: int = 0
    failing: dict[int, list[str]] = field(default_factory=dict)
    plans: dict[int, str] = field(default_factory=dict)
    """Plans of failing seeds."""
    traces: dict[int, str] = field(default_factory=dict)
    nondeterministic: dict[int, str] = field(default_factory=dict)
    """Seeds whose trace differed between processes, with the first event that did."""
    totals: Counter[str] = field(default_factory=Counter)
    sometimes: Counter[str] = field(default_factory=Counter)
    simulated_s: float = 0.0
    took_s: float = 0.0
    """Real time, of all workers together."""
    heal_s_max: float = 0.0
    wait_s_max: float = 0.0
    errors: dict[str, str] = field(default_factory=dict)
    """By kind, an error of a task that permanently failed."""
    worked: set[str] = field(default_factory=set)
    left_out: list[str] = field(default_factory=list)
    """Kinds of which no task was submitted."""
    interrupted: bool = False
    """By Ctrl-C, before all seeds were run."""

    @property
    def unproved(self) -> list[str]:
        """Kinds of which every task failed."""
        return sorted(self.errors.keys() - self.worked)

    @property
    def trace(self) -> str:
        """One hash over the traces of all seeds."""
        return hashlib.sha256(json.dumps(sorted(self.traces.items())).encode()).hexdigest()


def scenario(order: Order) -> tuple[Scenario, Adopted, Plan | None]:
    """Build the scenario, the agent factory and the fixed plan for a batch, in this process.

    Raises:
        ConfigError: the agent cannot be loaded, or nothing of it would run.
    """
    agent = load_agent(order.target)
    work = work_of(agent, order.payloads)
    if not work and not due(agent, order.seconds):
        longer = ", or raise --seconds until a schedule is due" if agent.schedules else ""
        raise ConfigError(
            f"nothing of agent {agent.name!r} would run in {order.seconds:g} s (it has: {', '.join(agent.tasks)}): "
            f"declare @agent.task(..., example=...), or give a payload with --payload KIND=JSON{longer}"
        )
    mix = Mix(weights=order.weights, partition_s=order.partition_s)
    made = Scenario(
        replicas=order.replicas,
        seconds=order.seconds,
        tasks=order.tasks,
        mix=mix,
        loss=order.loss,
        work=work,
        patience_s=order.patience_s,
        signals=order.signals,
        settings=EAGER_ARCHIVE if order.eager_archive else LAN,
    )
    return made, Adopted(agent, order.target), from_json(order.plan) if order.plan is not None else None


def _check_names(plan: Plan, seeds: range, made: Scenario) -> None:
    named = {name for fault in plan for name in _named(fault)}
    for seed in seeds if named else ():
        names = begin(seed, made)[1]
        if strangers := named - set(names):
            raise ConfigError(f"the plan names {min(strangers)!r}; the replicas of seed {seed} are {', '.join(names)}")


def _named(fault: faults.Fault) -> tuple[str, ...]:
    """The replicas that it names."""
    match fault:
        case faults.Partition():
            return fault.side
        case faults.OneWay() | faults.SlowLink() | faults.CutLink() | faults.DropLink():
            return fault.source, fault.target
        case faults.Order():
            sort, _, name = fault.target.partition(":")
            return (fault.replica, name) if sort == "replica" else (fault.replica,)
        case faults.Vote():
            return fault.replica, fault.name
        case faults.Burst() | faults.LockDown():
            return ()
        case _:
            return (fault.replica,)


def run_batch(order: Order, seeds: range, jobs: int, progress: Callable[[Summary], None]) -> Summary:
    """Run all seeds on `jobs` processes. `progress` is called after each. Ctrl-C ends it with what was run by then.

    Raises:
        ConfigError: the batch is invalid, or a worker failed.
    """
    made, make_agent, plan = scenario(order)  # errors of the user are found here, once
    _check_names(plan or (), seeds, made)
    shares = [[*seeds[:SAMPLE], *seeds[SAMPLE + job :: jobs]] for job in range(max(jobs, 2 if seeds else 0))]
    if jobs == 1:
        shares = [list(seeds), list(seeds[:SAMPLE])]
    summary = Summary(left_out=left_out(make_agent.agent, order.payloads, order.seconds))
    seen = dict[int, dict[str, Any]]()
    began = time.monotonic()
    try:
        with closing(_work(order, [share for share in shares if share])) as lines:
            for line in lines:
                if (seed := int(line["seed"])) not in seen:
                    seen[seed] = line
                    _add(summary, line)
                    summary.took_s = time.monotonic() - began
                    progress(summary)
                elif line["trace"] != seen[seed]["trace"]:
                    summary.nondeterministic[seed] = _first_difference(seen[seed]["events"], line["events"])
        if missing := len(seeds) - len(seen):
            raise ConfigError(f"{missing} of {len(seeds)} seeds gave no result: does a handler end its process?")
    except KeyboardInterrupt:
        summary.interrupted = True
    return summary


def _add(summary: Summary, line: dict[str, Any]) -> None:
    seed = int(line["seed"])
    summary.seeds += 1
    summary.traces[seed] = line["trace"]
    if line["violations"]:
        summary.failing[seed] = line["violations"]
        summary.plans[seed] = line["plan"]
    for name in ("tasks", "acknowledged", "posts", "doubled", "doubts"):
        summary.totals[name] += line[name]
    summary.sometimes.update(line["sometimes"])
    summary.errors = line["errors"] | summary.errors
    summary.worked.update(line["worked"])
    summary.simulated_s += line["simulated_s"]
    summary.heal_s_max = max(summary.heal_s_max, line["heal_s"])
    summary.wait_s_max = max(summary.wait_s_max, line["wait_s"])


def _first_difference(one: list[str], other: list[str]) -> str:
    for mine, theirs in zip(one, other, strict=False):
        if mine != theirs:
            named = re.search(r"'([^'/]+)/", mine) or re.search(r"'([^'/]+)/", theirs)
            culprit = f"look at the handler of {named[1]!r}; " if named else ""
            return f"{culprit}two runs differ first in\n  {mine}\n  {theirs}"
    return "one run is longer than the other"


def _work(order: Order, shares: list[list[int]]) -> Generator[dict[str, Any]]:
    """Lines of all workers as they come."""
    lines: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
    workers = []
    for number, share in enumerate(shares):
        # What this process can import, its workers can: also when it runs from a checkout.
        path = os.pathsep.join([str(Path.cwd()), *filter(None, sys.path)])
        environment = {**os.environ, "PYTHONHASHSEED": str(number + 1), "PYTHONPATH": path, "PYTHONUNBUFFERED": "1"}
        worker = subprocess.Popen(
            [sys.executable, "-m", "actonce.sim.batch"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            text=True,
        )
        workers.append(worker)
        alone = number == 0 and len(share) == 1  # then prints are to be seen, once, and at once: a handler may hang
        text = json.dumps({"order": asdict(order), "seeds": share, "prints": alone})
        Thread(target=_read, args=(worker, text, lines), daemon=True).start()
    try:
        left = len(workers)
        while left:
            line = lines.get()
            if line is None:
                left -= 1
            else:
                yield line
        if any(worker.wait() for worker in workers):
            raise ConfigError("a worker process of the simulation failed; what it said is above")
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()


def _read(worker: subprocess.Popen[str], text: str, lines: SimpleQueue[dict[str, Any] | None]) -> None:
    assert worker.stdin is not None
    assert worker.stdout is not None
    try:
        with worker.stdin, worker.stdout:
            worker.stdin.write(text)
            worker.stdin.close()
            for line in worker.stdout:
                if line.endswith("\n"):  # else it was killed in the middle
                    lines.put(json.loads(line))
    finally:
        lines.put(None)


def describe(outcome: SeedOutcome, *, events: bool) -> dict[str, Any]:
    """One seed as JSON."""
    facts = {field.name: getattr(outcome, field.name) for field in fields(outcome)}
    return facts | {"plan": to_json(outcome.plan), "events": outcome.events if events else []}


def _refuse(event: str, _: tuple[Any, ...]) -> None:
    if event in NETWORK:
        refused[f"{REFUSED}network"] += not importing.get()
        raise RuntimeError("no network in a simulation")
    if event in PROGRAMS and not importing.get():  # an OSError: who only asks `uname` for something can go on
        refused[f"{REFUSED}programs"] += 1
        raise PermissionError("no other programs in a simulation")


def _sleep(seconds: float, really: Callable[[float], None] = time.sleep) -> None:
    """Replaces `time.sleep`. Inside a handler it returns at once, since it would stall all replicas."""
    if inside.get() is None:
        really(seconds)


def _connections() -> set[int]:
    """File descriptors of connected sockets."""
    found = set[int]()
    for number in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):  # no socket, or not connected
            one = socket.socket(fileno=number)
            try:
                if one.type == socket.SOCK_STREAM and one.getpeername():  # neither a log nor an event loop's own
                    found.add(number)
            finally:
                one.detach()
    return found


def _shut_down(connections: set[int]) -> None:
    for number in connections:
        with suppress(OSError), socket.socket(fileno=os.dup(number)) as one:
            one.shutdown(socket.SHUT_RDWR)


def main() -> None:
    """A worker."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the command, which ends us
    job = json.load(sys.stdin)
    results = os.fdopen(os.dup(1), "w")
    os.dup2(2 if job["prints"] else os.open(os.devnull, os.O_WRONLY), 1)  # for what handlers print
    order = Order(**job["order"])
    vars(time)["sleep"] = _sleep
    warning_patches.allow()
    before = _connections()
    made, make_agent, plan = scenario(order)
    sys.addaudithook(_refuse)  # handlers would make thousands of real calls
    _shut_down(_connections() - before)  # what the agent opened as it was imported would carry them, too
    gc.freeze()
    gc.disable()  # now and then, between seeds, is enough: a tenth of the time, and half of it where seeds are short
    collected = time.process_time()
    for number, seed in enumerate(job["seeds"]):
        outcome = run_seed(seed, made, make_agent, plan)
        outcome.sometimes.update(refused)
        refused.clear()
        if time.process_time() - collected > COLLECT_EACH_S:
            gc.collect()
            collected = time.process_time()
        print(json.dumps(describe(outcome, events=number < SAMPLE)), file=results, flush=True)


if __name__ == "__main__":
    main()

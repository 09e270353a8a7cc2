"""What `python -m benchmarks` measures: each part is a function of the number of runs, to lines of Markdown."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path
from typing import Any

import anyio

from actonce.lab.bench import growth_report
from actonce.lab.bench.speed import spreads
from benchmarks import archive_healing, document, document_size
from benchmarks.chats import compare as chat_comparison
from benchmarks.failover import measure as failing_over
from benchmarks.long import compare as long_comparison
from benchmarks.rivals.catalog import OURS, RIVALS, Rival
from benchmarks.rivals.measure import measure_speed, measure_takeover
from benchmarks.rivals.servers import Missing, Nats
from benchmarks.rivals.stage import TROUBLE, versions
from benchmarks.starter import crowd
from benchmarks.tables import commit, conditions, ratios, seconds, spread, table
from benchmarks.turns import compare
from benchmarks.turns.cells import Size, by_cells
from benchmarks.turns.cluster import distance, faults
from benchmarks.turns.cluster import speed as cluster_speed
from benchmarks.turns.cluster import systems as clusters
from benchmarks.turns.systems import SYSTEMS, System

FLOOD_S, TRICKLE_TASKS, TRICKLE_RATE = 2.0, 100, 50.0
SPEED_FIGURES = {
    "tasks/s": "tasks_per_s",
    "CPU a task": "cpu_s_per_1000",
    "submit to start, p50": "start_p50_ms",
    "p99": "start_p99_ms",
}
SCALE_FIGURES = {
    "replicas": "replicas",
    "links of a follower, mean": "neighbours",
    "links to a member, at most": "hops_max",
    "idle messages/s per follower": "idle_messages_per_s",
    "idle bytes/s, without transport headers": "idle_bytes_per_s",
    "extra messages per follower and task": "messages_per_task",
    "extra bytes per follower and task": "bytes_per_task",
    "copies of an update forwarded per replica (ideal: 1)": "pushes_per_update",
    "redundant copies received": "doubles_per_update",
    "messages from a member to followers per task": "member_messages_per_task",
    "time to reach a follower, p50, s": "spread_p50_s",
    "time to reach the last follower, s": "formed_max_s",
    "time to reach the last follower while the tree forms (first five tasks), s": "spread_max_s",
    "time to converge after the crashes, s": "heal_s",
}
TAKEOVER_LIMIT_S = 65.0
AT_ONCE = 6
"""Takeovers that are waited for at once: they take seconds, and hardly any CPU."""
PLOT = "convergence.png"

Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Options:
    """Of one run of everything."""

    runs: int
    folder: Path
    """Where pictures go."""
    say: Say
    rivals: Sequence[Rival] = RIVALS
    growth: Sequence[str] = ()
    """Further options of `actonce bench growth`."""
    people: Sequence[int] = chat_comparison.PEOPLE
    systems: Collection[str] | None = None
    """The keys of the systems that run chats and turns; None for all."""

    def choose(self, systems: Sequence[System]) -> list[System]:
        """The systems that were asked for."""
        return [system for system in systems if self.systems is None or system.key in self.systems]


class NotMeasured(Exception):
    """A part has no figures; the message says why."""


def chats(options: Options) -> list[str]:
    """Many people who chat at once, on Actonce and DBOS, and on a bare server if it is asked for."""
    where = conditions(options.runs)
    systems = [chat_comparison.OURS, chat_comparison.DBOS]
    if options.systems is not None:
        systems = options.choose(chat_comparison.SYSTEMS)
    lines = chat_comparison.compare(systems, people=options.people, runs=options.runs, say=options.say)
    return [_repeat("python -m benchmarks --only chats", where), "", *lines]


def starter(options: Options) -> list[str]:
    """Many people on the generated app."""
    where = conditions(1)
    people = [count for count in options.people if count <= crowd.PEOPLE] or options.people
    lines = crowd.measured(people, runs=1, say=options.say)
    return [_repeat("python -m benchmarks --only starter", where), "", *lines]


def turns(options: Options) -> list[str]:
    """Agent turns, on Actonce and on durable execution engines. Restate is compared in `cluster`."""
    where = conditions(options.runs)
    systems = [system for system in options.choose(SYSTEMS) if system.key != "restate"]
    lines = compare.compare(systems, runs=options.runs, turns=compare.TURNS, say=options.say)
    return [_repeat("python -m benchmarks --only turns", where), "", *lines]


def cluster(options: Options) -> list[str]:
    """Agent turns over HTTP, against Restate's three nodes."""
    return _against_restate(options, "cluster", clusters.GUARDED_PAIR)


def unguarded(options: Options) -> list[str]:
    """The same turns without the guard, against one Restate server."""
    return _against_restate(options, "unguarded", clusters.UNGUARDED_PAIR)


def _against_restate(options: Options, name: str, pair: Sequence[str]) -> list[str]:
    where = conditions(options.runs)
    systems = [system for system in options.choose(clusters.SYSTEMS) if system.key in pair]
    lines = cluster_speed.compare(systems, runs=options.runs, say=options.say, size=cluster_speed.Size())
    return [_repeat(f"python -m benchmarks --only {name}", where), "", *lines]


def cluster_faults(options: Options) -> list[str]:
    """The pause, and the doubled and missing posts, when one of three nodes is killed or cut off."""
    where = conditions(options.runs)
    lines = faults.compare(options.choose(clusters.SYSTEMS), runs=options.runs, say=options.say)
    return [_repeat("python -m benchmarks --only cluster-faults", where), "", *lines]


def cluster_distance(options: Options) -> list[str]:
    """The time of a turn on even links, with a far node and with a silent one."""
    where = conditions(options.runs)
    systems = options.choose(distance.SYSTEMS)
    try:
        lines = distance.compare(systems, runs=options.runs, say=options.say, load=distance.Load())
    except Missing as error:
        raise NotMeasured(str(error)) from None
    return [_repeat("python -m benchmarks --only distance", where), "", *lines]


def long_chat(options: Options) -> list[str]:
    """One chat whose client sends its whole history, on Actonce, DBOS and Restate."""
    return _long(options, "long-chat", long_comparison.CHAT)


def long_loop(options: Options) -> list[str]:
    """One tool loop with a growing list of messages, on the same systems."""
    return _long(options, "long-loop", long_comparison.LOOP)


def _long(options: Options, name: str, shape: long_comparison.Shape) -> list[str]:
    where = conditions(options.runs)
    systems, sizes = options.choose(long_comparison.SYSTEMS), long_comparison.SIZES
    lines = long_comparison.compare(shape, systems, sizes=sizes, runs=options.runs, say=options.say)
    return [_repeat(f"python -m benchmarks --only {name}", where), "", *lines]


def resume(options: Options) -> list[str]:
    """From a fault in a step until it begins again, on the same systems."""
    where = conditions(options.runs)
    return [
        _repeat("python -m benchmarks --only resume", where),
        "",
        *compare.compare_resuming(options.choose(SYSTEMS), runs=options.runs, say=options.say),
    ]


def replicas(options: Options) -> list[str]:
    """Agent turns by the number of replicas."""
    where = conditions(options.runs)
    lines = compare.by_replicas(runs=options.runs, turns=compare.TURNS // 2, say=options.say)
    return [_repeat("python -m benchmarks --only replicas", where), "", *lines]


def cells(options: Options) -> list[str]:
    """Agent turns in four cells and in one mesh, and during a split."""
    try:
        Nats.find()
    except Missing as error:
        raise NotMeasured(str(error)) from None
    where = conditions(1)
    lines = by_cells(runs=1, say=options.say, size=Size())
    return [_repeat("python -m benchmarks --only cells", where), "", *lines]


def archives(options: Options) -> list[str]:
    """Convergence after a partition in which each side archived many tasks."""
    options.say("archives")
    where = conditions(options.runs)
    return [_repeat("python -m benchmarks --only archives", where), "", archive_healing.measured(runs=options.runs)]


def document_operations(options: Options) -> list[str]:
    """Single operations on a document, and the cost of old client ids."""
    options.say("document")
    where = conditions(options.runs)
    return [_repeat("python -m benchmarks --only document", where), "", *document.describe(options.runs)]


def document_sizes(options: Options) -> list[str]:
    """Documents of open tasks near the default limit."""
    options.say("size")
    where = conditions(options.runs)
    return [_repeat("python -m benchmarks --only size", where), "", *document_size.describe(options.runs)]


def speed(options: Options) -> list[str]:
    """Throughput, CPU and latency, ours and all rivals. They alternate, and every other run reverses their order."""
    where = conditions(options.runs)
    found: dict[str, list[dict[str, float]]] = {rival.name: [] for rival in options.rivals}
    failures = {}
    for run in range(options.runs):
        for rival in reversed(options.rivals) if run % 2 else options.rivals:
            if rival.name in failures:
                continue
            options.say(f"speed, run {run + 1}: {rival.name}")
            try:
                found[rival.name].append(anyio.run(_speed_of, rival))
            except TROUBLE as error:
                options.say(str(error))
                failures[rival.name] = str(error) if isinstance(error, Missing) else "did not get there in time"
                del found[rival.name]
    rows: list[Sequence[str]] = []
    for rival in options.rivals:
        if rival.name in failures:
            rows.append((rival.name, f"not measured: {failures[rival.name]}", "", "", "", rival.settings))
            continue
        medians = spreads(found[rival.name])
        figures = [spread(medians, name, 0 if name == "tasks_per_s" else 2) for name in SPEED_FIGURES.values()]
        rows.append((_versioned(rival), *figures, rival.settings))
    heads = (
        "",
        "tasks/s, enqueue while draining",
        "CPU s per 1,000 tasks, all processes",
        "submit to start at 50/s, p50 ms",
        "p99 ms",
        "settings",
    )
    lines = [*table(heads, rows), *ratios(found, SPEED_FIGURES)]
    return [_repeat("python -m benchmarks --only speed", where), "", *lines]


async def _speed_of(rival: Rival) -> dict[str, float]:
    found = await measure_speed(rival, runs=1, seconds=FLOOD_S, tasks=TRICKLE_TASKS, rate=TRICKLE_RATE)
    return {name: found[name] for name in SPEED_FIGURES.values()}


def takeover(options: Options) -> list[str]:
    """From the loss of a worker at work until another begins its task, ours and all rivals."""
    where = conditions(options.runs)
    return [_repeat("python -m benchmarks --only takeover", where), "", *anyio.run(_takeovers, options)]


async def _takeovers(options: Options) -> list[str]:
    free = asyncio.Semaphore(AT_ONCE)
    silent, killed = f"{OURS.name}, worker silent", f"{OURS.name}, worker killed on the same host"
    others = [rival for rival in options.rivals if rival.takeover and rival is not OURS]
    samples: defaultdict[tuple[str, bool], list[float | None]] = defaultdict(list)
    failed = set()

    async def measure(rival: Rival, name: str, *, fast: bool = False) -> None:
        """A case whose first run reaches the limit gets no further one."""
        if samples[name, fast] == [None] or (name, fast) in failed:
            return
        async with free:
            options.say(f"takeover: {name}{', fastest' if fast else ''}")
            try:
                found = await measure_takeover(rival, fast=fast, limit_s=TAKEOVER_LIMIT_S, silent=name == silent)
            except TROUBLE as error:
                options.say(str(error))
                failed.add((name, fast))
            else:
                samples[name, fast].append(found["takeover_s"])

    def cell(name: str, *, fast: bool = False) -> str:
        return "not measured" if (name, fast) in failed else seconds(samples[name, fast], TAKEOVER_LIMIT_S)

    def by_round(name: str, *, has_fast: bool = True) -> list[dict[str, float]]:
        pairs = zip_longest(samples[name, False], samples[name, has_fast])
        return [{head: s for head, s in zip(heads, pair, strict=True) if s is not None} for pair in pairs]

    heads = ("as documented", "at the fastest setting that makes sense")
    ours = (silent, killed) if OURS in options.rivals else ()
    for _ in range(options.runs):
        for name in ours:  # milliseconds: nothing else may run beside them
            await measure(OURS, name)
        await asyncio.gather(*(measure(rival, rival.name, fast=fast) for rival in others for fast in (False, True)))
    rows = [(name, f"{cell(name)}: defaults", "-") for name in ours]
    for rival in others:
        documented, fastest = cell(rival.name), cell(rival.name, fast=True)
        rows.append((rival.name, f"{documented}: {rival.documented}", f"{fastest}: {rival.fastest}"))
    rounds = {silent: by_round(silent, has_fast=False)} | {rival.name: by_round(rival.name) for rival in others}
    return [*table(("", *heads), rows), *(ratios(rounds, {head: head for head in heads}) if ours else ())]


def failover(options: Options) -> list[str]:
    """From a fault to a task's result, by what was under way."""
    where = conditions(options.runs)
    lines = failing_over.measured(runs=options.runs, say=options.say)
    return [_repeat("python -m benchmarks --only failover", where), "", *lines]


def regions(options: Options) -> list[str]:
    """The loss of one of two regions."""
    options.say("regions")
    lines = _output([sys.executable, "-m", "benchmarks.regions"])
    return [_repeat("python -m benchmarks.regions", f"Simulated. {commit()}"), "", *lines]


def kept_chats(options: Options) -> list[str]:
    """The disk space of kept chats, and the time to open, list and delete them."""
    options.say("kept-chats")
    where = conditions(1)
    rows = [line.split(": ", 1) for line in _output([sys.executable, "-m", "benchmarks.kept_chats"])]
    return [_repeat("python -m benchmarks.kept_chats", where), "", *table(("Measure", "Result"), rows)]


def interfaces(options: Options) -> list[str]:
    """Each interface at a usual size, and at ten times that."""
    options.say("interfaces")
    where = conditions(1)
    lines = _output([sys.executable, "-m", "benchmarks.interfaces"])
    return [_repeat("python -m benchmarks.interfaces", where), "", *lines]


def scale(options: Options) -> list[str]:
    """`actonce bench scale`: three members and many followers."""
    command = ["scale", "--replicas", "10,100,1000"]
    plot, picture = _picture(options, "scale.png", "messages per follower and propagation time, by number of replicas")
    found = _actonce(options, *command, *plot)["scales"]
    heads, *rows = ([head, *(str(one[name]) for one in found)] for head, name in SCALE_FIGURES.items())
    return [_repeat(f"actonce bench {' '.join(command)}", f"Simulated. {commit()}"), "", *table(heads, rows), *picture]


def partition(options: Options) -> list[str]:
    """`actonce bench convergence`: what dropped packets cost real processes, with and without a guard."""
    where = conditions(1)
    command = ["convergence", "--real", "--cut", "drop", "--partition", "5s", "--load", "20/s"]
    to_all, to_one = [*command, "--seeds", "3"], [*command, "--seeds", "3", "--deliver", "one"]
    rows = []
    for sent_to, found in (("all replicas", _actonce(options, *to_all)), ("one", _actonce(options, *to_one))):
        for guard, [row] in found["guards"].items():
            delayed = f"{row['delayed']:,} ({row['delayed_everywhere']:,})"
            heal = f"{row['heal_p50_s']:.2f} / {row['heal_max_s']:.2f}"
            counts = [f"{row[name]:,}" for name in ("tasks", "doubled", "refused")]
            rows.append((sent_to, guard, *counts, delayed, str(row["lost"]), heal))
    heads = (
        "each task is sent to",
        "guard",
        "tasks",
        "doubled",
        "refused",
        "delayed (ran on neither side)",
        "lost",
        "time to converge, median / largest s",
    )
    commands = "; ".join(f"actonce bench {' '.join(command)}" for command in (to_all, to_one))
    return [_repeat(commands, where), "", *table(heads, rows)]


def convergence(options: Options) -> list[str]:
    """`actonce bench convergence`: simulated heals, by the length of the cut, the replicas and the entries."""
    where = conditions(1)
    plot, picture = _picture(options, PLOT, "entries missing over time, through three cuts and their heals")
    commands = [
        ["convergence"],
        ["convergence", "--guard", "both", "--replicas", "5,10"],
        ["convergence", "--entries", "100000"],
    ]
    rows = []
    for command in commands:
        for row in _actonce(options, *command, *(plot if command is commands[0] else ()))["cases"]:
            case = str(row["replicas"]), row["guard"], f"{row['partition_s']:g}", f"{row['missing_entries']:,}"
            ours = f"{row['network_p50_s'] * 1000:.1f} + {row['cpu_p50_s'] * 1000:.1f}"
            plain = f"{row['pycrdt_network_s'] * 1000:.1f} + {row['pycrdt_cpu_s'] * 1000:.2f}"
            least, largest = row["ratio_range"]
            ratio = f"{row['ratio_p50']:.1f} ({least:.1f} to {largest:.1f})"
            rows.append((*case, ours, plain, f"{row['limit_s'] * 1000:.1f}", ratio, _counts(row)))
    heads = (
        "replicas",
        "guard",
        "cut, s",
        "entries missing",
        "heal: network + CPU, median ms",
        "plain pycrdt: network + CPU, ms",
        "limit, ms",
        "heal / limit",
        "lost, doubled (allowed)",
    )
    repeat = _repeat("; ".join(f"actonce bench {' '.join(one)}" for one in commands), where)
    return [repeat, "", *table(heads, rows), *picture]


def _counts(row: Mapping[str, Any]) -> str:
    return f"{row['lost']}, {row['doubled']} ({row['doubled_bound']})"


def growth(options: Options) -> list[str]:
    """`actonce bench growth --real`: agent-sized tasks at default settings, then a restart and a join."""
    where = conditions(1)
    command = ["growth", "--real", *options.growth]
    found = _actonce(options, *command)
    samples = table(*growth_report.sample_table(found))
    facts = [f"- {sentence}" for sentence in growth_report.summary(found)]
    return [_repeat(f"actonce bench {' '.join(command)}", where), "", *samples, "", *facts]


def _picture(options: Options, name: str, what: str) -> tuple[list[str], list[str]]:
    """The option that draws a picture, and the line that shows it; nothing without matplotlib."""
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        options.say("no picture: matplotlib is not installed: pip install '.[bench]'")
        return [], []
    return ["--plot", str(options.folder / name)], ["", f"![{what}]({name})"]


def quota(options: Options) -> list[str]:
    """`python -m benchmarks.quota`."""
    options.say("quota")
    where = conditions(1)
    runs = _run([sys.executable, "-m", "benchmarks.quota", "--json"])
    rows = [[name.replace("_", " "), *(json.dumps(run[name]) for run in runs)] for name in runs[0] if name != "run"]
    return [_repeat("python -m benchmarks.quota", where), "", *table(("", *(run["run"] for run in runs)), rows)]


def _actonce(options: Options, *arguments: str) -> dict[str, Any]:
    options.say(f"actonce bench {' '.join(arguments)}")
    return _run([sys.executable, "-m", "actonce", "bench", *arguments, "--json"])[-1]


def _run(command: Sequence[str]) -> list[dict[str, Any]]:
    """Run a command, and return the lines of JSON that it prints."""
    return [json.loads(line) for line in _output(command) if line.startswith("{")]


def _output(command: Sequence[str]) -> list[str]:
    """Run a command, and return the lines that it prints.

    Raises:
        NotMeasured: it failed, or printed nothing.
    """
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode or not done.stdout:
        said = (done.stderr.strip().splitlines() or [f"status {done.returncode}"])[-1]
        raise NotMeasured(f"{' '.join(command[2:])}: {said}")
    return done.stdout.splitlines()


def _versioned(rival: Rival) -> str:
    found = ", ".join(f"{name} {number}" for name, number in versions(rival).items())
    return f"{rival.name} ({found or 'this checkout'})"


def _repeat(command: str, where: str) -> str:
    return f"`{command}`. {where}"


PARTS: dict[str, Callable[[Options], list[str]]] = {
    "chats": chats,
    "starter": starter,
    "kept-chats": kept_chats,
    "turns": turns,
    "cluster": cluster,
    "cluster-faults": cluster_faults,
    "distance": cluster_distance,
    "unguarded": unguarded,
    "long-chat": long_chat,
    "long-loop": long_loop,
    "resume": resume,
    "replicas": replicas,
    "cells": cells,
    "speed": speed,
    "takeover": takeover,
    "failover": failover,
    "regions": regions,
    "partition": partition,
    "convergence": convergence,
    "archives": archives,
    "growth": growth,
    "scale": scale,
    "interfaces": interfaces,
    "quota": quota,
    "document": document_operations,
    "size": document_sizes,
}

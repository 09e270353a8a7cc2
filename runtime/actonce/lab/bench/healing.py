"""The results of `actonce bench convergence`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from actonce.lab.bench.figures import rank


@dataclass(frozen=True, slots=True)
class Healed:
    """One partition that ended. Times in seconds; a link is a pair of replicas, both directions together."""

    seed: int
    network_s: float
    """From the heal to equal digests: virtual time in a simulation, real time else."""
    cpu_s: float
    """Of the busiest replica in that time, where `network_s` does not hold it."""
    trips_s: float
    transfer_s: float
    apply_s: float
    missing_entries: int
    missing_bytes: int
    """Of the replica that lacked most."""
    idle_bytes_per_s: float
    """On one link, with nothing to do."""
    idle_messages_per_s: float
    bytes_per_task: float
    """What one task's whole life costs on the wire, beyond the idle traffic, for each replica that is to hear of it."""
    facts_per_task: float
    """The entries of one task as msgpack: the least that each of the others must be sent."""
    heal_bytes: float
    """On one link, from the heal to equal digests."""
    heal_messages: float
    tasks: int
    doubled: int
    """Posts beyond the first with the same key."""
    doubled_bound: int
    """How many the guarantees allow."""
    lost: int
    delayed: int = 0
    """Tasks that a replica had stored, and could neither finish nor report as finished before the heal."""
    delayed_everywhere: int = 0
    """The delayed tasks that no replica had finished."""
    waiting: int = 0
    """Tasks that in the end wait for a signal or a time, or for a task that does. They are not lost."""
    problems: tuple[str, ...] = ()
    refused: int = 0
    """Submissions that a cut-off replica did not acknowledge. The benchmark does not repeat them."""
    pycrdt_network_s: float = 0.0
    """The network time of plain pycrdt's sync of the same entries. It is calculated from the delay and the bytes."""
    pycrdt_cpu_s: float = 0.0
    pycrdt_bytes: int = 0
    cut_s: float = 0.0
    """How long a simulated cut lasted. Writing many extra entries prolongs it."""
    divergence: tuple[tuple[float, int], ...] = ()
    """Seconds since the heal, and how many entries the replica furthest behind lacked from then on. Simulated only."""

    @property
    def heal_s(self) -> float:
        return self.network_s + self.cpu_s

    @property
    def limit_s(self) -> float:
        """The least delay, the transfer of the missing bytes, the library's bare apply of them."""
        return self.trips_s + self.transfer_s + self.apply_s

    @property
    def ok(self) -> bool:
        """Healed, nothing lost, nothing doubled beyond what the guarantees allow. Says nothing of speed."""
        return not self.problems and not self.lost and self.doubled <= self.doubled_bound


def count_delayed(at_heal: Sequence[Mapping[str, bool]], in_the_end: Mapping[str, bool]) -> tuple[int, int]:
    """The counts `delayed` and `delayed_everywhere`, from whether each task that a replica knew had got through.

    A task that never gets through, such as a turn behind an open approval, was not delayed by the cut.
    """
    delayed = {task for tasks in at_heal for task, through in tasks.items() if not through and in_the_end.get(task)}
    return len(delayed), sum(not any(tasks.get(task) for tasks in at_heal) for task in delayed)


def summary(trials: Sequence[Healed]) -> dict[str, Any]:
    """All trials of one setup, for one line of JSON: medians unless the name says otherwise; counts are sums."""

    def median(of: Callable[[Healed], float]) -> float:
        return rank([of(trial) for trial in trials], 0.5)

    def span(of: Callable[[Healed], float]) -> list[float]:
        return [round(pick(map(of, trials)), 6) for pick in (min, max)]

    ratios = [trial.heal_s / trial.limit_s for trial in trials if trial.limit_s]
    heals = [trial.heal_s for trial in trials]
    return {
        "trials": len(trials),
        "heal_p50_s": round(rank(heals, 0.5), 6),
        "heal_p99_s": round(rank(heals, 0.99), 6),
        "heal_max_s": round(max(heals), 6),
        "network_p50_s": round(median(lambda trial: trial.network_s), 6),
        "cpu_p50_s": round(median(lambda trial: trial.cpu_s), 6),
        "network_range_s": span(lambda trial: trial.network_s),
        "cpu_range_s": span(lambda trial: trial.cpu_s),
        "pycrdt_network_s": round(median(lambda trial: trial.pycrdt_network_s), 6),
        "pycrdt_cpu_s": round(median(lambda trial: trial.pycrdt_cpu_s), 6),
        "pycrdt_bytes": int(median(lambda trial: trial.pycrdt_bytes)),
        "limit_s": round(median(lambda trial: trial.limit_s), 6),
        "limit_trips_s": round(median(lambda trial: trial.trips_s), 6),
        "limit_transfer_s": round(median(lambda trial: trial.transfer_s), 6),
        "limit_apply_s": round(median(lambda trial: trial.apply_s), 6),
        "ratio_p50": round(rank(ratios, 0.5), 2) if ratios else 1.0,  # nothing to heal takes no time
        "ratio_range": [round(pick(ratios, default=1.0), 2) for pick in (min, max)],
        "missing_entries": int(median(lambda trial: trial.missing_entries)),
        "missing_bytes": int(median(lambda trial: trial.missing_bytes)),
        "heal_bytes_per_link": round(median(lambda trial: trial.heal_bytes)),
        "heal_messages_per_link": round(median(lambda trial: trial.heal_messages), 1),
        "idle_bytes_per_s_per_link": round(median(lambda trial: trial.idle_bytes_per_s)),
        "idle_messages_per_s_per_link": round(median(lambda trial: trial.idle_messages_per_s), 1),
        "bytes_per_task": round(median(lambda trial: trial.bytes_per_task)),
        "facts_per_task": round(median(lambda trial: trial.facts_per_task)),
        "tasks": sum(trial.tasks for trial in trials),
        "doubled": sum(trial.doubled for trial in trials),
        "doubled_bound": sum(trial.doubled_bound for trial in trials),
        "lost": sum(trial.lost for trial in trials),
        "delayed": sum(trial.delayed for trial in trials),
        "delayed_everywhere": sum(trial.delayed_everywhere for trial in trials),
        "refused": sum(trial.refused for trial in trials),
        "waiting": sum(trial.waiting for trial in trials),
        "heals_s": [round(heal, 6) for heal in heals],
    }


def median_curve(trials: Sequence[Healed]) -> dict[str, Any]:
    """The divergence over time in the trial that has the median network time, for JSON."""
    median_s = rank([trial.network_s for trial in trials], 0.5)
    trial = next(trial for trial in trials if trial.network_s == median_s)
    return {"cut_s": round(trial.cut_s, 6), "divergence": trial.divergence}


def rows(found: dict[str, Any], *, real: bool = False) -> list[tuple[str, str]]:
    """A summary as rows of the printed table. Real time cannot be split into network time and CPU time."""
    trips, transfer, apply = (found[f"limit_{part}_s"] * 1000 for part in ("trips", "transfer", "apply"))
    cpu = f", of which CPU {ms(found['cpu_p50_s'])}" if found["cpu_p50_s"] else ""
    parts = [
        (name, f"{ms(found[f'{key}_p50_s'])} ({' to '.join(map(ms, found[f'{key}_range_s']))})")
        for name, key in (("... network time", "network"), ("... CPU time", "cpu"))
    ]
    plain = f"network {ms(found['pycrdt_network_s'])}, CPU {found['pycrdt_cpu_s'] * 1000:.2f} ms"
    return [
        ("tasks", f"{found['tasks']:,}"),
        ("doubled", f"{found['doubled']:,} (allowed: {found['doubled_bound']:,})"),
        ("delayed until the heal", f"{found['delayed']:,} ({found['delayed_everywhere']:,} ran on neither side)"),
        ("submissions refused", f"{found['refused']:,}"),
        ("still waiting", f"{found['waiting']:,}"),
        ("lost", f"{found['lost']:,}"),
        ("heal to equal digests, p50", f"{ms(found['heal_p50_s'])}{cpu}"),
        ("... p99, largest", f"{ms(found['heal_p99_s'])}, {ms(found['heal_max_s'])} ({found['trials']} heals)"),
        *([] if real else parts),
        ("plain pycrdt", f"{plain}, {found['pycrdt_bytes']:,} bytes"),
        ("limit", f"{ms(found['limit_s'])}: round trips {trips:.1f}, transfer {transfer:.1f}, bare apply {apply:.1f}"),
        ("heal / limit", f"{found['ratio_p50']:.2f}"),
        ("... least, largest", ", ".join(f"{ratio:.2f}" for ratio in found["ratio_range"])),
        ("missing on a side", f"{found['missing_entries']:,} entries, {found['missing_bytes']:,} bytes"),
        (
            "a link, while healing",
            f"{found['heal_bytes_per_link']:,} bytes, {found['heal_messages_per_link']:,} messages",
        ),
        (
            "a link, idle",
            f"{found['idle_bytes_per_s_per_link']:,} bytes/s, {found['idle_messages_per_s_per_link']:,} messages/s",
        ),
        (
            "a task, to each other replica",
            f"{found['bytes_per_task']:,} bytes; its facts alone are {found['facts_per_task']:,}",
        ),
    ]


def ms(seconds: float) -> str:
    """A duration in milliseconds."""
    return f"{seconds * 1000:.1f} ms"

"""`actonce bench chats`, `turns`, `throughput` and `latency`: how fast, on this machine."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

import anyio
import click

from actonce.cli.demo import make_narrator, read_rate
from actonce.cli.durations import DurationRange
from actonce.cli.failure import Failure
from actonce.cli.run import parse_slots
from actonce.cli.show import print_facts
from actonce.lab.bench.chats.crowd import PAUSE_S
from actonce.lab.bench.chats.run import DURATION_S, run_chats
from actonce.lab.bench.figures import machine
from actonce.lab.bench.speed import run_latency, run_throughput
from actonce.lab.bench.turns.measure import IN_FLIGHT
from actonce.lab.bench.turns.run import run_turns
from actonce.lab.demo.driver import Narrator

REPLICAS_MAX = 16

runs_option = click.option(
    "--runs",
    type=click.IntRange(1, 1_000),
    default=1,
    show_default=True,
    metavar="N",
    help="Report medians over N runs.",
)
replicas_option = click.option(
    "--replicas",
    type=click.IntRange(1, REPLICAS_MAX),
    default=3,
    show_default=True,
    metavar="N",
    help="Number of replica processes.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="End with one line of JSON on stdout.")


@click.command(epilog="Example: actonce bench chats --people 1000")
@click.option(
    "--people", type=click.IntRange(1, 20_000), default=500, show_default=True, metavar="N", help="People who chat."
)
@click.option(
    "--duration",
    "duration_s",
    type=DurationRange(1, 3_600),
    default=DURATION_S,
    show_default=True,
    metavar="DURATION",
    help="How long they keep asking.",
)
@click.option(
    "--pause",
    "pause_s",
    type=DurationRange(0, 3_600),
    default=PAUSE_S,
    show_default=True,
    metavar="DURATION",
    help="Mean time between an answer and the next question.",
)
@click.option(
    "--slots",
    callback=parse_slots,
    default="auto",
    show_default=True,
    metavar="N|auto",
    help="Worker slots of each replica.",
)
@replicas_option
@runs_option
@json_option
def chats(
    people: int, duration_s: float, pause_s: float, slots: int | str, replicas: int, runs: int, as_json: bool
) -> None:
    """Measure the delay and cost of many chats at once.

    Each person submits a turn through Client, reads its stream, pauses, and asks again. The model takes 0.5 s to its
    first token, and then streams 40 tokens in 4 s; the delays are what Actonce adds to that. Replicas are real
    processes with journals that fsync. CPU and memory are summed over them.

    Exit status 1 if a turn failed, lost tokens or history, or called the model twice.
    """
    run = partial(
        run_chats, people=people, duration_s=duration_s, pause_s=pause_s, slots=slots, replicas=replicas, runs=runs
    )
    if errors := _measure(run, chats_rows, as_json)["errors"]:
        raise Failure("some turns went wrong: " + ", ".join(f"{count:,} {name}" for name, count in errors.items()))


@click.command(epilog="Example: actonce bench turns --runs 3")
@click.option(
    "--turns",
    "count",
    type=click.IntRange(1, 10_000_000),
    default=2_000,
    show_default=True,
    metavar="N",
    help="Number of turns.",
)
@click.option(
    "--in-flight",
    type=click.IntRange(1, 500),
    default=IN_FLIGHT,
    show_default=True,
    metavar="N",
    help="Turns at a time.",
)
@click.option("--http", is_flag=True, help="Submit over HTTP from another process, instead of with Replica.submit.")
@replicas_option
@runs_option
@json_option
def turns(count: int, in_flight: int, http: bool, replicas: int, runs: int, as_json: bool) -> None:
    """Measure agent turns a second, their cost and their latency.

    A turn has a payload, three steps and one post, each of 2,000 bytes. Replicas are real processes at default
    settings, with journals that fsync. CPU, memory and disk are summed over them. Latencies come from 100 further
    turns, one at a time; the floor is one fsync plus one round trip. Last, a replica is killed in the middle of a step.
    """
    run = partial(run_turns, turns=count, in_flight=in_flight, replicas=replicas, runs=runs, over_http=http)
    _measure(run, turns_rows, as_json)


@click.command(epilog="Example: actonce bench throughput --tasks 30000 --runs 3")
@click.option(
    "--tasks",
    type=click.IntRange(16, 10_000_000),
    default=6_000,
    show_default=True,
    metavar="N",
    help="Number of tasks.",
)
@replicas_option
@runs_option
@json_option
def throughput(tasks: int, replicas: int, runs: int, as_json: bool) -> None:
    """Measure tasks a second and their CPU cost.

    Replicas are real processes with journals that fsync. Each submits an equal share of the tasks while they are
    being run, 64 at a time, and waits until each submission is on its disk and read by another replica. The handler
    does nothing. The clock stops when every process has seen every outcome. CPU is the user and system time of all
    processes. Compare medians of several runs.
    """
    _measure(lambda narrator: run_throughput(tasks, replicas, runs, narrator), throughput_rows, as_json)


@click.command(epilog="Example: actonce bench latency --rate 50/s --tasks 1000 --runs 3")
@click.option(
    "--tasks", type=click.IntRange(10, 1_000_000), default=250, show_default=True, metavar="N", help="Number of tasks."
)
@click.option("--rate", default="50/s", show_default=True, metavar="N/s", help="Tasks a second, at one replica.")
@replicas_option
@runs_option
@json_option
def latency(tasks: int, rate: str, replicas: int, runs: int, as_json: bool) -> None:
    """Measure the time from submit to handler start.

    Replicas are real processes with journals that fsync, and any of them may run the handler. The first part submits
    tasks to one replica. It also measures how long `submit` takes to return, by when the task is on disk and read by
    another replica. In the second part every replica receives each task itself, like a bot connected in each of
    them: the owner starts at once, and only its posts wait for disks.
    """
    per_s = read_rate(rate)
    _measure(lambda narrator: run_latency(tasks, per_s, replicas, runs, narrator), latency_rows, as_json)


def _measure(
    run: Callable[[Narrator], Coroutine[Any, Any, dict[str, Any]]],
    rows: Callable[[dict[str, Any]], list[tuple[str, str]]],
    as_json: bool,
) -> dict[str, Any]:
    before = machine()

    async def main() -> dict[str, Any]:
        with make_narrator(as_json, "runs") as narrator:
            return await run(narrator)

    found = anyio.run(main)
    print_facts({**found, "machine": before}, rows(found), as_json)
    return found


def chats_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    delays = [
        (f"added to the {name.replace('_', ' ')}, {part}", _with_spread(found, f"{name}_added_{part}_s", 3) + " s")
        for name in ("first_token", "answer")
        for part in ("p50", "p99")
    ]
    return [
        *delays,
        ("replicas' CPU a turn", _with_spread(found, "cpu_ms_per_turn", 1) + " ms"),
        ("client's CPU a turn", _with_spread(found, "client_cpu_ms_per_turn", 1) + " ms"),
        ("peak memory", _with_spread(found, "memory_mb", 0) + " MB"),
        ("refused, and asked again", _with_spread(found, "refusals", 0)),
        ("turns", f"{found['turns']:,} of {found['people']:,} people, on {found['replicas']} replicas"),
    ]


def turns_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    parts = [(name, part) for name in ("step", "post", "turn") for part in ("p50", "p99")]
    return [
        ("turns/s", _with_spread(found, "turns_per_s", 0)),
        ("CPU a turn", _with_spread(found, "cpu_ms_per_turn", 1) + " ms"),
        *((f"{name}, {part}", _with_spread(found, f"{name}_{part}_ms", 2) + " ms") for name, part in parts),
        ("fsync plus round trip", _with_spread(found, "floor_ms", 2) + " ms"),
        ("resumed after kill -9", _with_spread(found, "resume_after_kill_s", 3) + " s"),
        ("peak memory", _with_spread(found, "memory_mb", 0) + " MB"),
        ("disk", _with_spread(found, "disk_mb", 0) + " MB"),
        ("turns", f"{found['turns']:,}, {found['in_flight']} at a time, on {found['replicas']} replicas"),
    ]


def throughput_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    return [
        ("tasks/s", _with_spread(found, "tasks_per_s", 0)),
        ("CPU s per 1,000 tasks, all processes", _with_spread(found, "cpu_s_per_1000", 3)),
        ("tasks", f"{found['tasks']:,} by {found['replicas']} replicas"),
    ]


def latency_rows(found: dict[str, Any]) -> list[tuple[str, str]]:
    """The result as table rows."""
    sorts = [("submit to start", "started"), ("submit returns", "returned"), ("heard by all, to start", "heard")]
    parts = [(what, name, part) for what, name in sorts for part in ("p50", "p99")]
    return [
        *((f"{what}, {part}", _with_spread(found, f"{name}_{part}_ms", 2) + " ms") for what, name, part in parts),
        ("tasks", f"{found['tasks']:,} at {found['rate']:g}/s, {found['replicas']} replicas"),
    ]


def _with_spread(found: dict[str, Any], name: str, digits: int) -> str:
    least, most = found["spread"][name]
    spread = f" ({least:,.{digits}f} to {most:,.{digits}f} in {found['runs']} runs)" if found["runs"] > 1 else ""
    return f"{found[name]:,.{digits}f}{spread}"

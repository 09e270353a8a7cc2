"""`actonce simulate`: the user's own handlers under simulated faults, in virtual time."""

from __future__ import annotations

import json
import os
import shlex
import sys
from pathlib import Path
from typing import Any

import click
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from actonce.cli import show
from actonce.cli.console import make_console
from actonce.cli.durations import DurationRange
from actonce.cli.stopping import INTERRUPTED
from actonce.core.errors import ConfigError
from actonce.core.naming import parse_duration_s
from actonce.core.text_files import NotText, decode, strip_padding
from actonce.core.values.payloads import pack_payload
from actonce.features.effects.doubts import RESULT_BYTES_MAX
from actonce.sim.batch import REFUSED, Order, Summary, run_batch
from actonce.sim.checkers import MISSING, UNDONE
from actonce.sim.plan import Mix
from actonce.sim.waits import SKIPS_MAX, STILL_WAITING
from actonce_transports.files import read_file

SHOWN_MAX = 5
FAILED = "failed "
"""Begins the name of what is counted for each kind whose tasks fail."""

MEANINGS = {
    "violations": "Broken guarantees, such as a lost task or a turn out of order. There must be none.",
    "doubled": "Posts that arrived twice, and functions of `ctx.effect` that returned twice outside their "
    "dedupe_window. This is no violation with on_doubt='repeat', for a channel's replies, with guard='available' if "
    "faults add up to a long partition, or if a function's own lookup missed the first call.",
    MISSING: "Side effects that were begun and never happened, such as in-doubt posts that were skipped. This is no "
    "violation with on_doubt='skip'.",
    "doubts": "Side effects that a fault left in doubt.",
    "rare branches": "How often the runs came to failovers and other rare paths. A path that is not listed was not "
    "tested.",
}
"""The counts that every report has."""
RARE_MEANINGS = {
    STILL_WAITING: f"Tasks that wait for a signal without a timeout, or still wait after {SKIPS_MAX} skips of the "
    "clock.",
    "due later": "Tasks that were delayed past the end of the run. Raise --patience to run them.",
    "a person said posted": "The simulated operator found that the post had arrived or the function had returned. The "
    f"handler got the function's result if that fits in {RESULT_BYTES_MAX // 1024} KiB.",
    "a person said resend": "The simulated operator found that the request had never left, or was refused.",
    "a person said skip": "The simulated operator could not tell what had happened, and gave the effect up, so the "
    "handler got an error. The function had timed out, had raised an error that proves no refusal, or was waiting for "
    "its killed replica in a call of `ctx`.",
}
"""The counts that a report has only if they are above zero."""


@click.command()
@click.argument("target", metavar="MODULE:AGENT")
@click.option("--replicas", default="3", show_default=True, metavar="N|N-M", help="How many replicas, or a range.")
@click.option("--seeds", default=200, show_default=True, help="Number of seeds; each is a run with different faults.")
@click.option(
    "--first",
    default=1,
    show_default=True,
    help="The first seed. With --seeds 1 it repeats just that one, and shows what the handlers print.",
)
@click.option(
    "--seconds",
    type=DurationRange(min=1),
    default=60.0,
    show_default=True,
    help="Virtual seconds with faults, for each seed.",
)
@click.option(
    "--tasks",
    type=click.IntRange(min=1),
    default=30,
    show_default=True,
    help="Tasks submitted in that time, for each seed; bursts bring more.",
)
@click.option(
    "--partition",
    metavar="DURATION",
    help="Longest partition, such as 10s. The default, 1.3s, is below the failover timeout, so nothing may be "
    "duplicated. In a longer one, each side acts once on kinds without a guard.",
)
@click.option("--eager-archive", is_flag=True, help="Archive tasks moments after they finish, to exercise the archive.")
@click.option(
    "--patience",
    metavar="DURATION",
    help="Time allowed after the last fault for all tasks to finish. The default and minimum is 40s. Raise it if "
    "handlers, retries or quotas take longer.",
)
@click.option("--loss", default=0.0, help="Share of packets lost, such as 0.05. Their data arrives late, as with TCP.")
@click.option(
    "--only",
    multiple=True,
    type=click.Choice(["crash", "pause", "leave", "disk", "partition", "links", "clocks", "bursts", "offline", "none"]),
    help="Only these kinds of fault; may be given several times. Default: all but offline, which cuts a replica off "
    "from its peers and also fails its sinks, for as long as a partition.",
)
@click.option("--crash", is_flag=True, help="Short for --only crash.")
@click.option(
    "--payload",
    "payloads",
    multiple=True,
    metavar="KIND=JSON",
    help="What to submit for a kind of task, instead of its `example=`. Without either, a typed payload is made "
    "up; other kinds are not submitted.",
)
@click.option(
    "--signal",
    "signals",
    multiple=True,
    metavar="NAME=JSON",
    help="Send this value to each handler that waits for the signal NAME, which may be a glob pattern. Waits for other "
    "signals time out. Long sleeps and timeouts are skipped by setting the clocks forward.",
)
@click.option(
    "--plan",
    metavar="JSON|FILE",
    help="Run this fault plan, instead of one drawn from each seed, such as "
    """`[["Crash", {"at": 1, "replica": "a", "for_s": 2}]]`. The module actonce.sim.plan defines the faults.""",
)
@click.option("--jobs", default=os.cpu_count() or 1, show_default=True, help="Worker processes.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON line at the end.")
def simulate(target: str, payloads: tuple[str, ...], plan: str | None, as_json: bool, **options: Any) -> None:
    """Test your handlers under simulated faults.

    It counts what happened twice or not at all. The unchanged runtime runs in virtual time: minutes pass in
    milliseconds, and a seed always gives the same run. Sinks are replaced by one that records, and that answers
    look-ups if yours do. Handlers must use nothing that the simulation does not control (real time, threads, sockets,
    other programs, `random`); those that do are named. Files that they write are really written, and clients that are
    not written in Python, such as gRPC and libpq, reach the network. Simulate such an agent in a copy of its folder,
    without its credentials.

    Each replica imports the agent's file anew, so keep a fake service in another module, which all replicas share.
    Equal examples form one conversation. Sources do not run, and a schedule runs only if it is due within --seconds.
    Submit any other with `--payload 'cron:NAME={"slot": "2026-11-21T07:00:00Z"}'`.

    A simulated operator truthfully resolves the in-doubt effects that no service can resolve. The function of an effect
    goes on after its replica is killed, like a request that has left, and the operator waits for its end. A lookup
    lags only as much as you have declared, so the simulation does not wait the 15 minutes of an undeclared lag.

    The fault "offline" refuses a replica's posts, fails its lookups, and loses the answer to a post that is under way.
    So handlers may get `EffectFailed`, and a post that they give up counts as missing. The functions of steps and
    effects still work, and so does a tie-breaker.

    Exit status 1 if a rule was violated, a handler is not deterministic, or all tasks of a kind failed. Ctrl-C shows
    the results so far. On a terminal, the report explains its counts.

    \b
    Example:
    actonce simulate runtime/examples/reply_agent.py:agent --seeds 1000
    actonce simulate agent.py:agent --replicas 3-7 --partition 10s --loss 0.05
    actonce simulate agent.py:agent --only offline --only crash --partition 10s
    """
    order = make_order(target, payloads, plan, options)
    seeds = range(options["first"], options["first"] + options["seeds"])
    summary = _run(order, seeds, options["jobs"])
    if as_json:
        click.echo(json.dumps(facts(summary)))
    else:
        _print(summary, repeat_command())
    if summary.interrupted:
        click.echo(f"interrupted after {summary.seeds:,} of {len(seeds):,} seeds", err=True)
    if summary.failing or summary.nondeterministic or summary.unproved:
        sys.exit(1)
    if summary.interrupted:
        sys.exit(INTERRUPTED)


def make_order(target: str, payloads: tuple[str, ...], plan: str | None, options: dict[str, Any]) -> Order:
    """The options as an order.

    Raises:
        ConfigError: one of them makes no sense.
    """
    weights = Mix().weights
    only = set(options["only"]) | ({"crash"} if options["crash"] else set())
    if only:
        wanted = {kind for name in only for kind in KINDS_OF[name]}
        weights = tuple((kind, weight if kind in wanted else 0) for kind, weight in weights)
        weights += tuple((kind, weight) for kind, weight in ON_REQUEST if kind in wanted)
    partition_s = Mix().partition_s
    if options["partition"] is not None:
        longest = parse_duration_s(options["partition"])
        partition_s = (min(0.05, longest), longest)
    patience_s = 0.0 if options["patience"] is None else parse_duration_s(options["patience"])
    if not 0 <= options["loss"] < 1:
        raise ConfigError(f"--loss {options['loss']}: a share of packets, from 0 to below 1")
    if options["seeds"] < 1 or options["jobs"] < 1:
        raise ConfigError("--seeds and --jobs are at least 1")
    if plan is not None and not plan.lstrip().startswith("["):
        plan = _read_plan(Path(plan))
    return Order(
        target=target,
        replicas=parse_replicas(options["replicas"]),
        seconds=options["seconds"],
        tasks=options["tasks"],
        loss=options["loss"],
        weights=weights,
        partition_s=partition_s,
        patience_s=patience_s,
        eager_archive=options["eager_archive"],
        payloads=dict(parse_payload(text) for text in payloads),
        plan=plan,
        signals=dict(parse_signal(text) for text in options.get("signals", ())),
    )


KINDS_OF = {
    "crash": ("Crash",),
    "pause": ("Pause", "Suspend"),
    "leave": ("Leave",),
    "disk": ("SlowDisk", "DiskFull"),
    "partition": ("Partition", "OneWay"),
    "links": ("SlowLink", "CutLink", "SlowPeer", "DropLink"),
    "clocks": ("Skew", "Drift"),
    "bursts": ("Burst",),
    "offline": ("Offline",),
    "none": (),
}
ON_REQUEST = (("Offline", 3),)
"""Weights of the faults that only `--only` selects. Failing sinks can fail the tasks of a correct agent."""


def parse_replicas(text: str) -> tuple[int, int]:
    """(3, 3) of "3", (3, 7) of "3-7"."""
    low, dash, high = text.partition("-")
    if low.isdigit() and (not dash or high.isdigit()):
        bounds = (int(low), int(high or low))
        if 2 <= bounds[0] <= bounds[1] <= 26:
            return bounds
    raise ConfigError(f"--replicas {text}: a number from 2 to 26, or a range such as 3-7")


def parse_payload(text: str) -> tuple[str, Any]:
    """("reply", {...}) of "reply={...}"."""
    kind, equals, payload = text.partition("=")
    try:
        return kind, json.loads(payload if equals else "not JSON")
    except ValueError as error:
        raise ConfigError(f"--payload {text!r} is not KIND=JSON: {error}") from None


def parse_signal(text: str) -> tuple[str, Any]:
    """("approval", True) of "approval=true"."""
    name, equals, value = text.partition("=")
    try:
        parsed = json.loads(value if equals and name else "not JSON")
    except ValueError as error:
        raise ConfigError(f"--signal {text!r} is not NAME=JSON: {error}") from None
    pack_payload("the value of --signal", parsed)
    return name, parsed


def _read_plan(path: Path) -> str:
    try:
        return strip_padding(decode(read_file(path)))
    except (OSError, NotText) as error:
        why = error.strerror if isinstance(error, OSError) else f"it {error}"
        raise ConfigError(f"--plan {path}: neither a plan ([...], in JSON) nor a file with one: {why}") from None


def _run(order: Order, seeds: range, jobs: int) -> Summary:
    console = make_console(stderr=True)
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=not console.is_terminal, transient=True) as bar:
        task = bar.add_task("seeds", total=len(seeds))

        def progress(summary: Summary) -> None:
            found = f", {len(summary.failing)} failing" if summary.failing else ""
            bar.update(task, completed=summary.seeds, description=f"seeds{found}")

        return run_batch(order, seeds, jobs, progress)


def facts(summary: Summary) -> dict[str, Any]:
    """The summary for machines."""
    return {
        "seeds": summary.seeds,
        "violations": sum(map(len, summary.failing.values())),
        "trace": summary.trace,
        "failing": sorted(summary.failing),
        "nondeterministic": {str(seed): text for seed, text in sorted(summary.nondeterministic.items())},
        **{name: summary.totals[name] for name in ("tasks", "acknowledged", "posts", "doubled", "doubts")},
        MISSING: summary.sometimes[MISSING],
        "sometimes": dict(sorted(summary.sometimes.items())),
        "errors": dict(sorted(summary.errors.items())),
        "unproved": summary.unproved,
        "left_out": summary.left_out,
        "wait_s_max": round(summary.wait_s_max, 3),
        "heal_s_max": round(summary.heal_s_max, 3),
        "simulated_s": round(summary.simulated_s, 1),
        "simulated_s_per_s": round(summary.simulated_s / max(summary.took_s, 1e-9), 1),
    }


def repeat_command() -> str:
    """This command without the seeds: what repeats one of them is appended."""
    words = ["actonce"]
    skip = False
    for word in sys.argv[1:]:
        if skip or word.startswith(("--seeds", "--first")):
            skip = not skip and "=" not in word
            continue
        words.append(word)
    return shlex.join(words)


def _print(summary: Summary, repeat: str) -> None:
    shown = facts(summary)
    failed = {name: count for name, count in shown["sometimes"].items() if name.startswith(FAILED)}
    counts = ("tasks", "posts", "doubled", MISSING, "doubts")
    for name in ("seeds", "violations", *counts, "simulated_s", "simulated_s_per_s"):
        click.echo(f"{name:18} {shown[name]:>12,}")
    refused = {name: count for name, count in shown["sometimes"].items() if count and name.startswith(REFUSED)}
    told = (MISSING, STILL_WAITING, *failed, *refused)
    rare = ", ".join(f"{name} {count:,}" for name, count in shown["sometimes"].items() if count and name not in told)
    for kind, error in shown["errors"].items():
        all_of_them = ", all that there were" if kind in summary.unproved else ""
        click.echo(f"failed tasks       {kind} {failed[FAILED + kind]:,}{all_of_them}: {error}")
    for name, count in refused.items():
        click.echo(f"{name:18} {count:>12,}: a simulation has none; let handlers use a fake")
    click.echo(f"rare branches      {rare or 'none reached'}")
    if waiting := summary.sometimes[STILL_WAITING]:
        click.echo(f"{STILL_WAITING:18} {waiting:>12,}: they wait without a timeout, or again and again")
    if waiting or any("no signal" in error for error in summary.errors.values()):
        click.echo("to answer `ctx.wait_for`: --signal NAME=JSON")
    scheduled = [kind for kind in summary.left_out if kind.startswith("cron:")]
    if unsubmitted := [kind for kind in summary.left_out if kind not in scheduled]:
        cure = "give @agent.task(..., example=...), or --payload KIND=JSON"
        click.echo(f"not submitted      {', '.join(unsubmitted)}: {cure}")
    if scheduled:
        click.echo(f"not due            {', '.join(scheduled)}: no occurrence falls within the simulated time")
    if show.on_terminal():
        reached = {name: meaning for name, meaning in RARE_MEANINGS.items() if summary.sometimes[name]}
        click.echo("\nWhat the counts mean:")
        show.print_rendered(show.table(("", ""), (MEANINGS | reached).items()))
    for seed, difference in sorted(summary.nondeterministic.items()):
        click.echo(f"\nseed {seed} is not deterministic: {difference}")
    for seed in sorted(summary.failing)[:SHOWN_MAX]:
        click.echo(f"\nseed {seed} violates:")
        for text in summary.failing[seed][:SHOWN_MAX]:
            click.echo(f"  {text}")
        click.echo(f"repeat it: {repeat} --first {seed} --seeds 1")
        click.echo(f"its plan:  --plan '{summary.plans[seed]}'")
    if len(summary.failing) > SHOWN_MAX:
        click.echo(f"\nand {len(summary.failing) - SHOWN_MAX} further seeds")
    if any(UNDONE in text or "still open" in text for found in summary.failing.values() for text in found):
        click.echo("\nwhere handlers, retries or quotas need longer than 40 s after the last fault: --patience 10m")

"""`actonce bench convergence`: how long a mesh needs to agree again."""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import partial
from itertools import groupby, product
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

import anyio
import click
from click.core import ParameterSource

from actonce.cli.demo import make_narrator, read_rate
from actonce.cli.failure import Failure
from actonce.cli.options import NumberRange
from actonce.cli.show import on_terminal, print_json, print_lines, print_rendered, table
from actonce.cli.simulate import parse_payload
from actonce.core.errors import ConfigError
from actonce.core.naming import parse_duration_s
from actonce.lab.bench.convergence import Setup, own_agent, run_trial
from actonce.lab.bench.figures import machine
from actonce.lab.bench.healing import Healed, median_curve, rows, summary
from actonce.lab.bench.partition import Real, run_real
from actonce.lab.bench.plot import check_plot, plot_convergence, plot_divergence
from actonce.lab.bench.shapes import SHAPES, make_cut
from actonce.lab.dropping import check_dropping
from actonce.model.loading import load_agent
from actonce.sim.adopt import Adopted, work_of
from actonce.sim.run import MakeAgent
from actonce_crdt import VOTERS_MAX

REPLICAS_MAX = 100
REAL_MAX = 16
COMPARED_MAX = 10
"""Above so many replicas, voting makes a trial slow, so it is measured only on request."""
SHOWN_MAX = 5
SIMULATED_ONLY = ("shape", "delay", "loss", "first", "target", "payloads")
GUARDS = ("available", "majority")
DECLARED = "declared"
"""Stands for the guards of --agent."""
SWEPT_LENGTHS = "1s,3s,8s"
ONE_LENGTH = "8s"
CUTS = {"break": "break links", "hold": "hold bytes", "drop": "drop packets"}

Sweeps = dict[str, list[dict[str, Any]]]
"""For each guard, a summary for each number of replicas."""


class Case(NamedTuple):
    """One point of the sweep, which is measured with every seed."""

    replicas: int
    partition_s: float
    guard: str


@click.command(epilog="Example: actonce bench convergence --partition 2s,10s,30s --delay 40ms --plot heal.png")
@click.option(
    "--replicas", default="3", show_default=True, metavar="N[,N...]", help="From 2 to 100; several to compare."
)
@click.option(
    "--partition",
    metavar="DURATION[,...]",
    help=f"Duration of the partition; several to compare. Default: {SWEPT_LENGTHS}; with --real, --entries or several "
    f"--replicas, {ONE_LENGTH}.",
)
@click.option(
    "--shape",
    type=click.Choice(SHAPES),
    default="halves",
    show_default=True,
    help="Shape of the partition: two halves; one replica cut off; all isolated; one-way loss from the second half "
    "to the first; or two halves with one replica that reaches both.",
)
@click.option(
    "--delay",
    default="2ms",
    show_default=True,
    metavar="DURATION",
    help="Maximum one-way delay; delays are drawn from half of it up.",
)
@click.option("--loss", type=NumberRange(0, 0.5), default=0.0, help="Share of packets that are lost and retransmitted.")
@click.option(
    "--load", default="4/s", show_default=True, metavar="N/s", help="Tasks a second, before and during the partition."
)
@click.option(
    "--deliver",
    type=click.Choice(["all", "one"]),
    default="all",
    show_default=True,
    help="Submit each task to all replicas or to one.",
)
@click.option(
    "--entries",
    type=click.IntRange(0, 1_000_000),
    default=0,
    help="Extra entries that each side writes during the partition.",
)
@click.option("--seeds", type=click.IntRange(1, 10_000), default=3, show_default=True, help="Heals for each case.")
@click.option("--first", type=int, default=1, show_default=True, help="The first seed.")
@click.option("--agent", "target", metavar="MODULE:AGENT", help="Use your own handlers; their sinks only record.")
@click.option(
    "--payload", "payloads", multiple=True, metavar="KIND=JSON", help="Payload to submit for a kind of --agent."
)
@click.option("--real", is_flag=True, help="Real processes; the last one is cut off. --seeds is how many heals.")
@click.option(
    "--cut",
    type=click.Choice(list(CUTS)),
    help="`break` loses all frames and replaces the links; it is the simulation's default. `hold` keeps the links, "
    "which send their bytes after the heal; it is the default of --real. `drop` drops packets as a broken network "
    "does, and needs --real and Linux.",
)
@click.option(
    "--guard",
    type=click.Choice([*GUARDS, "fenced", "both"]),
    help="The guard of all tasks. `fenced` is `majority` with a simulated tie-breaker: with --replicas 2, it tries a "
    f"pair. Default: `both`, the first two side by side; with --entries or over {COMPARED_MAX} replicas, `available`.",
)
@click.option(
    "--plot", type=click.Path(path_type=Path), metavar="FILE.png", help="Write a chart (`actonce install bench`)."
)
@click.option("--json", "as_json", is_flag=True, help="End with one line of JSON on stdout.")
@click.pass_context
def convergence(
    context: click.Context,
    /,
    replicas: str,
    target: str | None,
    payloads: tuple[str, ...],
    plot: Path | None,
    as_json: bool,
    real: bool,
    partition: str | None,
    cut: str | None,
    guard: str | None,
    seeds: int,
    first: int,
    **options: Any,
) -> None:
    """Measure what a partition costs, with and without a guard.

    It partitions a mesh, lets the sides work alone, heals it, and measures the time until all replicas hold the same
    document. Each task posts once and writes memory, and every run checks both. The unchanged runtime runs in virtual
    time on simulated links. The heal is that network time plus the measured CPU time of the busiest replica. Beside it
    stand plain pycrdt's sync of the same entries, and the limit, which is the least it could take: a round trip for a
    new link, one delay, the missing bytes at 1 Gbit/s, and pycrdt's bare apply of them. A task's bytes are those
    beyond the idle traffic.

    --plot draws how far the replicas differ over time. With --real or several --replicas, it draws the totals of the
    longest partition instead. In JSON, "cases" has every result, and the other keys describe the longest partition.

    A partition longer than the failover timeout (1.6 s, or 1.36 s after the safety margin) lets each side act once,
    unless a guard forbids it. "doubled" counts the posts beyond the first, and the bound is how many that allows.
    "delayed" counts the tasks that a replica had stored, but could not finish or report until the heal. A task that
    awaits a signal or a time in the end is "still waiting", not lost. Under a guard, a cut-off replica refuses
    submissions. They are counted, and not repeated at another replica.

    With --real, replicas are processes with journals on this host, and the last one is behind proxies. The heal is
    then in real time, the round trip is one through a proxy, and the transfer counts as zero. One heal takes about
    20 s. Only --cut drop includes the time that TCP needs to notice the heal. It needs no root, and makes each
    partition up to 1 s longer, at random.

    Exit status 1 if something was lost, duplicated beyond the bound, wrong in memory, or never healed.
    """
    sizes = parse_sizes(replicas)
    guards = choose_guards(guard, target, sizes, options["entries"])
    if partition is None:
        partition = ONE_LENGTH if real or options["entries"] or len(sizes) > 1 else SWEPT_LENGTHS
    lengths = parse_lengths(partition)
    setup, make_agent = make_setup(target, payloads, options)
    for size in sizes:
        make_cut(setup.shape, replace(setup, replicas=size).names)
    if plot is not None:
        check_plot(plot)
    if real:
        check_real(context, sizes, guards)
    cut = choose_cut(cut, real)
    setup = replace(setup, partition_s=lengths[-1], keeps_links=cut == "hold")

    def heal(case: Case, seed: int) -> Healed:
        guarded = case.guard == "majority"
        if real:
            shared = (case.replicas, case.partition_s, setup.rate, setup.entries, setup.to_all)
            return anyio.run(run_real, seed, Real(*shared, drop=cut == "drop", guarded=guarded))
        varied = replace(setup, replicas=case.replicas, partition_s=case.partition_s)
        if guarded:
            return run_trial(seed, replace(varied, voting=True), partial(own_agent, guard="majority"))
        if case.guard == "fenced":
            return run_trial(seed, replace(varied, voting=True, breaks_ties=True), partial(own_agent, guard="fenced"))
        return run_trial(seed, varied, make_agent)

    settings = {**described(setup, real), "cut": cut, "seeds": seeds, "first": first, "machine": machine()}
    trials = {Case(*case): list[Healed]() for case in product(sizes, lengths, guards)}
    with make_narrator(as_json, "heals") as narrator:
        for done, (seed, case) in enumerate(product(range(first, first + seeds), trials)):
            narrator.progress(done, len(trials) * seeds)
            trials[case].append(heal(case, seed))
    found = {case: {**case._asdict(), **summary(heals)} for case, heals in trials.items()}
    sweeps = {guard: [found[Case(size, lengths[-1], guard)] for size in sizes] for guard in guards}
    cases = [row if real else {**row, **median_curve(trials[case])} for case, row in found.items()]
    if as_json:
        sweep = sweeps[guards[0]]
        print_json({**sweep[-1], "sweep": sweep, "guards": sweeps, **settings, "cases": cases})
    else:
        _print(cases, real)
    if plot is not None:
        where = "real processes" if real else f"simulated, {setup.shape}, up to {setup.delay_s[1] * 1000:g} ms one way"
        load = f"{setup.rate:g} tasks/s, each sent to {'all replicas' if setup.to_all else 'one replica'}"
        how = f"that {CUTS[cut]} ({where}); {load}"
        if real or len(sizes) > 1:
            plot_convergence(plot, sweeps, f"Cuts of {setup.partition_s:g} s {how}")
        else:
            plot_divergence(plot, cases, f"{sizes[0]} replicas, cuts {how}")
    _judge(trials)


def choose_cut(cut: str | None, real: bool) -> str:
    """The kind of cut to make.

    Raises:
        ConfigError: this mode or this system cannot make it.
    """
    if cut == "break" and real:
        raise ConfigError("--cut break is for the simulation: with --real, use --cut drop")
    if cut == "drop":
        if not real:
            raise ConfigError("--cut drop needs --real: the simulation has no TCP. It loses frames with --cut break")
        check_dropping()
    return cut or ("hold" if real else "break")


def choose_guards(guard: str | None, target: str | None, sizes: list[int], entries: int) -> tuple[str, ...]:
    """The guards to measure.

    Raises:
        ConfigError: --guard contradicts --agent or --entries, or needs too many voters.
    """
    if target is not None:
        if guard is not None:
            raise ConfigError("--agent runs with its own guards: leave out --guard, and write Agent(guard=...)")
        return (DECLARED,)
    if guard is None:
        guard = "available" if entries or sizes[-1] > COMPARED_MAX else "both"
    if guard != "available" and sizes[-1] > VOTERS_MAX:
        raise ConfigError(f"--guard {guard}: a roster has at most {VOTERS_MAX} voters, so lower --replicas")
    if guard != "available" and entries:
        raise ConfigError(f"--guard {guard}: a minority finishes no tasks, so leave out --entries")
    return GUARDS if guard == "both" else (guard,)


def _print(cases: list[dict[str, Any]], real: bool) -> None:
    for number, ((replicas, length_s), group) in enumerate(groupby(cases, itemgetter("replicas", "partition_s"))):
        columns = {found["guard"]: {"partition": f"{length_s:g} s", **dict(rows(found, real=real))} for found in group}
        if on_terminal():
            heads = next(iter(columns.values()))
            lines = [(head, *(column[head] for column in columns.values())) for head in heads]
            print_lines([""] if number else [])
            print_rendered(table((f"{replicas} replicas", *(f"guard: {guard}" for guard in columns)), lines))
            continue
        for guard, column in columns.items():
            print_lines([f"replicas: {replicas}", f"guard: {guard}", *(f"{a}: {b}" for a, b in column.items())])


def _judge(trials: dict[Case, list[Healed]]) -> None:
    wrong = [(case, trial) for case, found in trials.items() for trial in found if not trial.ok]
    for (size, length_s, guard), trial in wrong[:SHOWN_MAX]:
        counts = f"{trial.lost} lost, {trial.doubled} doubled of {trial.doubled_bound} allowed"
        what = "; ".join((*trial.problems, counts))
        flag = "" if guard == DECLARED else f" --guard {guard}"
        click.echo(f"{size} replicas,{flag} --partition {length_s:g}s --first {trial.seed} --seeds 1: {what}", err=True)
    if wrong:
        raise Failure(f"{len(wrong)} of {sum(map(len, trials.values()))} heals went wrong; see above")


def make_setup(target: str | None, payloads: tuple[str, ...], options: dict[str, Any]) -> tuple[Setup, MakeAgent]:
    """The options as a setup of trials, and what makes the agent.

    Raises:
        ConfigError: one of them makes no sense; the message says which.
    """
    delay_s = parse_duration_s(options["delay"])
    if not 0 < delay_s <= 1:
        raise ConfigError("--delay is above 0 and at most 1s")
    setup = Setup(
        shape=options["shape"],
        delay_s=(delay_s / 2, delay_s),
        loss=options["loss"],
        rate=read_rate(options["load"]),
        to_all=options["deliver"] == "all",
        entries=options["entries"],
    )
    if target is None:
        if payloads:
            raise ConfigError("--payload is for --agent MODULE:AGENT")
        return setup, own_agent
    agent = load_agent(target)
    work = work_of(agent, dict(parse_payload(text) for text in payloads))
    if not work:
        raise ConfigError(f"agent {agent.name!r} has no task to submit: give one with --payload KIND=JSON")
    voting = any(spec.guard == "majority" for spec in agent.tasks.values())
    breaks_ties = voting and (agent.is_fenced or agent.locks is not None)
    return replace(setup, work=work, voting=voting, breaks_ties=breaks_ties, is_own_agent=False), Adopted(agent, target)


def check_real(context: click.Context, sizes: list[int], guards: tuple[str, ...]) -> None:
    """
    Raises:
        ConfigError: options that only the simulation has, or too many processes.
    """
    given = [name for name in SIMULATED_ONLY if context.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    if given:
        names = {"target": "agent", "payloads": "payload"}
        raise ConfigError(f"--{names.get(given[0], given[0])} is for the simulation: leave it out, or --real")
    if "fenced" in guards:
        raise ConfigError("--guard fenced is for the simulation, which supplies the tie-breaker: leave out --real")
    if sizes[-1] > REAL_MAX:
        raise ConfigError(f"--replicas {sizes[-1]}: at most {REAL_MAX} real processes")


def described(setup: Setup, real: bool) -> dict[str, Any]:
    """A setup for JSON."""
    fields = asdict(replace(setup, work=()))
    if real:
        return {"real": True, **{name: fields[name] for name in ("partition_s", "rate", "to_all", "entries")}}
    names = ("shape", "partition_s", "loss", "rate", "to_all", "entries")
    return {"real": False, **{name: fields[name] for name in names}, "delay_s": setup.delay_s[1]}


def parse_lengths(text: str) -> list[float]:
    """Parse durations such as "500ms,8s" into sorted seconds.

    Raises:
        ConfigError: a part is not a duration, or is out of range.
    """
    lengths = sorted({parse_duration_s(part.strip()) for part in text.split(",")})
    if not all(0 < length_s <= 3_600 for length_s in lengths):
        raise ConfigError(f"--partition {text}: durations above 0 and at most 1h, as 8s or 1s,3s,8s")
    return lengths


def parse_sizes(text: str) -> list[int]:
    """[3] of "3", [2, 3, 10] of "2,3,10".

    Raises:
        ConfigError: not that, or not from 2 to 100.
    """
    parts = [part.strip() for part in text.split(",")]
    if all(part.isdecimal() and 2 <= int(part) <= REPLICAS_MAX for part in parts):
        return sorted({int(part) for part in parts})
    raise ConfigError(f"--replicas {text}: numbers from 2 to {REPLICAS_MAX}, as 3 or 2,3,10")

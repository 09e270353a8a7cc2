"""The command `actonce` and its subcommands."""

from __future__ import annotations

import io
import sys

import click

from actonce import __version__
from actonce.cli import (
    bench,
    bench_convergence,
    bench_growth,
    bench_speed,
    control,
    dead,
    demo,
    doubts,
    feed,
    healthcheck,
    hook,
    journal,
    memory,
    quota,
    report,
    roster,
    run,
    scale,
    show,
    simulate,
    submit,
    upgrade,
)
from actonce.cli.groups import SectionedCommands


@click.group(cls=SectionedCommands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(__version__, message="actonce %(version)s")
def commands() -> None:
    """Run your agent many times; it acts once.

    The replicas of an agent gossip with each other, agree on who runs each task, and take over from a replica that
    dies. Try `actonce demo`, then start your own agent with `actonce run`.
    """


commands.add_section("Run an agent", run.run, submit.submit, hook.hook)
commands.add_section(
    "Inspect",
    show.status,
    show.tasks,
    show.explain,
    show.posts,
    show.schedules,
    quota.quota,
    report.report,
    healthcheck.healthcheck,
)
commands.add_section("Control", control.pause, control.drain, control.stop, control.resume, dead.cancel)
commands.add_section(
    "Repair and maintain", dead.dead, doubts.doubts, memory.memory, roster.roster, journal.journal, upgrade.upgrade
)
commands.add_section("Try and test", demo.demo, feed.feed, simulate.simulate, bench.bench)

bench.bench.add_command(scale.scale)
bench.bench.add_command(bench_convergence.convergence)
bench.bench.add_command(bench_growth.growth)
bench.bench.add_command(bench_speed.throughput)
bench.bench.add_command(bench_speed.latency)


def main() -> None:
    """The entry point.

    Exit status: 0 success; 1 failure, with the reason on stderr; 2 wrong usage; 3 a submission was accepted but its
    outcome is not known yet; 130 Ctrl-C.
    """
    if isinstance(sys.stdout, io.TextIOWrapper):  # quoted sink responses may hold a lone surrogate
        sys.stdout.reconfigure(errors="backslashreplace")
    commands(prog_name="actonce")

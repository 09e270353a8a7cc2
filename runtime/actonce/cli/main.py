"""The command `actonce` and its subcommands."""

from __future__ import annotations

import click

from actonce import __version__
from actonce.cli.groups import SectionedCommands
from actonce.cli.terminal import guard_output


@click.group(cls=SectionedCommands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(__version__, message="actonce %(version)s")
def commands() -> None:
    """Run your agent many times; it acts once.

    The replicas of an agent gossip with each other, agree on who runs each task, and take over from a replica that
    dies. Try `actonce demo`, then start your own agent with `actonce init`.
    """


commands.add_section(
    "Run an agent",
    "init.init",
    "run.run",
    "dev.dev",
    "chat.chat",
    "submit.submit",
    "stream.stream",
    "signal.signal",
    "hook.hook",
    "mcp.mcp",
)
commands.add_section(
    "Inspect",
    "show.status",
    "show.tasks",
    "show.explain",
    "show.posts",
    "schedules.schedules",
    "conversations.conversations",
    "quota.quota",
    "report.report",
    "healthcheck.healthcheck",
)
commands.add_section("Control", "control.pause", "control.drain", "control.stop", "control.resume", "dead.cancel")
commands.add_section(
    "Repair and maintain",
    "dead.dead",
    "doubts.doubts",
    "memory.memory",
    "roster.roster",
    "token.token",
    "retire.retire",
    "journal.journal",
    "upgrade.upgrade",
)
commands.add_section(
    "Try and test", "demo.demo", "feed.feed", "simulate.simulate", "check.check", "bench_commands.bench"
)


def main() -> None:
    """The entry point.

    Exit status: 0 success; 1 failure, with the reason on stderr; 2 wrong usage; 3 a submission was accepted but its
    outcome is not known yet; 130 Ctrl-C.
    """
    guard_output()
    commands(prog_name="actonce")

"""The command `actonce` and its subcommands."""

from __future__ import annotations

import gc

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
    if not gc.isenabled():  # see `main`; click has imported the subcommand by now
        gc.freeze()
        gc.enable()


commands.add_section(
    "Run an agent",
    ("init.init", "Write a small chat agent and its test."),
    ("install.install", "Install the libraries of Actonce's extras."),
    ("run.run", "Run one replica of an agent until Ctrl-C."),
    ("witness.witness", "Vote for an agent, without its code or keys."),
    ("dev.command.dev", "Run three local replicas that reload on save."),
    ("chat.chat", "Talk to an agent in this terminal."),
    ("submit.submit", "Submit a task of KIND with a JSON payload."),
    ("stream.stream", "Print the events that TASK emits, until it ends."),
    ("signal.signal", "Send a signal to a task."),
    ("call.call", "Call a task, and print its answer."),
    ("hook.hook", "Print the URL and authorization header of a webhook."),
    ("mcp.mcp", "Serve the agent as MCP tools on stdio."),
)
commands.add_section(
    "Inspect",
    ("show.status", "Show replicas, task counts and health warnings."),
    ("show.tasks", "List tasks, newest first."),
    ("explain.explain", "Show the history of a task and why it waits."),
    ("show.posts", "List effects, newest first."),
    ("schedules.schedules", "List, create, pause and delete schedules."),
    ("conversations.conversations", "List, read, export, delete and erase conversations."),
    ("quota.quota", "Show quota limits, usage and permit holders."),
    ("report.report", "Show duplicates and conflicts after a partition."),
    ("healthcheck.healthcheck", "Exit with status 0 if a replica is ready, 1 if not."),
)
commands.add_section(
    "Control",
    ("control.pause", "Start no new tasks; let running ones finish."),
    ("control.drain", "Accept no new tasks; finish the existing ones."),
    ("control.stop", "Start no new tasks and cancel running ones."),
    ("control.resume", "End a pause, drain or stop."),
    ("dead.cancel", "Cancel a task, or those that pass filters."),
)
commands.add_section(
    "Repair and maintain",
    ("dead.dead", "List, retry or drop failed tasks."),
    ("doubts.doubts", "List and resolve in-doubt effects."),
    ("memory.memory", "Read and edit the agent's shared memory."),
    ("roster.roster", "Show or change the replicas that vote."),
    ("token.token", "Create, mint, list and revoke access tokens."),
    ("retire.retire", "Give up a replica that is gone for good."),
    ("cells.cells", "Spread an agent over several meshes."),
    ("journal.journal", "Check, repair, back up or restore a journal."),
    ("upgrade.upgrade", "Show the mesh version and who holds it back."),
)
commands.add_section(
    "Try and test",
    ("demo.demo", "Run a local mesh under faults and count the results."),
    ("feed.feed", "Run a test server that records and prints posts."),
    ("simulate.simulate", "Test your handlers under simulated faults."),
    ("check.check", "Replay the open tasks against new code, before a deploy."),
    ("bench.command.bench", "Run benchmarks on this machine."),
)


def main() -> None:
    """The entry point.

    Exit status: 0 success; 1 failure, with the reason on stderr; 2 wrong usage; 3 a submission or a call was
    accepted but its outcome is not known yet; 130 Ctrl-C. The help of a command names any others.
    """
    guard_output()
    gc.disable()  # imports make many permanent objects, and collections over them take an eighth of the start
    try:
        commands(prog_name="actonce")
    finally:
        gc.enable()

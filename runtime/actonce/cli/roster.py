"""`actonce roster`: which replicas vote on tasks that need a majority."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from actonce.cli.client import Client
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines


@click.group(invoke_without_command=True, epilog="Example: actonce roster add d --at 127.0.0.1:7421")
@client_options
@click.pass_context
def roster(context: click.Context, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show or change the replicas that vote.

    A task with guard="majority" runs only where a majority of the voters agrees, so three voters survive the loss of
    one, and five the loss of two. Voters change one at a time. A voter that lost its data must be removed; if
    --roster names it, it is added again automatically. Any other removed voter returns only with `add`.
    """
    if context.invoked_subcommand is None:
        _show(Client(at, secret_file).get("/roster"), as_json)
    elif any(context.get_parameter_source(name) is ParameterSource.COMMANDLINE for name in context.params):
        raise click.UsageError(f"put the options after {context.invoked_subcommand!r}")


@roster.command(epilog="Example: actonce roster add d")
@click.argument("name")
@client_options
def add(name: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Make the replica NAME a voter.

    It must be up and linked to the replica given by --at.
    """
    _show(Client(at, secret_file).post("/roster", {"add": name}), as_json)


@roster.command(epilog="Example: actonce roster remove d")
@click.argument("name")
@client_options
def remove(name: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Remove the replica NAME from the voters.

    It may be dead, but a majority of all voters must be reachable.
    """
    _show(Client(at, secret_file).post("/roster", {"remove": name}), as_json)


def _show(facts: dict[str, Any], as_json: bool) -> None:
    if as_json:
        print_json(facts)
        return
    absent = [f"{name}  never seen: start it, or leave it out of --roster" for name in facts["never_seen"]]
    if facts["version"] is None:
        print_lines([f"no roster: {facts['founding']}", *absent])
    elif facts["in_reach"] is None:
        head = f"roster {facts['version']}: {facts['majority']} of {len(facts['voters'])} voters are a majority"
        names = (row["name"] for row in facts["voters"])
        print_lines([f"{head}; this replica only follows: ask a member which are reachable", *names])
    else:
        head = f"roster {facts['version']}: {facts['in_reach']} of {len(facts['voters'])} voters reachable"
        rows = (f"{row['name']}  {'reachable' if row['in_reach'] else 'unreachable'}" for row in facts["voters"])
        print_lines([f"{head}, {facts['majority']} are a majority", *rows, *absent])

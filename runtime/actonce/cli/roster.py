"""`actonce roster`: which replicas vote on tasks that need a majority."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from actonce.cli.client import Client
from actonce.cli.confirmation import confirm
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines
from actonce.cli.target import one_address
from actonce.core.errors import RosterRefused


@click.group(invoke_without_command=True, epilog="Example: actonce roster add d --at 127.0.0.1:7421")
@client_options
@click.pass_context
def roster(context: click.Context, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show or change the replicas that vote.

    By default, a task runs only where a majority of the voters agrees, so three voters survive the loss of one, and
    five the loss of two. Of two replicas, only one votes. Unless a replica runs with --roster or --no-autopilot,
    members become voters and absent voters are removed automatically. A voter that you remove returns only with `add`,
    or on a new data folder.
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


@roster.command(epilog="Example: actonce roster recover --at 10.0.0.1:7420")
@click.option("--yes", is_flag=True, help="Confirm that the unreachable voters are lost for good.")
@client_options
def recover(yes: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Form a new roster after a majority is lost for good.

    Start every replica that survived, then run this once, on one of them. If the other voters are only cut off, both
    sides act, and tasks that need a majority can run twice. The new roster has the replica that you ask, and the live
    members that bear a voter's name.

    In a mesh without a roster, the command creates the first one. Such a mesh does that by itself once most of its
    replicas have met, so you need this only if they are lost.
    """
    client = Client(one_address(at, "roster recover"), secret_file)
    facts = client.get("/roster")
    if "lost" not in facts:
        raise RosterRefused("this replica only follows: ask a member")
    if facts["can_decide"]:
        raise RosterRefused("a majority of the voters is in reach, so there is nothing to recover")
    if not yes:
        confirm(risk=_risk(facts["lost"]), question="Form a new roster?")
    _show(client.post("/roster", {"recover": facts["lost"]}), as_json)


def _risk(lost: list[str]) -> list[str]:
    if not lost:
        return ["If replicas that this one cannot reach have a roster, tasks that need a majority can run twice."]
    return [
        f"This gives up the votes of {', '.join(lost)} without the consent of a majority.",
        "If they are only cut off, both sides act: tasks can run twice, and quotas can be exceeded.",
        "Work that only they had recorded is forgotten, and its effects may be sent again.",
        "Known tasks look their next effects up first, and may then wait in `actonce doubts list`.",
    ]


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

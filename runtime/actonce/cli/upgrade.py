"""`actonce upgrade`: the mesh version, and the replicas that hold it back."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from actonce.cli.client import Client
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines

STATES = {
    "agreed": "agreed",
    "retired": "retired",
    "ready": "upgraded, waits for the others",
    "old": "runs an older release: upgrade it",
    "absent": "not connected: start it, or retire it with --without",
}


@click.command(epilog="Example: actonce upgrade --without old-host")
@click.option(
    "--without",
    multiple=True,
    metavar="NAME",
    help="Stop waiting for this replica; may be repeated. Make sure that it is stopped: one that is only cut off "
    "keeps acting, and cannot rejoin until it is upgraded.",
)
@click.option("--without-absent", is_flag=True, help="The same for every replica that is not connected.")
@client_options
def upgrade(without: tuple[str, ...], without_absent: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show the mesh version and who holds it back.

    The version rises by itself once every replica that the mesh remembers runs the new release or is retired.
    """
    client = Client(at, secret_file)
    facts = client.get("/upgrade")
    absent = [row["name"] for row in facts["replicas"] if without_absent and row["state"] == "absent"]
    if without or absent:
        facts = client.post("/upgrade", {"without": [*without, *absent]})
    if as_json:
        print_json(facts)
    else:
        print_lines(_lines(facts))


def _lines(facts: dict[str, Any]) -> Iterator[str]:
    version = facts["mesh_version"]
    highest = facts["highest_version"]
    if version >= highest:
        yield f"mesh version {version}: up to date"
    elif facts["held_back_by"]:
        yield f"mesh version {version} of {highest}: held back by {', '.join(facts['held_back_by'])}"
    elif facts["replicas"]:
        yield f"mesh version {version} of {highest}: rises as soon as all replicas have agreed"
    else:
        yield f"mesh version {version} of {highest}: this replica only follows; ask a member who holds it back"
    for row in facts["replicas"]:
        yield f"{row['name']}  {STATES.get(row['state'], row['state'])}"
    for name in facts["refused"]:
        yield f"{name}  refused, because it runs an older release: upgrade it"

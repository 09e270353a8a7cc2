"""`actonce quota`: permits, usage, waiting calls, transfers and cool-downs, as one replica knows them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from actonce.cli.all_cells import warn_of_other_cells
from actonce.cli.client import Client
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines, print_rows
from actonce.cli.target import one_address

COLUMNS = ("limit", "units", "per", "held", "free", "in_use", "waiting", "transfers", "holders")


@click.command(epilog="Example: actonce quota --at 127.0.0.1:7421")
@click.option(
    "--found",
    is_flag=True,
    help="Let this replica create the permits from now on, because the founder's data folder is lost. Run it once, "
    "on one replica, while all are connected.",
)
@client_options
def quota(found: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show quota limits, usage and permit holders.

    "free" and "in_use" count the permits that this replica holds; a used permit stays in use for a whole window.
    "waiting" counts the units that calls wait for. To see why a task's call waits, run `actonce explain TASK` on the
    replica that runs it. In a cell, all figures are those of the cell's share.

    Busy replicas get fair shares of the permits, and a replica that is drained hands its permits over.

    One replica, the founder, creates all permits. At first that is the one that bootstrapped the mesh. A raised limit
    takes effect when the founder runs the new code, and a lowered limit shrinks as permits return to it. When the
    founder shuts down cleanly, another member acts for it until it returns. That member creates new quotas at once. It
    raises a limit only after the founder has been away for 10 minutes, so that its older code cannot undo a deploy.
    """
    if found:
        Client(one_address(at, "quota --found"), secret_file).post("/quota/found", {})
    client = Client(at, secret_file)
    facts = client.get("/quota")
    warn_of_other_cells(client)
    if as_json:
        print_json(facts)
        return
    rows = [{**limit, "holders": _holders(limit)} for limit in facts["limits"]]
    print_rows(rows, COLUMNS, as_json=False)
    print_lines(_remarks(facts))


def _holders(limit: dict[str, Any]) -> str:
    needs = {name: f" (needs {need})" for name, need in limit["needs"].items()}  # unknown on a follower
    here = [f"{name} {count}{needs.get(name, '')}" for name, count in limit["holders"].items()]
    return ", ".join(here + [f"{name} {count} (gone)" for name, count in limit["gone"].items()])


def _remarks(facts: dict[str, Any]) -> Iterator[str]:
    for limit in facts["limits"]:
        if limit["units"] != limit["declared"]:
            yield f"{limit['limit']}: this cell's share is {limit['units']} of {limit['declared']}"
        if limit["spent"] is not None:
            yield f"{limit['limit']}: {limit['spent']} of {limit['units']} spent this {limit['per']}, by all replicas"
    for name, pool in facts["quotas"].items():
        for scope, seconds in pool["cooling_s"].items():
            yield f"{name}: the provider asked for a pause ({scope}): {seconds:g} s left"
        if pool["adaptive_factor"] < 1:
            yield f"{name}: used at {pool['adaptive_factor']:.0%} of the limit since the provider throttled it"
    yield from (f"degraded: {warning}" for warning in facts["warnings"])

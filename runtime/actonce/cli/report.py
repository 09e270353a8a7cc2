"""`actonce report`: what was done twice, and what is in doubt, with the evidence."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from actonce.cli.all_cells import warn_of_other_cells
from actonce.cli.client import Client
from actonce.cli.options import client_options
from actonce.cli.show import cell, print_lines
from actonce.facade.status.partition_report import canonical, counts


@click.command(epilog="Example: actonce report --json | sha256sum   # the same on every replica that has synced")
@client_options
def report(at: str, secret_file: Path | None, as_json: bool) -> None:
    """Show duplicates and conflicts after a partition.

    After a partition longer than the failover timeout, it lists tasks that ran on both sides, effects that both sent
    (with both receipts), effects that may have been sent or repeated, and memory places with concurrent values. Each
    row says by whom, under which claim (epoch), and when.

    The report is computed from the document and the archive, so with --json every synced replica prints the same
    bytes. It lists what was sent: a sink that refuses repeated keys has carried out only one of two requests. Of
    the archived tasks with more than one claim, it examines the newest 5,000.

    It also lists the posts, effects and children that an earlier run made and a successful retry left out, such as a
    refund, and each item or number that a retry took from memory although another task had taken it. For those it
    examines the newest 20,000 successful tasks.
    """
    client = Client(at, secret_file)
    found = client.report()
    warn_of_other_cells(client)
    if as_json:
        click.echo(canonical(found))
    else:
        print_lines(_lines(found))


def _is_resend_with_one_receipt(row: dict[str, Any]) -> bool:
    first, *others = (one["receipt"] for one in row["sends"])
    return any(one["settled"] == "resent" for one in row["doubts"]) and all(other == first for other in others)


def _lines(found: dict[str, Any]) -> Iterator[str]:
    number = counts(found)
    number |= {section: len(found[section]) for section in ("left_out", "reused") if section in found}
    yield ", ".join(f"{name.replace('_', ' ')} {count}" for name, count in number.items())
    if found["not_looked_at"]:
        yield f"{found['not_looked_at']} older disputes are left out"
    if resends := sum(map(_is_resend_with_one_receipt, found["doubled"])):
        yield (
            f"{resends} of the doubled effects got the same receipt for a resend with the same key: "
            "a service that deduplicates has acted once"
        )
    for row in found["ran_twice"]:
        yield f"ran twice  {row['task']}: {'; '.join(row['evidence'])}"
        for one in row.get("not_undone", ()):
            write = f"{one['what']} of {one['name']} by {one['by']} {one['at']}"
            yield f"not undone {row['task']}: {write}, whose outcome lost"
    for row in found["doubled"]:
        sends = [f"{one['by']} (epoch {one['epoch']}) {one['at']} {cell(one['receipt'])}" for one in row["sends"]]
        yield f"doubled    {row['effect']} at {row['sink']}: {'; '.join(sends)}"
    for row in found["doubts"]:
        evidence = [f"{one['by']} (epoch {one['epoch']}) {one['settled']}" for one in row["doubts"]]
        evidence += [f"{one['by']} (epoch {one['epoch']}) may have sent it" for one in row["unknown"]]
        yield f"doubt      {row['effect']} at {row['sink']}: {'; '.join(evidence)}"
    for row in found.get("left_out", ()):
        yield f"left out   {row['task']}: {row['text']}"
    for row in found.get("reused", ()):
        yield f"reused     {row['task']}: {row['text']}"
    for row in found["memory"]:
        values = "; ".join(f"{one['by']} {one['at']} {cell(one['value'])}".lstrip() for one in row["values"])
        yield f"memory     {row['shape']} {row['name']} {row['member']}: {values}"

"""`actonce healthcheck`: for supervisors and containers."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.lines import print_json, print_lines
from actonce.cli.options import client_options
from actonce.cli.probe import probe
from actonce.cli.target import check_at, one_address, read_credentials
from actonce.cli.tls_options import given_tls


@click.command(epilog="Example: actonce healthcheck --at 127.0.0.1:7421 || echo not ready")
@client_options
def healthcheck(at: str, secret_file: Path | None, as_json: bool) -> None:
    """Exit with status 0 if a replica is ready, 1 if not.

    A replica is not ready while it starts, copies the mesh's data, leaves, or has lost contact with a replica that it
    considers live. A replica that an operator has paused or stopped is still ready: it accepts tasks, and a restart
    would not help. If the mesh has a secret, the reasons are shown only with --secret-file; otherwise "degraded" is
    null. The command takes one address.

    The copy is complete when the replica holds all that the mesh had at its start. A new voter must also have joined
    the roster. If a large value may be only on a member that is out of reach, the replica waits 10 minutes for it
    (compact_absent_after_s), or until you retire that member. It then becomes ready without the value, and warns.
    """
    (address,) = check_at(one_address(at, "healthcheck"))
    credentials = read_credentials(secret_file)
    answer = probe(address, credentials, given_tls())
    if answer is None:
        from actonce.cli.client import Client  # its import takes most of a check's CPU time

        answer = Client(at, secret_file, credentials=credentials).ready()
    ready, degraded = answer
    if as_json:
        print_json({"ready": ready, "degraded": degraded})
    else:
        click.echo("ready" if ready else "not ready")
        print_lines(f"  {fact}" for fact in degraded or ())
    if not ready:
        raise SystemExit(1)

"""`actonce healthcheck`: for supervisors and containers."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import Client, one_address
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_lines


@click.command(epilog="Example: actonce healthcheck --at 127.0.0.1:7421 || echo not ready")
@client_options
def healthcheck(at: str, secret_file: Path | None, as_json: bool) -> None:
    """Exit with status 0 if a replica is ready, 1 if not.

    A replica is not ready while it starts, copies the mesh's data, leaves, or has lost contact with a replica that it
    considers live. A paused or stopped replica is still ready: it accepts tasks, and a restart would not help. If the
    mesh has a secret, the reasons are shown only with --secret-file; otherwise "degraded" is null. It takes one
    address.
    """
    ready, degraded = Client(one_address(at, "healthcheck"), secret_file).ready()
    if as_json:
        print_json({"ready": ready, "degraded": degraded})
    else:
        click.echo("ready" if ready else "not ready")
        print_lines(f"  {fact}" for fact in degraded or ())
    if not ready:
        raise SystemExit(1)

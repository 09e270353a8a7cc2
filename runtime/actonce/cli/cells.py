"""`actonce cells`: spread an agent over several meshes."""

from __future__ import annotations

from pathlib import Path

import anyio
import click

from actonce.cli.durations import DurationRange
from actonce.cli.options import at_option, read_secret, secret_option
from actonce.cli.service_tls import service_tls, service_tls_options
from actonce.cli.splitting import ProgressLines, open_split
from actonce.cli.target import check_at
from actonce.cli.tls_options import client_tls_options, given_tls
from actonce.features.cells.split import DRAIN_S, PAUSE_S, TIMEOUT_S


@click.group(epilog="Example: actonce cells split --at host1:7420 --to host4:7420")
def cells() -> None:
    """Spread an agent over several meshes."""


@cells.command(epilog="Example: actonce cells split --at host1:7420 --to host4:7420 --secret-file agent.secret")
@at_option
@click.option("--to", multiple=True, metavar="HOST:PORT", help="Address of any replica of the new cell, or several.")
@click.option(
    "--max-pause",
    type=DurationRange(1, 3600),
    help="How long the moving conversations may wait for running turns, and how long for the switch. If the switch "
    f"takes longer, they resume until the next try.  [default: {DRAIN_S:g}s and {PAUSE_S:g}s]",
)
@click.option(
    "--timeout",
    type=DurationRange(0),
    default=f"{TIMEOUT_S:g}s",
    show_default=True,
    help="Give up after this long without progress.",
)
@click.option("--abort", is_flag=True, help="End an unfinished split. The cell of --at keeps all its hash slots.")
@click.option("--directory", metavar="URL", help="URL of the directory.  [default: the one that --at uses]")
@service_tls_options("nats", "the directory")
@secret_option
@client_tls_options
def split(
    at: str,
    to: tuple[str, ...],
    max_pause: float | None,
    timeout: float,
    abort: bool,
    directory: str | None,
    nats_tls_ca: Path | None,
    nats_tls_cert: Path | None,
    nats_tls_key: Path | None,
    secret_file: Path | None,
) -> None:
    """Move half of a cell's hash slots to a new, empty mesh.

    All replicas of both must be running, with --cell and --directory. The cell of --at serves during the copy. Then
    the moving conversations finish their running turns, and wait for the switch.

    A turn that runs for over 30 s moves after its current step. A step that still runs after --max-pause is cancelled,
    and runs again in the new cell. A side effect is never cancelled, so the split tries again later. If a turn moves
    while it streams to an OpenAI, Vercel or AG-UI client, the stream ends with an error, but the turn continues.

    If the command is interrupted, the conversations resume after 10 s. Run it again to continue the split. If NATS
    fails during the switch, they wait until it is back.

    Before the switch, --abort ends the split. A mesh that has never finished a split can then restart without --cell,
    and is an ordinary mesh again.
    """
    if not to and not abort:
        raise click.UsageError("give the address of the new cell with --to")

    async def run() -> None:
        async with open_split(
            _addresses(at, "--at"),
            _addresses(",".join(to), "--to") if to else [],
            progress=ProgressLines(click.echo),
            secret=read_secret(secret_file),
            tls=given_tls(),
            directory=directory,
            nats_tls=service_tls("nats", ca=nats_tls_ca, cert=nats_tls_cert, key=nats_tls_key),
            pause_s=max_pause,
            timeout_s=timeout,
        ) as opened:
            await (opened.abort() if abort else opened.run())

    anyio.run(run)
    if abort:
        click.echo("aborted: no slot has moved. Stop the new cell, and delete its folders")


def _addresses(given: str, flag: str) -> list[str]:
    return [f"http://{one}" if one.plain_http else str(one) for one in check_at(given, flag)]

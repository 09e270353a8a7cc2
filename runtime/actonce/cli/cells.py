"""`actonce cells`: spread an agent over several meshes."""

from __future__ import annotations

import math
import time
from pathlib import Path

import anyio
import click

from actonce.cli.client import check_at
from actonce.cli.durations import DurationRange
from actonce.cli.options import at_option, read_secret, secret_option
from actonce.cli.service_tls import service_tls, service_tls_options
from actonce.cli.splitting import open_split
from actonce.cli.tls_options import client_tls_options, given_tls
from actonce.core.cells import Phase
from actonce.features.cells.split import PAUSE_S, TIMEOUT_S, Progress

COUNT_EVERY_S = 2.0
REPEAT_EVERY_S = 30.0


class ProgressLines:
    """Prints each change as a line, and a growing count or a repeat only now and then."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._printed_at = -math.inf
        self._printed = self._latest = Progress("", "")

    def __call__(self, progress: Progress) -> None:
        is_count = progress.step == self._printed.step == Phase.COPYING
        if not is_count and self._latest != self._printed:
            self._print(self._latest)
        self._latest = progress
        pause_s = REPEAT_EVERY_S if progress == self._printed else COUNT_EVERY_S if is_count else 0
        if time.monotonic() >= self._printed_at + pause_s:
            self._print(progress)

    def _print(self, progress: Progress) -> None:
        self._printed, self._printed_at = progress, time.monotonic()
        click.echo(f"{self._printed_at - self._began:6.1f} s  {progress.step:8}  {progress.text}")


@click.group()
def cells() -> None:
    """Spread an agent over several meshes."""


@cells.command(epilog="Example: actonce cells split --at host1:7420 --to host4:7420 --secret-file agent.secret")
@at_option
@click.option("--to", multiple=True, metavar="HOST:PORT", help="Address of any replica of the new cell, or several.")
@click.option(
    "--max-pause",
    type=DurationRange(1, 3600),
    default=f"{PAUSE_S:g}s",
    show_default=True,
    help="If the moving conversations have paused this long, resume them and try again later.",
)
@click.option(
    "--timeout",
    type=DurationRange(0),
    default=f"{TIMEOUT_S:g}s",
    show_default=True,
    help="Give up after this long without progress.",
)
@click.option("--abort", is_flag=True, help="End an unfinished split. The cell of --at keeps all its slots.")
@click.option("--directory", metavar="URL", help="URL of the directory.  [default: the one that --at uses]")
@service_tls_options("nats", "the directory")
@secret_option
@client_tls_options
def split(
    at: str,
    to: tuple[str, ...],
    max_pause: float,
    timeout: float,
    abort: bool,
    directory: str | None,
    nats_tls_ca: Path | None,
    nats_tls_cert: Path | None,
    nats_tls_key: Path | None,
    secret_file: Path | None,
) -> None:
    """Move half of a cell's slots to a new, empty mesh.

    All replicas of both must be running, with --cell and --directory. The cell of --at serves during the copy, and
    the moving conversations pause only for the switch. If the command is interrupted, run it again.
    """
    if not to and not abort:
        raise click.UsageError("give the address of the new cell with --to")
    opening = open_split(
        _addresses(at, "--at"),
        _addresses(",".join(to), "--to") if to else [],
        progress=ProgressLines(),
        secret=read_secret(secret_file),
        tls=given_tls(),
        directory=directory,
        nats_tls=service_tls("nats", ca=nats_tls_ca, cert=nats_tls_cert, key=nats_tls_key),
        pause_s=max_pause,
        timeout_s=timeout,
    )

    async def run() -> None:
        async with opening as opened:
            await (opened.abort() if abort else opened.run())

    anyio.run(run)
    if abort:
        click.echo("aborted: no slot has moved. Stop the new cell, and delete its folders")


def _addresses(given: str, flag: str) -> list[str]:
    return [f"http://{one}" if one.plain_http else str(one) for one in check_at(given, flag)]

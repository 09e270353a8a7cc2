"""`actonce run`: one replica, until Ctrl-C."""

from __future__ import annotations

import gc
import logging
from dataclasses import replace
from pathlib import Path

import anyio
import click

from actonce.cli.options import read_secret, secret_option
from actonce.cli.screen import Screen, make_screen
from actonce.cli.stopping import Stop
from actonce.cli.watching import watch, watch_leaving
from actonce.core.errors import ActonceError
from actonce.core.naming import parse_duration_s
from actonce.core.placement import Traits
from actonce.core.settings import LAN, MIB, PRESETS
from actonce.model.agent import Agent
from actonce.model.loading import load_agent
from actonce.server.process_exit import end_within
from actonce.server.replica import DEFAULT_LISTEN, Replica
from actonce.tasks.admission import DOCUMENT_BYTES_CAP

THREADS_S = 5.0
"""How long the agent's threads may continue after its replica has ended."""


@click.command(
    epilog="""Example, each in a terminal of its own:

    \b
    actonce run bot:agent --name a --new
    actonce run bot:agent --name b --listen 127.0.0.1:7421 --join 127.0.0.1:7420
    actonce run bot:agent --name c --listen 127.0.0.1:7422 --join 127.0.0.1:7420"""
)
@click.argument("target", metavar="MODULE:AGENT|FILE.py:AGENT")
@click.option(
    "--name",
    required=True,
    metavar="NAME",
    help="Name of this replica. It must be unique in the mesh, and stay the same for the same --data.",
)
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Folder of the journal, on this replica's own disk.  [default: actonce-data/NAME]",
)
@click.option(
    "--listen",
    default=DEFAULT_LISTEN,
    show_default=True,
    metavar="HOST:PORT",
    help="Address for peers, other commands and HTTP clients. An address that other hosts can reach needs a secret.",
)
@click.option(
    "--join",
    multiple=True,
    metavar="HOST:PORT",
    help="Address of another replica; may be repeated. One reachable replica is enough to discover the rest.",
)
@click.option(
    "--advertise",
    metavar="HOST:PORT",
    help='Address at which others reach this replica, if it is not --listen; "" to accept no dials from peers.',
)
@secret_option
@click.option(
    "--new",
    is_flag=True,
    help="Found a new mesh instead of waiting for one. Use it only for the first start of one replica. Keep it out "
    "of restart scripts: after a loss of data it would found a second mesh.",
)
@click.option(
    "--slots",
    type=click.IntRange(min=1),
    default=LAN.slots,
    show_default=True,
    metavar="N",
    help="Number of handlers that run at once on this replica.",
)
@click.option(
    "--preset",
    type=click.Choice(sorted(PRESETS)),
    default="lan",
    show_default=True,
    help="Heartbeat and failure detection timing, the same on all replicas: lan within a site, wan for round trips "
    "up to a second, laptop for machines that sleep.",
)
@click.option(
    "--forget-after",
    default="2d",
    show_default=True,
    metavar="DURATION",
    help="How long a replica may be away and still bring back tasks that only it accepted; the same on all "
    "replicas. Finished tasks are kept this much longer than their retention, and up to twice that. Lower it "
    "above 150 tasks a minute.",
)
@click.option(
    "--disk-reserve",
    type=click.IntRange(min=0),
    default=LAN.disk_reserve_bytes // MIB,
    show_default=True,
    metavar="MIB",
    help="Refuse new tasks when --data has less free space than this, plus three times the document. 0 turns the "
    "check off.",
)
@click.option(
    "--max-document",
    type=click.IntRange(1, DOCUMENT_BYTES_CAP // MIB),
    default=LAN.document_bytes_max // MIB,
    show_default=True,
    metavar="MIB",
    help="Refuse new tasks while open and recent work takes this much. A replica needs about five times as much RAM.",
)
@click.option(
    "--max-open-tasks",
    type=click.IntRange(min=1),
    default=LAN.open_tasks_max,
    show_default=True,
    metavar="N",
    help="Refuse new tasks while this many in the mesh have no outcome.",
)
@click.option(
    "--max-pending",
    type=click.IntRange(min=1),
    default=LAN.pending_submissions_max,
    show_default=True,
    metavar="N",
    help="Refuse new tasks while this many submissions to this replica wait for its disk or for a peer.",
)
@click.option(
    "--weight",
    default=1,
    show_default=True,
    metavar="N",
    help="Share of the tasks: weight 2 takes twice as many as weight 1.",
)
@click.option(
    "--priority",
    default=0,
    show_default=True,
    metavar="N",
    help="For placement 'primary': the replica with the highest priority takes all tasks, and the others stand by.",
)
@click.option("--region", default="", metavar="NAME", help="Region of this replica, for placement 'region=NAME'.")
@click.option(
    "--roster",
    metavar="NAME,NAME,...",
    help='The replicas that vote on tasks with guard="majority"; the same on all replicas. Each is added '
    "automatically when it joins. A removed voter returns only with `actonce roster add`.",
)
@click.option(
    "--witness", is_flag=True, help="Vote but run no handlers, for example as a third voter on a small machine."
)
@click.option(
    "--follow",
    is_flag=True,
    help="Keep a read-only copy of the document for status, explain, report and memory. A follower takes no tasks "
    "or commands, and no member waits for it. Any number may follow; each links to about five others.",
)
@click.option(
    "--lock",
    metavar="URL",
    help="Lock service for fenced kinds, overriding the agent's: nats://HOST:4222/BUCKET or "
    "etcd://HOST:2379/PREFIX, with commas between hosts. Credentials come from ACTONCE_LOCK_USER and "
    "ACTONCE_LOCK_PASSWORD.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one line of JSON for each event.")
def run(
    target: str,
    name: str,
    data: Path | None,
    listen: str,
    join: tuple[str, ...],
    advertise: str | None,
    secret_file: Path | None,
    new: bool,
    slots: int,
    preset: str,
    forget_after: str,
    disk_reserve: int,
    max_document: int,
    max_open_tasks: int,
    max_pending: int,
    weight: int,
    priority: int,
    region: str,
    roster: str | None,
    witness: bool,
    follow: bool,
    lock: str | None,
    as_json: bool,
) -> None:
    """Run one replica of an agent until Ctrl-C.

    The argument names the Agent in your code. bot:agent is `agent` in the module bot, in this folder or installed;
    path/bot.py:agent is the same for a file.

    Ctrl-C or SIGTERM drains the replica: it takes no new work, finishes its running tasks, and announces that it is
    leaving, so the others take over immediately. A second Ctrl-C exits at once. Nothing that was acknowledged is
    lost.
    """
    agent = load_agent(target)
    secret = read_secret(secret_file)
    if lock is not None:
        agent.lock(lock)
    replica = Replica(
        agent,
        name=name,
        data=data if data is not None else Path("actonce-data") / name,
        listen=listen,
        join=join,
        advertise=advertise,
        secret=secret,
        new=new,
        settings=replace(
            PRESETS[preset],
            slots=slots,
            forget_after_s=parse_duration_s(forget_after),
            disk_reserve_bytes=disk_reserve * MIB,
            document_bytes_max=max_document * MIB,
            open_tasks_max=max_open_tasks,
            pending_submissions_max=max_pending,
        ),
        traits=Traits(weight=weight, priority=priority, region=region),
        roster=[voter.strip() for voter in roster.split(",")] if roster else [],
        witness=witness,
        follow=follow,
    )
    with make_screen(name, as_json) as screen, Stop(at_once=screen.restore) as stop:
        logging.basicConfig(level=logging.WARNING, handlers=[screen.log_handler()])
        anyio.run(_run, agent, replica, screen, stop, join, secret is None)


async def _run(
    agent: Agent, replica: Replica, screen: Screen, stop: Stop, join: tuple[str, ...], no_secret: bool
) -> None:
    failure: ActonceError | None = None
    async with anyio.create_task_group() as group:
        try:
            async with replica:
                gc.freeze()  # imported and recovered objects are permanent; a full collection over them takes 0.1 s
                screen.event(
                    "listening", f"agent {agent.name}: listening on {replica.address}", address=replica.address
                )
                if no_secret:
                    screen.event("no-secret", "no secret: only programs on this host can connect")
                await watch(replica, screen, stop, join)
                group.start_soon(watch_leaving, replica, screen)
            screen.event("left", "left")
        except ActonceError as error:  # not through the group, which would wrap it
            failure = error
        end_within(THREADS_S, status=0 if failure is None else 1)
        group.cancel_scope.cancel()
    if failure is not None:
        raise failure

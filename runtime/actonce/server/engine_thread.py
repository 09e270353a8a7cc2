"""The engine thread: its event loop, from opening the journal to closing it."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs the engine's loop
import contextlib
import logging
import re
import threading  # noqa: TID251 - starts the engine's thread
import traceback
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from actonce.core.errors import ActonceError, ConfigError, JournalError, JournalInUse, ReplicaFailed
from actonce.core.naming import check_name
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import REQUEST_BYTES_MAX, Settings
from actonce.core.world import Cancel
from actonce.engine.engine import Engine
from actonce.engine.handler.services import HandlerServices
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.server.broker import BrokerSetup, open_transport
from actonce.server.cells import CellSetup
from actonce.server.credentials import CredentialsWatcher
from actonce.server.disk_space import DiskSpace
from actonce.server.host_process import SEVERAL_WORKERS
from actonce.server.locks import open_locks
from actonce.server.real_world import RealWorld
from actonce.server.seeds import SeedResolver
from actonce.server.thread_runner import ThreadRunner
from actonce.server.tracing import find_tracer
from actonce.storage.blobs.store import FileBlobStore
from actonce.storage.sqlite.journal import open_journal
from actonce_crdt import VOTERS_MAX
from actonce_transports import HttpGuard, HttpHandler, Timings, Tls, TransportError
from actonce_transports.address import parse_address
from actonce_transports.nats_address import is_nats_url

log = logging.getLogger("actonce")


@dataclass(frozen=True, slots=True)
class Setup:
    """What a real replica is started with."""

    agent: Agent
    name: str
    data: Path
    listen: str
    join: Sequence[str]
    advertise: str | None
    """Address that others are told to dial; None: where it listens; "": none."""
    secret: bytes | None = field(repr=False)  # reports of crashes show what stands in variables
    new: bool
    settings: Settings
    traits: Traits = NO_TRAITS
    roster: tuple[str, ...] = ()
    witness: bool = False
    follow: bool = False
    bootstrap_expect: int | None = None
    other_secrets: tuple[bytes, ...] = field(default=(), repr=False)
    secret_file: Path | None = None
    tls: Tls = field(default_factory=Tls)
    broker: BrokerSetup | None = None
    cell: CellSetup | None = None

    @property
    def address(self) -> str:
        """As `PeerMetadata.address`. It is "" while `listen` has port 0."""
        host, _, port = self.listen.rpartition(":")
        if self.advertise is not None or port == "0":
            return self.advertise or ""
        return f":{port}" if host in ("0.0.0.0", "[::]") else self.listen

    @property
    def secrets(self) -> tuple[bytes, ...]:
        """All that it starts with."""
        return () if self.secret is None else (self.secret, *self.other_secrets)

    @property
    def timings(self) -> Timings:
        """The transport's timings. A connection can die silently, as when a laptop changes networks, while a new one
        would work at once. So it is dropped after a few times the failure detection time.
        """
        return Timings(keepalive_s=self.settings.suspicion_s + self.settings.grace_s)

    def check(self) -> None:
        """
        Raises:
            ConfigError: an option that makes no sense, or does not go with another.
        """
        _check_type(self.agent, Agent, "the agent: give an actonce.Agent")
        _check_type(self.settings, Settings, "the settings: give actonce.LAN, LAPTOP, WAN, or Settings of your own")
        if self.tls.is_required and self.secret is None:
            raise ConfigError("--require-tls and mutual TLS need a secret: give --secret-file (secret=) too")
        check_name("a replica", self.name)
        self.agent.check()
        for voter in self.roster:
            check_name("a voter", voter)
        if self.broker is not None:
            self.broker.check(secret=self.secret, advertise=self.advertise)
        if self.cell is not None:
            self.cell.check(self.agent, self.address)
        if self.advertise:
            try:
                parse_address(self.advertise)
            except TransportError as error:  # else nobody could dial us, and nobody would say so
                raise ConfigError(f"advertise={self.advertise!r}: {error}") from None
        if self.follow and (self.new or self.witness or self.roster or not self.join):
            raise ConfigError("a replica that only follows needs join=, and knows no new=, witness= or roster=")
        # The URL of a broker is also given as --join. It names no peer, and the first replica needs it too.
        peers = [address for address in self.join if not is_nats_url(address)]
        if self.new and peers:
            raise ConfigError(
                "--new cannot go with --join: after a loss of its disk, this replica would start a second mesh and "
                "repeat the work of the first. If the mesh exists, leave out --new. For a first start, give every "
                "replica --bootstrap-expect N, or start this one with --new alone and let the others join it"
            )
        self._check_bootstrap()
        if self.witness and self.roster and self.name not in self.roster:
            raise ConfigError(
                f"{self.name!r} is a witness, and not in the roster {', '.join(self.roster)}: add it there"
            )

    def _check_bootstrap(self) -> None:
        expect = self.bootstrap_expect
        if expect is None:
            return
        if type(expect) is not int or not 1 <= expect <= VOTERS_MAX:
            raise ConfigError(f"bootstrap_expect={expect!r}: give the number of first members, from 1 to {VOTERS_MAX}")
        if self.new:
            raise ConfigError(
                "--bootstrap-expect takes the place of --new: give only one of them. To start from an imported "
                "backup, keep --new, and leave out --bootstrap-expect or its variable ACTONCE_BOOTSTRAP_EXPECT"
            )
        if self.follow:
            raise ConfigError("a replica that only follows cannot bootstrap a mesh: leave out --bootstrap-expect")
        if expect > 1 and not self.join:
            raise ConfigError(
                f"--bootstrap-expect {expect} needs --join, with the addresses of all first members or their DNS name"
            )


def _check_type(given: object, expected: type[Any], advice: str) -> None:
    if not isinstance(given, expected):
        raise ConfigError(f"{type(given).__name__} cannot be {advice}")


def several(option: str, given: Iterable[str]) -> tuple[str, ...]:
    """
    Raises:
        ConfigError: one text, whose characters would be taken for the names.
    """
    if isinstance(given, str):
        shown = re.sub(r"(?<=//).*@", "", given)  # a URL may hold credentials
        raise ConfigError(f"{option}={shown!r}: give a list, as [{shown!r}]")
    return tuple(given)


class EngineThread:
    """One replica's engine in a thread of its own."""

    def __init__(
        self,
        setup: Setup,
        runner: ThreadRunner,
        *,
        perform: Callable[[HandlerServices, Run], Cancel],
        http: Callable[[Engine], HttpHandler],
        guard: HttpGuard,
        on_secrets: Callable[[Sequence[bytes]], None],
        on_failed: Callable[[ActonceError], None],
    ) -> None:
        """
        Args:
            http: makes the handler of plain HTTP requests on the replica's port.
            guard: may refuse one of them before its body is read.
            on_secrets: called on the engine's thread when the secret file has changed.
            on_failed: called on the engine's thread when the replica cannot go on.
        """
        self._setup = setup
        self._data = setup.data.absolute()  # any step may change the working folder
        self._runner = runner
        self._perform = perform
        self._on_failed = on_failed
        self._http = http
        self._guard = guard
        self._watcher = CredentialsWatcher(
            setup.secrets, secret_file=setup.secret_file, tls=setup.tls, on_secrets=on_secrets
        )
        self.started: Future[Engine] = Future()
        self.address = ""
        self.cuts_requests = False
        """Whether the stop breaks off open HTTP requests, in place of waiting for them."""
        self._stopped: Future[None] = Future()
        self._thread = threading.Thread(name=f"actonce-{setup.name}", target=self._run, daemon=True)

    def start(self) -> None:
        """Start the thread. `started` resolves to the engine, or to the error."""
        self._thread.start()

    def stop(self) -> None:
        """Tell the peers, flush and close. Any thread may call it; `join` waits for the end."""
        with contextlib.suppress(InvalidStateError):  # it is stopping already
            self._stopped.set_result(None)

    def join(self) -> None:
        """Wait for the thread to end. Blocks."""
        self._thread.join()

    def _run(self) -> None:
        try:
            with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:  # the program may prefer another one
                runner.run(self._main())
        except Exception as error:
            if self.started.done():
                self._on_failed(ReplicaFailed(f"the engine stopped: {type(error).__name__}: {error}"))
            else:
                self.started.set_exception(error)

    async def _main(self) -> None:
        setup = self._setup
        loop = asyncio.get_running_loop()
        self._runner.attach(loop)
        engines: list[Engine] = []
        flushed = asyncio.Event()

        def failed(error: ActonceError) -> None:
            for engine in engines:
                Commands(engine).close_gate()  # at once: the user's loop may be blocked for long
            flushed.set()  # a journal that failed reports nothing durable any more
            if self.started.done():
                self._on_failed(error)
                self.stop()  # the program may go on without us: peers that we still answer would wait for us

        _end_on_errors(loop, failed)
        try:
            journal, recovered = open_journal(
                self._data,
                agent=setup.agent.name,
                replica=setup.name,
                post=loop.call_soon_threadsafe,
                on_error=failed,
                rejoin=bool(setup.join),
            )
        except JournalError as error:
            as_given = str(error).replace(str(self._data), str(setup.data))
            error.args = (f"{as_given}. {SEVERAL_WORKERS}" if isinstance(error, JournalInUse) else as_given,)
            raise
        disk_space = DiskSpace(self._data, journal.check_place)
        blobs = FileBlobStore(self._data, loop.call_soon_threadsafe, owns_folder=lambda: journal.displacement is None)
        unbind = contextlib.AsyncExitStack()
        try:
            directory = None
            if setup.cell is not None and setup.new and recovered.new:
                directory = await setup.cell.read(setup.agent, setup.secrets)
            http: list[HttpHandler] = []
            transport, broker = open_transport(
                setup.broker,
                name=setup.name,
                journal=recovered.journal_id,
                follow=setup.follow,
                heartbeat_s=setup.settings.heartbeat_s,
                listen=setup.listen,
                secret=setup.secret,
                http=lambda it: http[0](it),
                guard=self._guard,
                timings=setup.timings,
                body_bytes_max=REQUEST_BYTES_MAX,
                other_secrets=setup.other_secrets,
                tls=setup.tls,
            )
            address = setup.address if broker is None else transport.address
            if not address and setup.advertise is None:  # else it would be linked only to the replicas that it joins
                await transport.bind()
                unbind.push_async_callback(transport.stop)
                address = replace(setup, listen=transport.listen_address).address
            locks = open_locks(setup.agent)
            world = RealWorld(journal, blobs, transport, self._runner, locks, disk_space, broker=broker)
            engine = Engine(
                world,
                setup.agent,
                setup.name,
                recovered,
                setup.settings,
                new=setup.new,
                bootstrap_expect=setup.bootstrap_expect,
                traits=setup.traits,
                address=address,
                roster=setup.roster,
                witness=setup.witness,
                follow=setup.follow,
                cell=setup.cell.name if setup.cell is not None else "",
                per_cell_limits=setup.cell is not None and setup.cell.per_cell_limits,
                perform=self._perform,
                on_failed=failed,
            )
            engines.append(engine)
            del recovered  # up to three times the document: the engine lets go of it, too, once it has read it
            http.append(self._http(engine))
            commands = Commands(engine)
            commands.trace_with(find_tracer)
            await transport.start(Queries(engine).identity(), commands.link_handler())
            unbind.pop_all()
            try:
                self.address = transport.listen_address
                Queries(engine).cell().founding.confirmation = setup.cell.take_slots if setup.cell is not None else ""
                engine.start(directory)
                commands.join(setup.join)
                journal.start_scrubber(
                    on_bad_row=commands.check_archived_row, on_wrong_totals=commands.correct_archive_totals
                )
                self.started.set_result(engine)
                async with asyncio.TaskGroup() as group:
                    watching = [group.create_task(self._watcher.follow(transport))]
                    if setup.cell is not None and not setup.follow:
                        watching.append(
                            group.create_task(setup.cell.follow(setup.agent, Queries(engine).cell(), setup.address))
                        )
                    await self._until_stopped(engine, transport.listen_address)
                    for one in watching:
                        one.cancel()
                engine.stop()
                journal.append([], flushed.set)
                if journal.displacement is None:
                    with contextlib.suppress(TimeoutError):  # of a slow disk: closing the journal waits for it
                        await asyncio.wait_for(flushed.wait(), setup.settings.drain_s)
            finally:
                if locks is not None:
                    await locks.aclose()
                if self.cuts_requests:
                    transport.cut_requests()
                await transport.stop()
                await Queries(engine).cell().calls.close()
        except TransportError as error:
            raise ReplicaFailed(str(error)) from error
        finally:
            await unbind.aclose()
            disk_space.close()
            blobs.close()
            journal.close()
            loop.set_default_executor(ThreadPoolExecutor())  # the loop would wait for names that are still looked up

    async def _until_stopped(self, engine: Engine, listen: str) -> None:
        """Wait for `stop`, and keep the seed list of a bootstrapping replica current meanwhile."""
        seeds = SeedResolver(join=self._setup.join, listen=listen, advertise=self._setup.advertise)
        following = seeds.follow(is_needed=Queries(engine).is_bootstrapping, resolved=Commands(engine).seeds_resolved)
        async with asyncio.TaskGroup() as group:
            resolving = group.create_task(following)
            await asyncio.wrap_future(self._stopped)
            resolving.cancel()


def _end_on_errors(loop: asyncio.AbstractEventLoop, failed: Callable[[ActonceError], None]) -> None:
    """Fail the replica when a callback raises: the engine's state is then unknown, and it must not act on it."""

    def broken(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, OSError) and _is_from_asyncio(error):
            log.warning("%s: %s", context["message"], error)  # of a socket whose peer closed it just then
            return
        log.error("the engine failed: %s", context["message"], exc_info=error)
        failed(ReplicaFailed(f"the engine failed: {context['message']}: {error}"))

    loop.set_exception_handler(broken)


def _is_from_asyncio(error: BaseException) -> bool:
    """Whether the traceback holds only frames of asyncio."""
    frames = traceback.walk_tb(error.__traceback__)
    return all(str(frame.f_globals.get("__name__")).startswith("asyncio.") for frame, _ in frames)

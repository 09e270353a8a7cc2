"""A replica inside a Python program.

    async with Replica(agent, name="a", data="./a", new=True) as replica:
        handle = await replica.submit("reply", {"text": "hello"}, key="message-1")
        print(await handle.result())

The engine runs in a thread of its own; handlers run in the event loop that entered the `async with`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - anyio's time limits would slow each submission down
import logging
import math
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, Unpack, overload

import anyio
import anyio.to_thread

from actonce.client.network import AsyncNetwork
from actonce.client.operations import Operations, SubmitOptions
from actonce.client.session import Session
from actonce.core.auth.secret_checks import short_secret_warning
from actonce.core.auth.tls_options import Tls, checked_tls
from actonce.core.controls import guard_loggers
from actonce.core.durations import Duration
from actonce.core.errors import ActonceError, ReplicaFailed
from actonce.core.files import require_posix
from actonce.core.logs import revive_loggers
from actonce.core.naming import as_seconds
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import LAN, Settings
from actonce.core.signatures import Fitting, Handler, MaybeAwaitable
from actonce.core.world import Cancel
from actonce.engine.engine import Engine
from actonce.engine.handler.job import run_handler
from actonce.engine.handler.services import HandlerServices
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.server.broker import read_join
from actonce.server.cell_backend import CellBackend
from actonce.server.cells import CellSetup
from actonce.server.credentials import first_secrets
from actonce.server.engine_thread import EngineThread, Setup, several
from actonce.server.gil_watch import GilStall, GilWatch
from actonce.server.handle import Handle
from actonce.server.host_process import check_threads, watch_forks
from actonce.server.http.api import HttpApi
from actonce.server.http.encryption import TlsFront
from actonce.server.http.origins import Origins
from actonce.server.identity import default_name
from actonce.server.local_backend import NOT_STARTED
from actonce.server.process.executor import ProcessExecutor
from actonce.server.sink_lifecycle import close_sinks, open_sinks
from actonce.server.start_warnings import start_warnings
from actonce.server.thread_runner import ThreadRunner
from actonce.tasks.poison.engine_stalls import stall_s
from actonce_transports import BodyReader, HttpRequest, HttpResponse
from actonce_transports.address import normalize_address

log = logging.getLogger("actonce")

Answer = TypeVar("Answer")
DEFAULT_LISTEN = "127.0.0.1:7420"


async def _in_thread[Answer](call: Callable[[], Answer]) -> Answer:
    """Run a call in a thread outside the program's shared pool, whose threads may all be waiting for the replica."""
    return await anyio.to_thread.run_sync(call, limiter=anyio.CapacityLimiter(1))


class Replica(Operations[Handle]):
    """One replica of an agent, running for the duration of an `async with` block.

    It needs asyncio, directly or under anyio, and does not run on trio. A `Replica` starts once: to restart, create
    another with the same name and data. If the replica fails, it logs the cause, cancels the body of the block, and
    raises the error there and in every waiting call.

    `sys.exit()` in a handler fails only that attempt, unless it is called in an asyncio task that the handler has
    started. A sync handler that hangs keeps Python from exiting. So does an async handler that ignores its
    cancellation, although the replica stops waiting for it after 15 s. `actonce run` exits after 5 s in both cases.

    If your program forks, the replica stays with the parent. The child cannot use it, and holds neither its data folder
    nor its port.
    """

    def __init__(
        self,
        agent: Agent,
        *,
        name: str | None = None,
        data: str | os.PathLike[str],
        listen: str = DEFAULT_LISTEN,
        join: Iterable[str] = (),
        advertise: str | None = None,
        secret: bytes | None = None,
        new: bool = False,
        bootstrap_expect: int | None = None,
        settings: Settings = LAN,
        traits: Traits = NO_TRAITS,
        roster: Iterable[str] = (),
        witness: bool = False,
        follow: bool = False,
        secret_file: str | os.PathLike[str] | None = None,
        tls: Tls | None = None,
        nats_tls: Tls | None = None,
        allow_origins: Iterable[str] = (),
        cell: str = "",
        directory: str = "",
        per_cell_limits: bool = False,
        take_slots: str = "",
    ) -> None:
        """Check the options. Nothing is opened until the `async with` block is entered.

        Args:
            name: unique in the mesh, and always the same for the same `data`. By default it is the name in the
                journal, or the host's name if there is no journal yet.
            data: folder of the journal, on this replica's own disk.
            listen: host:port for peers and for HTTP. Port 0 picks a free port, which `address` gives.
                "[::]" and "localhost" take both IPv4 and IPv6.
            join: addresses of other replicas. One reachable address is enough. With "nats://HOST:4222/NAME",
                replicas find and reach each other through that broker.
            advertise: the address at which others reach this replica, if it is not `listen`; "" to be dialed by
                nobody. A replica that listens on all interfaces ("0.0.0.0:7420") is reached at the source address of
                its connections.
            secret: shared by all replicas of the agent. Trailing line breaks are ignored. Without a secret, only
                loopback addresses are allowed. With one, links are encrypted.
            new: bootstrap a new mesh. Set it on one replica only; it is ignored once that replica has acted. It cannot
                go with `join`, except for the URL of a broker.
            bootstrap_expect: in place of `new`, and the same on all replicas: bootstrap a mesh when this many replicas
                with empty journals have met, unless one exists. `join` must then list all of them, this one included,
                or be a DNS name for them. They become the first voters.
            settings: heartbeat and failure detection timing. Use the same on all replicas.
            traits: this replica's weight, priority and region: see `placement` of `Agent.task`.
            roster: names of the replicas that vote on who runs a task. They are added automatically, one at a time, as
                they join, and are never removed automatically. A removed voter returns only with `actonce roster add`.
                Without it, all members vote, or one of two: see `Settings.autopilot`.
            witness: vote, but run no handlers.
            follow: only hold the document and pass it on; no member waits for this replica. `submit`, `control` and
                all other writes raise NotAMember, which names a member to use. Any number of replicas may follow.
            secret_file: holds the secret, and is read again when it changes, so the secret can be rotated without a
                restart. If `secret` is given too, that stands for the file's content at the start.
            tls: certificates for HTTPS and mutual TLS, and whether to refuse connections in clear.
            nats_tls: the authority of the broker in `join` or `directory`, and a client certificate for it.
            allow_origins: such as "https://app.example.org". Their pages may call this replica with a token from
                `conversation_token`. "*" allows all, and needs a secret.
            cell: the name of this mesh among several that share the agent's work. The first is "home".
            directory: where the cells keep their layout, as "nats://HOST:4222/BUCKET".
            per_cell_limits: each cell applies the whole of each quota, rate and concurrency limit, and not its share.
            take_slots: the code with which a restored cell, or one that is bootstrapped again, asks you to confirm that
                no other mesh acts for its slots.
        """
        require_posix("a replica")
        guard_loggers()
        join, broker = read_join(several("join", join), agent=agent, tls=nats_tls, has_directory=bool(directory))
        as_cell = CellSetup(
            name=cell, directory=directory, tls=nats_tls, per_cell_limits=per_cell_limits, take_slots=take_slots
        )
        roster = several("roster", roster)
        secret_file = None if secret_file is None else Path(secret_file).absolute()
        secrets = first_secrets(secret, secret_file)
        self._setup = Setup(
            agent=agent,
            name=default_name(Path(data)) if name is None else name,
            data=Path(data),
            listen=normalize_address(listen),
            join=join,
            advertise=advertise and normalize_address(advertise),
            secret=secrets[0] if secrets else None,
            other_secrets=secrets[1:],
            secret_file=secret_file,
            tls=checked_tls(tls),
            broker=broker,
            cell=as_cell if cell or directory else None,
            new=new,
            bootstrap_expect=bootstrap_expect,
            settings=settings,
            traits=traits,
            roster=roster,
            witness=witness,
            follow=follow,
        )
        self._setup.check()
        self._origins = Origins(several("allow_origins", allow_origins), has_secret=bool(secrets))
        self._local = CellBackend(agent, settings)
        super().__init__(Session(self._local), Handle)
        self._gil_watch = GilWatch(stall_s=stall_s(settings))
        self._interrupt_after_s = math.inf
        self._loop: asyncio.AbstractEventLoop | None = None
        self._processes: ProcessExecutor
        self._thread: EngineThread
        self._engine: Engine
        self._commands: Commands
        self._api: HttpApi
        self._front: TlsFront
        self._runner: ThreadRunner
        self._body: anyio.CancelScope

    if TYPE_CHECKING:
        # The base class cannot give a type argument to its class of handles, so it cannot declare these.
        @overload
        async def submit(self, kind: str, payload: object, **options: Unpack[SubmitOptions[Handle]]) -> Handle[Any]: ...
        @overload
        async def submit[P, R](
            self, kind: Handler[P, Awaitable[R]], payload: Fitting[P], **options: Unpack[SubmitOptions[Handle]]
        ) -> Handle[R]: ...
        @overload
        async def submit[P, R](
            self, kind: Handler[P, MaybeAwaitable[R]], payload: Fitting[P], **options: Unpack[SubmitOptions[Handle]]
        ) -> Handle[R]: ...
        async def submit(self, kind: Any, payload: Any, **options: Any) -> Any: ...

    def __repr__(self) -> str:
        return f"Replica({self._setup.agent.name!r}, name={self._setup.name!r})"

    @property
    def name(self) -> str:
        """This replica's name in the mesh."""
        return self._setup.name

    @property
    def address(self) -> str:
        """The host:port that this replica listens on. Available once it has started."""
        if self._loop is None:
            raise ReplicaFailed(NOT_STARTED)
        return self._thread.address

    @property
    def join_addresses(self) -> tuple[str, ...]:
        """`join` as `status` shows it: in its normal form, and without credentials."""
        return tuple(self._setup.join)

    async def __aenter__(self) -> Replica:
        """Open the journal, start listening and dial the other replicas.

        Raises:
            JournalError, ReplicaFailed: the journal or the address cannot be used; the message says why.
        """
        if self._loop is not None:
            raise ReplicaFailed("a Replica begins once: make a new one, with the same name and data")
        self._processes = ProcessExecutor(self._setup.agent, self._setup.settings)
        try:
            self._loop = asyncio.get_running_loop()
        except RuntimeError:
            raise ReplicaFailed("a Replica needs a running asyncio event loop: it does not run on trio") from None
        for warning in filter(None, map(short_secret_warning, self._setup.secrets)):
            log.warning("%s", warning)
        self._body = anyio.CancelScope()
        check_threads()
        revive_loggers()
        watch_forks(self)
        self._runner = ThreadRunner(self._gil_watch)
        self._thread = EngineThread(
            self._setup,
            self._runner,
            perform=self._perform,
            http=self._http,
            guard=self._guard,
            on_secrets=self._use_secrets,
            on_failed=self._engine_failed,
        )
        self._thread.start()
        try:
            self._engine = await _in_thread(self._thread.started.result)
        except BaseException:
            with anyio.CancelScope(shield=True):
                self._thread.stop()
                await _in_thread(self._thread.join)
            raise
        self._local.start(self._runner, self._engine, self._api)
        self._commands = Commands(self._engine)
        open_sinks(self._setup.agent.sinks)
        runs_handlers = not (self._setup.witness or self._setup.follow)
        if runs_handlers:
            for warning in start_warnings(self._setup.agent):
                log.warning("%s", warning)
        self._gil_watch.start(self._setup.name, self._report_gil_stall)
        self._body.__enter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Drain and leave: take no new work, wait up to `drain_s` for running handlers, for the chat answers that it is
        sending and for a peer to hold all data, tell the peers, and close the journal and the sinks.

        Raises:
            ActonceError: the replica failed while the body ran, and the body was cancelled.
        """
        body = self._body
        self._body = anyio.CancelScope()  # nothing is left to cancel
        try:
            swallow = body.__exit__(kind, error, trace)
        except RuntimeError:  # exited by another task, as in fixtures, or several replicas exited out of order
            swallow = None
        with anyio.CancelScope(shield=True):
            try:
                if self._local.failed is None:
                    await self._drain()
            finally:  # native cancellation, such as `asyncio.timeout`, passes through the shield
                await self._end()
        if self._local.failed is not None:
            raise self._local.failed
        return swallow

    def interrupt_on_exit(self, *, after: Duration = 0) -> None:
        """Shorten the drain at the end of `async with`: cancel the handlers that still run `after` its start.

        Their tasks continue on another replica, or after a restart, and use up no attempt. Unfinished steps run again.
        A post or effect that is under way ends first, so it is not left in doubt. HTTP requests that are open at the
        end are broken off.
        """
        self._interrupt_after_s = as_seconds(after, name="after") or 0.0

    async def _drain(self) -> None:
        def begin(idle: Callable[[], None]) -> None:
            if not Queries(self._engine).has_its_folder():  # no task can finish, and no vote can be handed over
                idle()
                return
            self._api.outcome_waits.drain()
            self._engine.drain(idle, self._interrupt_after_s, self._api.open_answers.holds_drain)

        with anyio.move_on_after(self._setup.settings.drain_s):
            await self._local.wait(begin)
            return
        with anyio.move_on_after(self._setup.settings.contact_window_s), suppress(ActonceError):
            if (warning := await self.inspect(lambda engine: Queries(engine).last_copy_warning())) is not None:
                log.warning("the drain time is over, and %s", warning)

    async def _end(self) -> None:
        self._gil_watch.stop()
        self._commands.close_quotas()  # first, and on the handler loop: the engine gives away the permits now free
        self._thread.cuts_requests = self._interrupt_after_s < math.inf
        self._thread.stop()
        await _in_thread(self._thread.join)
        await self._runner.close()
        await self._calls.close()
        await self._processes.close()
        await close_sinks(self._setup.agent.sinks)
        self._local.end()

    async def settled(self) -> None:
        """Wait until this replica has synced with the mesh and may act. On a follower it never returns."""
        await self._local.wait(lambda reply: self._engine.when_settled(reply))

    async def inspect(self, look: Callable[[Engine], Answer]) -> Answer:
        """Call `look` with the engine, on the engine thread between two steps, and return its result. `look` must
        not change anything. Its exceptions are raised here.
        """
        return await self._local.read(lambda: look(self._engine))

    def _perform(self, services: HandlerServices, run: Run) -> Cancel:
        job = partial(run_handler, self._processes.services_for(services, run), run)
        return self._processes.killing(self._runner.start(partial(self._gil_watch.track, run, job)), run)

    def _report_gil_stall(self, stall: GilStall) -> None:
        self._runner.engine(partial(self._commands.report_gil_stall, stall.held_s, runs=stall.runs, where=stall.where))

    def _guard(self, request: HttpRequest) -> HttpResponse | BodyReader | None:
        return self._front.admit_body(request)

    def _http(self, engine: Engine) -> TlsFront:
        self._calls = Queries(engine).cell().calls
        self._calls.make_network = partial(AsyncNetwork, self._setup.tls)
        self._api = HttpApi(engine, self._setup.secret, threads=True)
        self._api.access.origins = self._origins
        self._use_secrets(self._setup.secrets)
        self._front = TlsFront(
            handler=self._api,
            guard=self._api.uploads.admit,
            access=self._api.access,
            tls_required=self._setup.tls.is_required,
        )
        return self._front

    def _use_secrets(self, secrets: Sequence[bytes]) -> None:
        self._api.access.secrets = secrets
        self._calls.secrets = secrets

    def _engine_failed(self, error: ActonceError) -> None:
        self._runner.post(lambda: self._fail(error))

    def _fail(self, error: ActonceError) -> None:
        if self._local.failed is None:  # log it: the task that entered the replica may be gone
            revive_loggers()
            log.error("replica %s failed: %s", self._setup.name, error)
        self._body.cancel()
        self._local.fail(error)

"""A replica inside a Python program.

    async with Replica(agent, name="a", data="./a", new=True) as replica:
        handle = await replica.submit("reply", {"text": "hello"}, key="message-1")
        print(await handle.result())

The engine runs in a thread of its own; handlers run in the event loop that entered the `async with`.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, TypeVar

import anyio
import anyio.to_thread

from actonce.client.erasure import WAIT_S, await_erasure
from actonce.core.auth.conversation_tokens import LIFETIME, sign
from actonce.core.auth.secret_checks import short_secret_warning
from actonce.core.auth.tls_options import Tls, checked_tls
from actonce.core.controls import guard_loggers
from actonce.core.durations import Duration
from actonce.core.errors import ActonceError, NotSettled, PayloadInvalid, ReplicaFailed, raise_if_error
from actonce.core.files import require_posix
from actonce.core.http_protocol import CONFIRM_S, NO_KEY
from actonce.core.naming import Key, as_seconds, key_text
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import LAN, Settings
from actonce.core.thread_bridge import ask, ask_unless, wait
from actonce.core.trace_context import current_trace_context
from actonce.core.values.payloads import pack_payload
from actonce.core.world import Cancel
from actonce.engine.commands import Commands
from actonce.engine.engine import Engine
from actonce.engine.job import run_handler
from actonce.engine.queries import Queries
from actonce.engine.services import HandlerServices
from actonce.engine.status.control import unconfirmed, undone
from actonce.engine.status.steps import Steps, advance, paced
from actonce.features.conversations.deletion import Deleted
from actonce.features.memory.service import NAME_BYTES_MAX, check_text
from actonce.features.schedules.definitions import Arguments
from actonce.features.streams.readers import Position, Reading
from actonce.features.tokens.grants import CATCH_UP_S
from actonce.model.agent import Agent, unpack_result
from actonce.model.conversations import conversation_id
from actonce.model.run import Run
from actonce.model.schedule import Missed, Overlap
from actonce.server.broker import read_join
from actonce.server.credentials import first_secrets
from actonce.server.engine_thread import EngineThread, Setup, several
from actonce.server.gil_watch import GilStall, GilWatch
from actonce.server.handle import Handle, TaskCommand
from actonce.server.http.api import HttpApi
from actonce.server.http.encryption import TlsFront
from actonce.server.http.origins import Origins
from actonce.server.identity import default_name
from actonce.server.large_values import LargeValues
from actonce.server.process.executor import ProcessExecutor
from actonce.server.sink_lifecycle import close_sinks, open_sinks
from actonce.server.thread_runner import ThreadRunner
from actonce.tasks.control import Ordered
from actonce.tasks.control_state import Mode, Target
from actonce.tasks.engine_stalls import stall_s
from actonce.tasks.inbox import Submitted
from actonce.tasks.readiness import make_terms
from actonce_crdt import BlobRef, Done, Switch
from actonce_transports import HttpRequest, HttpResponse
from actonce_transports.address import normalize_address

log = logging.getLogger("actonce")

Answer = TypeVar("Answer")
DEFAULT_LISTEN = "127.0.0.1:7420"
NOT_STARTED = "the replica has not begun: use it inside of `async with Replica(...) as replica`"


class _Raised(NamedTuple):
    error: Exception


async def _in_thread(call: Callable[[], Answer]) -> Answer:
    """Run a call in a thread outside the program's shared pool, whose threads may all be waiting for the replica."""
    return await anyio.to_thread.run_sync(call, limiter=anyio.CapacityLimiter(1))


def _check_after(after: object) -> None:
    if not isinstance(after, str):
        raise PayloadInvalid(f"after={after!r}: use the text with which the previous page ended")


class Replica:
    """One replica of an agent, running for the duration of an `async with` block. It needs asyncio."""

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
    ) -> None:
        """Check the options. Nothing is opened until the `async with` block is entered.

        Args:
            name: unique in the mesh, and always the same for the same `data`. By default it is the name in the
                journal, or the host's name if there is no journal yet.
            data: folder of the journal, on this replica's own disk.
            listen: host:port for peers and for HTTP. Port 0 picks a free port, which others then cannot discover.
            join: addresses of other replicas. One reachable address is enough. With "nats://HOST:4222/NAME",
                replicas find and reach each other through that broker.
            advertise: the address at which others reach this replica, if it is not `listen`; "" to be dialed by
                nobody. A replica that listens on all interfaces ("0.0.0.0:7420") is reached at the source address of
                its connections.
            secret: shared by all replicas of the agent. Trailing line breaks are ignored. Without a secret, only
                loopback addresses are allowed. With one, links are encrypted.
            new: found a new mesh. Set it on one replica only; it is ignored once that replica has acted.
            bootstrap_expect: in place of `new`, and the same on all replicas: found a mesh when this many replicas with
                empty journals have met, unless one exists. `join` must then list all of them, this one included, or
                be a DNS name for them. They become the first voters.
            settings: heartbeat and failure detection timing. Use the same on all replicas.
            traits: this replica's weight, priority and region: see `placement` of `Agent.task`.
            roster: names of the replicas that vote on tasks with guard="majority". They are added automatically, one
                at a time, as they join, and are never removed automatically. A removed voter returns only with
                `actonce roster add`. Without it, all members vote: see `Settings.autopilot`.
            witness: vote, but run no handlers.
            follow: only hold the document and pass it on; no member waits for this replica. `submit`, `control` and
                all other writes raise NotAMember, which names a member to use. Any number of replicas may follow.
            secret_file: holds the secret, and is read again when it changes, so the secret can be rotated without a
                restart. If `secret` is given too, that stands for the file's content at the start.
            tls: certificates for HTTPS and mutual TLS, and whether to refuse connections in clear.
            nats_tls: the authority of the broker in `join`, and a client certificate for it.
            allow_origins: such as "https://app.example.org". Their pages may call this replica with a token from
                `conversation_token`. "*" allows all, and needs a secret.
        """
        require_posix("a replica")
        guard_loggers()
        join, broker = read_join(several("join", join), agent=agent, tls=nats_tls)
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
        self._failed: ActonceError | None = None
        self._gil_watch = GilWatch(stall_s=stall_s(settings))
        self._values = LargeValues(self._load_blob, threads=True)
        self._ended = False
        self._interrupt_after_s = math.inf
        self._loop: asyncio.AbstractEventLoop | None = None
        self._processes: ProcessExecutor
        self._pending: set[asyncio.Future[Any]] = set()
        self._thread: EngineThread
        self._engine: Engine
        self._queries: Queries
        self._commands: Commands
        self._api: HttpApi
        self._front: TlsFront
        self._runner: ThreadRunner
        self._body: anyio.CancelScope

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
        self._queries = Queries(self._engine)
        self._commands = Commands(self._engine)
        open_sinks(self._setup.agent.sinks)
        self._gil_watch.start(self._setup.name, self._report_gil_stall)
        self._body.__enter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Drain and leave: take no new work, wait up to `drain_s` for running handlers and for a peer to hold all
        data, tell the peers, and close the journal and the sinks.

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
                if self._failed is None:
                    await self._drain()
            finally:  # native cancellation, such as `asyncio.timeout`, passes through the shield
                await self._end()
        if self._failed is not None:
            raise self._failed
        return swallow

    def interrupt_on_exit(self, *, after: Duration = 0) -> None:
        """Shorten the drain at the end of `async with`: cancel the handlers that still run `after` its start.

        Their tasks continue on another replica, or after a restart, and use up no attempt. Unfinished steps run again.
        A post or effect that is under way ends first, so it is not left in doubt. HTTP requests that are open at the
        end are broken off.
        """
        self._interrupt_after_s = as_seconds(after, name="after") or 0.0

    async def _drain(self) -> None:
        with anyio.move_on_after(self._setup.settings.drain_s):
            await wait(self._runner, lambda idle: self._engine.drain(idle, self._interrupt_after_s), self._pending)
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
        await self._processes.close()
        await close_sinks(self._setup.agent.sinks)
        self._ended = True
        self._fail_pending(ReplicaFailed("the replica ended before it could answer"))

    def _fail_pending(self, error: ActonceError) -> None:
        for question in list(self._pending):
            if not question.done():
                question.set_exception(error)

    async def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: Key | None = None,
        priority: int = 0,
        delay: Duration | None = None,
        not_before: datetime | str | float | None = None,
        after: Iterable[str | Handle] = (),
        first_counts: bool = False,
        conversation: Key | None = None,
    ) -> Handle:
        """Submit a task. Returns once it is on disk here and one live peer, if there is one, has read it.

        Args:
            key: submissions with the same `kind` and `key` are one task, wherever and however often they arrive
                (with placement="local", one on each replica). Without a key, each call creates a new task. A key is
                text, an integer or a UUID; 7 and "7" are the same.
            priority: from -1000 to 1000. Each replica starts its highest-priority tasks first. There is no order
                between tasks on different replicas.
            delay, not_before: start this much later, or not before this time (with its zone, or as unix
                seconds), by the wall clock of the replica that gets the task.
            after: ids or handles of tasks that must have a result first. If one of them fails, so does this task. It
                waits indefinitely for a task that is never submitted; `explain` shows that.
            first_counts: accept a different payload under the same key and keep the first. Use it for events that
                each replica receives itself, with small differences.
            conversation: make the task a turn of the conversation with this key, whatever the kind's `conversation`
                function says. For a turn, the call returns once every member has read it, so a turn that is submitted
                afterwards, on any replica, runs later.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge, KeyReused: the task was refused and nothing was stored.
            Draining: the same, because of a drain command, until it is resumed.
            Overloaded: the same, because a limit is reached. Submit it again after `retry_after_s`.
            ValueUnavailable: the payload is large and the disk is full; the task was not submitted.
            NotSettled: the task was not stored and replicated within `submit_timeout_s`, or this replica is
                excluded, or is cut off and the task is a guarded turn; the message says why. It may still be accepted,
                so submit it again with the same key.
        """
        self._check_usable()
        packed = pack_payload("the payload", payload, fits=self._setup.agent.payload_type(kind))
        key = None if key is None else key_text(key)
        if isinstance(after, str | Handle):
            raise PayloadInvalid(f"after={after!r}: use a list of task ids or handles, as [{after!r}]")
        ids = [one.id if isinstance(one, Handle) else one for one in after]
        wall_s = self._queries.wall()
        trace = current_trace_context()
        terms = make_terms(wall_s, priority=priority, delay=delay, not_before=not_before, after=ids, trace=trace)
        terms = self._queries.with_conversation(terms, kind, packed, conversation)
        limit_s = self._setup.settings.submit_timeout_s
        try:
            answer: Submitted | ActonceError = await self._ask(
                partial(
                    self._commands.submit, kind=kind, payload=packed, key=key, terms=terms, first_counts=first_counts
                ),
                limit_s,
            )
        except TimeoutError:
            why = (await self._query(Queries.warnings))[:1]
            again = "submit it again with the same key" if key is not None else NO_KEY
            parts = [
                f"the task was not stored and replicated within {limit_s:g} s",
                *(text.removesuffix(".") for text in why),
                again,
            ]
            raise NotSettled("; ".join(parts)) from None
        submitted = raise_if_error(answer)
        return Handle(self._send, self._outcome, submitted.task, submitted.new, read_stream=self._read_stream)

    async def control(
        self,
        mode: Mode,
        *,
        kind: str | None = None,
        replica: str | None = None,
        reason: str = "",
        timeout_s: Duration | None = None,
    ) -> Ordered:
        """Issue a control command for the agent, one task kind or one replica.

        The modes are "run" (resume), "drain", "pause", "stop" and "halt" (emergency stop). Every replica obeys the
        command when it reads it, and a replica that was away does so before its first effect.

        A "halt" returns once every live replica has closed its gate; no effect leaves any of them until a "run".
        Other commands return once they are on disk here and one live peer, if there is one, has read them.

        Raises:
            NoSuchTarget: no such kind or replica is known.
            PayloadInvalid: both a kind and a replica were given, or the reason cannot be stored.
            WrongState: the target is halted, and only "run" ends that.
            NotConfirmed: some replicas did not confirm a halt within `timeout_s` (default 10 s), in which case it
                stays in force, or before it was ended. The error names them.
            NotSettled: another command was not stored and replicated in that time; or this replica is new and has
                not yet read the earlier commands.
        """
        limit_s = CONFIRM_S if timeout_s is None else as_seconds(timeout_s, name="timeout_s")
        target = Target(kind, replica)
        given = list[Switch]()

        def order(reply: Callable[[Ordered], None]) -> None:
            given.append(self._commands.control(reply, target=target, mode=mode, reason=reason))

        try:
            ordered = await self._ask(order, limit_s)
        except TimeoutError:
            if mode != "halt" or not given:
                raise NotSettled(f"the command was not stored and replicated within {limit_s:g} s: repeat it") from None
            found = await self._query(lambda queries: queries.control_progress(given[0], target))
            raise unconfirmed(found, limit_s) from None
        if ordered.missing:
            raise undone(ordered)
        return ordered

    async def report(self) -> dict[str, Any]:
        """The partition report: what was done on both sides of a partition, and what is in doubt. It is equal on all
        synced replicas. See `actonce.engine.status.partition_report`.
        """
        steps = await self._query(Queries.report)
        while (finished := await self._query(lambda _: advance(steps))) is None:
            pass
        return await self._values.fill_in(finished.value)

    async def status(self) -> dict[str, Any]:
        """What `actonce status --json` shows: the replicas, the tasks by state, and the warnings under "degraded"."""
        return dict(await self._read(Queries.read_status))

    async def explain(self, task: str) -> dict[str, Any] | None:
        """What `actonce explain --json` shows for a task, such as its "state"; None if it is unknown here.

        Raises:
            ArchiveDamaged: the task's archive row is damaged, and no peer has repaired it yet.
        """
        task = self.handle(task).id  # checked
        explanation = await self._query(lambda queries: queries.explain(task))
        return await self._values.fill_in(dict(explanation)) if explanation is not None else None

    async def recall(self, name: str, *, after: str = "") -> dict[str, Any] | None:
        """The value in the agent's memory under a name, as far as this replica knows; None if there is none.

        The result is that of `actonce memory get --json`: "name", "shape" ("register", "map", "set", "list",
        "counter" or "text"), "value" and "conflicts". The author is under "source" for a register, and under
        "sources", by member, for the other shapes except a counter. This only reads: handlers write with
        `ctx.memory`. A collection above 8 MiB or 100,000 members comes in pages: pass the "next" of one as `after`.

        Raises:
            MemoryInvalid: `name` is not a valid name.
            ArchiveDamaged: its data is being repaired; try again.
        """
        name = check_text("the name", name, NAME_BYTES_MAX)
        page = await paced(await self._query(lambda queries: queries.recall(name, after=after)))
        return await self._values.fill_in(page, whole=True)

    async def conversations(
        self, kind: str | None = None, *, after: str = "", limit: int = 100
    ) -> list[dict[str, Any]]:
        """The conversations with memory or unfinished turns, as `actonce conversations list --json` shows them.

        They are sorted by their id, "kind/key". For the next page, pass the last row's "conversation" as `after`.

        Raises:
            PayloadInvalid: `after` is no text, or `limit` is not a positive integer.
        """
        _check_after(after)
        if type(limit) is not int or limit < 1:
            raise PayloadInvalid(f"limit={limit!r}: use a positive integer")
        return await self._read(lambda queries: queries.conversations(kind=kind, after=after, limit=limit))

    async def conversation(
        self, kind: str, key: Key, *, name: str | None = None, after: str = ""
    ) -> dict[str, Any] | None:
        """A conversation, as far as this replica knows it; None if it has neither memory nor unfinished turns.

        The result is a row of `conversations`, with "memory": for each name, what `recall` gives. It holds up to 100
        names and 1,000 members of each. Pass its "next" as `after` for more names. For more members, pass `name`, and
        the "next" of that name as `after`.

        Raises:
            PayloadInvalid, MemoryInvalid: the key or the name is invalid.
            ArchiveDamaged: its data is being repaired; try again.
        """
        conversation = conversation_id(kind, key)
        _check_after(after)
        if name is not None:
            name = check_text("the name", name, NAME_BYTES_MAX)
        found = await self._read(lambda queries: queries.conversation(conversation, name=name, after=after))
        return await self._values.fill_in(found, whole=True)

    async def delete_conversation(self, kind: str, key: Key) -> bool:
        """Cancel a conversation's unfinished turns and delete its memory. Returns whether there was either.

        A turn that is submitted afterwards finds the memory empty. The payloads, steps and results of past turns stay
        until their retention ends.

        Raises:
            PayloadInvalid: the key is invalid.
            NotSettled: it was not done within `submit_timeout_s`. Repeat it.
        """
        self._check_usable()
        delete = partial(self._commands.delete_conversation, conversation_id(kind, key))
        limit_s = self._setup.settings.submit_timeout_s
        try:
            answer: Deleted | ActonceError = await self._ask(delete, limit_s)
        except TimeoutError:
            raise NotSettled(f"the deletion was not stored and replicated within {limit_s:g} s: repeat it") from None
        return raise_if_error(answer).found

    async def schedule(
        self,
        name: str,
        kind: str,
        payload: object = None,
        *,
        cron: str | None = None,
        every: Duration | None = None,
        at: datetime | str | float | None = None,
        tz: str | None = None,
        missed: Missed | None = None,
        overlap: Overlap = "skip",
        conversation: str | None = None,
    ) -> dict[str, Any]:
        """Create or replace a schedule, as `Context.schedule` does. `conversation` is an id, such as "chat/ada".

        Raises:
            ScheduleInvalid, NeedsUpgrade, Overloaded: nothing changed.
            NotSettled: it was not confirmed within `submit_timeout_s`. Repeat it.
        """
        self._check_usable()
        given = Arguments(
            name=name, kind=kind, payload=payload, cron=cron, every=every, at=at, tz=tz, missed=missed, overlap=overlap
        )
        definition = self._queries.define_schedule(given, conversation)
        return dict(await self._change_schedule(Commands.schedule, conversation, definition))

    async def unschedule(self, name: str, *, conversation: str | None = None) -> bool:
        """Delete a schedule, and end its unfinished occurrences. Returns whether there was one."""
        return bool(await self._change_schedule(Commands.unschedule, conversation, name))

    async def pause_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """Pause a schedule, whose occurrences then count as missed. Returns whether there is one."""
        return bool(await self._change_schedule(Commands.pause_schedule, conversation, name, paused=True))

    async def resume_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """Resume a schedule. Returns whether there is one."""
        return bool(await self._change_schedule(Commands.pause_schedule, conversation, name, paused=False))

    async def schedules(
        self, conversation: str | None = None, *, after: str = "", limit: int = 100
    ) -> list[dict[str, Any]]:
        """The schedules made at run time, or those of one conversation, as `Context.schedules` lists them.

        For the next page, pass the last row's "cursor" as `after`. One that fires meanwhile may be listed again.
        """
        _check_after(after)
        if type(limit) is not int or limit < 1:
            raise PayloadInvalid(f"limit={limit!r}: use a positive integer")
        rows = await self._read(lambda queries: queries.created_schedules(conversation, after, limit))
        return [dict(row) for row in rows]

    async def _change_schedule(self, command: Callable[..., None], *arguments: object, **options: object) -> Any:
        self._check_usable()
        limit_s = self._setup.settings.submit_timeout_s
        try:
            return raise_if_error(await self._ask(partial(command, self._commands, *arguments, **options), limit_s))
        except TimeoutError:
            raise NotSettled(f"the change was not stored and replicated within {limit_s:g} s: repeat it") from None

    async def conversation_token(self, kind: str, key: Key, *, expires_in: Duration = LIFETIME) -> str:
        """A token with which an end user can send to, read, stream, stop and approve in one conversation of a chat.

        Every replica accepts it, and nothing is written. The conversation need not exist yet.

        Raises:
            UnknownKind: the kind is not declared with `Agent.chat`.
            PayloadInvalid: the key is invalid, or `expires_in` is not a duration of at most 24 hours.
        """
        if await self._query(lambda queries: queries.write_refusal() is None):
            with suppress(TimeoutError):
                await self._ask(self._commands.when_caught_up, CATCH_UP_S)
        return await self._query(lambda queries: sign(queries.grant(kind, key, expires_in), self._api.access.secrets))

    async def revoke_conversation_tokens(self, kind: str, key: Key) -> None:
        """End all tokens that were minted for a conversation so far, with their open streams. Its turns go on.

        It returns once every live member refuses them.

        Raises:
            UnknownKind: the kind is not declared with `Agent.chat`.
            PayloadInvalid: the key is invalid.
            NeedsUpgrade: the mesh is below version 4.
            NotSettled: it was not replicated within `submit_timeout_s`. Repeat it.
        """
        self._check_usable()
        raise_if_error(await self._send(lambda commands, reply: commands.revoke_conversation_tokens(kind, key, reply)))

    async def erase_conversation(self, kind: str, key: Key, *, wait: Duration = WAIT_S) -> dict[str, Any]:
        """Remove a conversation's turns, descendants, memory and schedules from the disks of all replicas.

        It waits up to `wait` for the replicas that are up, and returns `erasure` with "found": whether the
        conversation was known. The erasure is complete when "pending" is empty, and goes on by itself until then.

        Raises:
            PayloadInvalid: the key is invalid.
            NeedsUpgrade: the mesh is below version 3.
            NotSettled: it was not begun within `submit_timeout_s`. Repeat it.
        """
        self._check_usable()
        conversation = conversation_id(kind, key)
        wait_s = as_seconds(wait, name="wait") or 0.0
        found = raise_if_error(
            await self._send(lambda commands, reply: commands.erase_conversation(conversation, reply))
        )
        read = partial(self.erasure, kind, key)
        status = {**(await read() or {}), "found": found}
        return await await_erasure(status, read, wait_s=wait_s, now=anyio.current_time, sleep=anyio.sleep)

    async def erasure(self, kind: str, key: Key) -> dict[str, Any] | None:
        """The progress of a conversation's latest erasure; None if there was none.

        "finished" and "pending" list the replicas by name, and "absent" the pending ones that are out of reach.
        """
        conversation = conversation_id(kind, key)
        status = await self._query(lambda queries: queries.erasure(conversation))
        return dict(status) if status is not None else None

    async def export_conversation(self, kind: str, key: Key) -> dict[str, Any] | None:
        """What `actonce conversations export` prints: its "memory" and its "tasks". None if nothing is stored.

        Raises:
            NotSettled, ArchiveDamaged, ValueUnavailable: a part cannot be read now; try again.
        """
        conversation = conversation_id(kind, key)
        found = await self._read(lambda queries: queries.export_conversation(conversation))
        return await self._values.fill_in(dict(found), whole=True) if found is not None else None

    async def _read(self, query: Callable[[Queries], Steps[Answer]]) -> Answer:
        """Run a long read on the engine thread, a part in each of its turns."""
        steps = await self._query(query)
        while (finished := await self._query(lambda _: advance(steps))) is None:
            pass
        return finished.value

    def handle(self, task: str) -> Handle:
        """The handle of a task by its id, wherever it was submitted. It does not check that the task exists."""
        if not isinstance(task, str):
            raise PayloadInvalid(f"{task!r} is no task id")
        return Handle(self._send, self._outcome, task, read_stream=self._read_stream)

    async def settled(self) -> None:
        """Wait until this replica has synced with the mesh and may act. On a follower it never returns."""
        self._check_usable()
        await wait(self._runner, self._engine.when_settled, self._pending)

    async def inspect(self, look: Callable[[Engine], Answer]) -> Answer:
        """Call `look` with the engine, on the engine thread between two steps, and return its result. `look` must
        not change anything. Its exceptions are raised here.
        """

        def safely(reply: Callable[[Answer | _Raised], None]) -> None:
            try:
                reply(look(self._engine))
            except Exception as error:  # the caller's error must not stop the engine
                reply(_Raised(error))

        found = await self._ask(safely)
        if isinstance(found, _Raised):
            raise found.error
        return found

    async def _query(self, query: Callable[[Queries], Answer]) -> Answer:
        return await self.inspect(lambda _: query(self._queries))

    async def _send(self, command: TaskCommand) -> Any:
        limit_s = self._setup.settings.submit_timeout_s
        try:
            return await self._ask(lambda reply: command(self._commands, reply), limit_s)
        except TimeoutError:
            raise NotSettled(f"the command was not stored and replicated within {limit_s:g} s: repeat it") from None

    async def _outcome(self, task: str, timeout_s: float | None) -> tuple[bool, Any]:
        """Whether the task succeeded, and its result or error."""
        self._check_usable()
        call = partial(self._commands.result, task)
        try:
            done: Done = await ask_unless(self._runner, call, self._pending, timeout_s)
        except TimeoutError:
            if not await self._query(lambda queries: queries.has_outcome(task)):
                raise TimeoutError(f"task {task!r} has no outcome after {timeout_s:g} s") from None
            return await self._outcome(task, None)  # only the disk is left to wait for, and it may be busy
        if not done.ok:
            return False, await self._values.read(done.result)
        return True, await self._values.read(done.result, partial(unpack_result, self._setup.agent, task))

    async def _read_stream(self, task: str, allow_gaps: bool, position: Position) -> Reading:
        self._check_usable()
        read = partial(self._commands.read_stream, task, position, allow_gaps=allow_gaps)
        return await ask_unless(self._runner, read, self._pending)

    async def _load_blob(self, ref: BlobRef, fetch: bool) -> bytes | ActonceError:
        self._check_usable()
        return await ask_unless(self._runner, partial(self._commands.load_blob, ref, fetch=fetch), self._pending)

    async def _ask(self, call: Callable[[Callable[[Answer], None]], None], limit_s: float | None = None) -> Answer:
        """Like `thread_bridge.ask`, but raises when the replica ends."""
        self._check_usable()
        return await ask(self._runner, call, self._pending, limit_s)

    def _check_usable(self) -> None:
        if self._failed is not None:  # first: why it ended says more than that it did
            raise self._failed
        if self._ended:
            raise ReplicaFailed("the replica has ended")
        if self._loop is None or not hasattr(self, "_engine"):
            raise ReplicaFailed(NOT_STARTED)

    def _perform(self, services: HandlerServices, run: Run) -> Cancel:
        job = partial(run_handler, self._processes.services_for(services, run), run)
        return self._processes.killing(self._runner.start(partial(self._gil_watch.track, run, job)), run)

    def _report_gil_stall(self, stall: GilStall) -> None:
        self._runner.engine(partial(self._commands.report_gil_stall, stall.held_s, runs=stall.runs, where=stall.where))

    def _guard(self, request: HttpRequest) -> HttpResponse | None:
        return self._front.refuse_head(request)

    def _http(self, engine: Engine) -> TlsFront:
        self._api = HttpApi(engine, self._setup.secret, threads=True)
        self._api.access.origins = self._origins
        self._use_secrets(self._setup.secrets)
        self._front = TlsFront(handler=self._api, access=self._api.access, tls_required=self._setup.tls.is_required)
        return self._front

    def _use_secrets(self, secrets: Sequence[bytes]) -> None:
        self._api.access.secrets = secrets

    def _engine_failed(self, error: ActonceError) -> None:
        self._runner.post(lambda: self._fail(error))

    def _fail(self, error: ActonceError) -> None:
        if self._failed is None:  # log it: the task that entered the replica may be gone
            log.error("replica %s failed: %s", self._setup.name, error)
        self._failed = self._failed or error
        self._body.cancel()
        self._fail_pending(self._failed)  # other tasks, such as tests that use a fixture, would wait forever

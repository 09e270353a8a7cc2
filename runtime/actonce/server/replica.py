"""A replica inside a Python program.

    async with Replica(agent, name="a", data="./a", new=True) as replica:
        handle = await replica.submit("reply", {"text": "hello"}, key="message-1")
        print(await handle.result())

The engine runs in a thread of its own; handlers run in the event loop that entered the `async with`.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Iterable
from datetime import datetime
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, TypeVar

import anyio
import anyio.to_thread

from actonce.core.errors import ActonceError, NotSettled, PayloadInvalid, ReplicaFailed
from actonce.core.naming import trim_secret
from actonce.core.payloads import pack_payload
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import LAN, Settings
from actonce.core.thread_bridge import ask, ask_unless, wait
from actonce.core.world import Cancel
from actonce.engine.commands import Commands
from actonce.engine.engine import Engine
from actonce.engine.job import run_handler
from actonce.engine.queries import Queries
from actonce.engine.services import HandlerServices
from actonce.engine.status.control import CONFIRM_S, unconfirmed, undone
from actonce.features.memory.service import NAME_BYTES_MAX, check_text
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.server.engine_thread import EngineThread, Setup, several
from actonce.server.handle import Handle, Order
from actonce.server.http.api import HttpApi, refuse
from actonce.server.sink_lifecycle import close_sinks, open_sinks
from actonce.server.thread_runner import ThreadRunner
from actonce.tasks.control import Ordered
from actonce.tasks.control_state import Mode, Target
from actonce.tasks.inbox import NO_KEY, Submitted
from actonce.tasks.readiness import make_terms
from actonce_crdt import Done, Switch

log = logging.getLogger("actonce")

Answer = TypeVar("Answer")
DEFAULT_LISTEN = "127.0.0.1:7420"
NOT_BEGUN = "the replica has not begun: use it inside of `async with Replica(...) as replica`"


class _Raised(NamedTuple):
    error: Exception


async def _in_thread(call: Callable[[], Answer]) -> Answer:
    """Not in one of those that the program has for such calls: all of them may wait for the replica."""
    return await anyio.to_thread.run_sync(call, limiter=anyio.CapacityLimiter(1))


class Replica:
    """One replica of an agent, from `async with` to its end. asyncio only."""

    def __init__(
        self,
        agent: Agent,
        *,
        name: str,
        data: str | os.PathLike[str],
        listen: str = DEFAULT_LISTEN,
        join: Iterable[str] = (),
        advertise: str | None = None,
        secret: bytes | None = None,
        new: bool = False,
        settings: Settings = LAN,
        traits: Traits = NO_TRAITS,
        roster: Iterable[str] = (),
        witness: bool = False,
        follow: bool = False,
    ) -> None:
        """
        Args:
            name: unique in the mesh, and always the same for the same `data`.
            data: folder of the journal, on this replica's own disk.
            listen: host:port for peers and for HTTP. Port 0 takes a free one, which others then cannot discover.
            join: addresses of other replicas; any one that is reachable is enough.
            advertise: address under which others reach us, where that is not `listen`; "" to be dialed by nobody. Who
                listens on all addresses of its host ("0.0.0.0:7420") is reached where its connections come from.
            secret: known to all replicas of the agent; line breaks at its end, as files have, do not count. Without it
                only loopback addresses are allowed.
            new: no mesh of this agent exists yet. For one replica only, and ignored after it has acted.
            settings: how fast it talks and gives up; all replicas of an agent should have the same.
            traits: how it is preferred for tasks: see `Agent.task`, `placement`.
            roster: names of the replicas that vote on tasks with guard="majority". They are added automatically, one
                at a time, once they are there; they are never removed by themselves. Who was removed by order comes
                back only by order.
            witness: only vote; run no handlers.
            follow: only hold the document and pass it on; no member waits for it. `submit`, `control` and whatever
                else would change something raise NotAMember, which says who to ask. Any number of replicas may follow.
        """
        join, roster = several("join", join), several("roster", roster)
        if isinstance(secret, bytes):  # else `check` says so
            secret = trim_secret(secret)
        self._setup = Setup(
            agent=agent,
            name=name,
            data=Path(data),
            listen=listen,
            join=join,
            advertise=advertise,
            secret=secret,
            new=new,
            settings=settings,
            traits=traits,
            roster=roster,
            witness=witness,
            follow=follow,
        )
        self._setup.check()
        self._failed: ActonceError | None = None
        self._ended = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._unanswered: set[asyncio.Future[Any]] = set()
        self._thread: EngineThread
        self._engine: Engine
        self._queries: Queries
        self._commands: Commands
        self._runner: ThreadRunner
        self._body: anyio.CancelScope

    def __repr__(self) -> str:
        return f"Replica({self._setup.agent.name!r}, name={self._setup.name!r})"

    @property
    def address(self) -> str:
        """host:port that this replica listens on. Known once it has begun."""
        if self._loop is None:
            raise ReplicaFailed(NOT_BEGUN)
        return self._thread.address

    async def __aenter__(self) -> Replica:
        """Open the journal, listen, begin to dial.

        Raises:
            JournalError, ReplicaFailed: the journal or the address cannot be used; the message says why.
        """
        if self._loop is not None:
            raise ReplicaFailed("a Replica begins once: make a new one, with the same name and data")
        try:
            self._loop = asyncio.get_running_loop()
        except RuntimeError:
            raise ReplicaFailed("a Replica needs a running asyncio event loop: it does not run on trio") from None
        self._body = anyio.CancelScope()
        self._runner = ThreadRunner()
        self._thread = EngineThread(
            self._setup,
            self._runner,
            perform=self._perform,
            http=self._http,
            guard=partial(refuse, self._setup.secret),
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
        self._body.__enter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Leave: no new work, wait for running handlers up to `drain_s`, say goodbye, close the journal and the sinks.

        Raises:
            ActonceError: the replica failed on its own while the body ran, which was cancelled for it.
        """
        body, self._body = self._body, anyio.CancelScope()  # nothing is left to cancel
        try:
            swallow = body.__exit__(kind, error, trace)
        except RuntimeError:  # another task leaves than entered, as fixtures may; or several replicas, in any order
            swallow = None
        with anyio.CancelScope(shield=True):
            try:
                if self._failed is None:
                    with anyio.move_on_after(self._setup.settings.drain_s):
                        await wait(self._runner, lambda idle: self._engine.drain(idle), self._unanswered)
            finally:  # what cancels without anyio, as `asyncio.timeout`, comes through the shield
                await self._end()
        if self._failed is not None:
            raise self._failed
        return swallow

    async def _end(self) -> None:
        self._commands.close_quotas()  # first, and on the handler loop: the engine gives away the permits now free
        self._thread.stop()
        await _in_thread(self._thread.join)
        await self._runner.close()
        await close_sinks(self._setup.agent.sinks)
        self._ended = True
        self._answer_no_more(ReplicaFailed("the replica ended before it could answer"))

    def _answer_no_more(self, error: ActonceError) -> None:
        for question in list(self._unanswered):
            if not question.done():
                question.set_exception(error)

    async def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: str | None = None,
        priority: int = 0,
        delay: str | float | None = None,
        not_before: datetime | float | None = None,
        after: Iterable[str | Handle] = (),
        first_counts: bool = False,
    ) -> Handle:
        """Hand a task to the mesh. Returns once it is on disk here and read by one live peer, where there is one.

        Args:
            key: equal `kind` and `key` are one task, on whichever replicas it comes in, and however often (with
                placement="local", one on each). Without a key each call makes a new one.
            priority: from -1000 to 1000. Of the tasks that one replica may begin, the highest go first; there is no
                order between tasks of different replicas.
            delay, not_before: it begins so much later, or not before that time (with its zone, or unix seconds). By the
                wall clock of the replica that gets it.
            after: ids or handles of tasks that must have a result first. If one of them fails, so does this one. One
                that nobody ever submits is waited for without end; `explain` shows it.
            first_counts: another payload under the same key is no error, and the first one counts. For what each
                replica hears by itself, with small differences.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge, KeyReused: refused; nothing was stored.
            Draining: the same, by order, until somebody resumes.
            NotSettled: not safe within `submit_timeout_s`; says why. It may yet be: submit again with the same key.
        """
        self._check_usable()
        packed = pack_payload("the payload", payload)
        if isinstance(after, str | Handle):
            raise PayloadInvalid(f"after={after!r}: use a list of task ids or handles, as [{after!r}]")
        ids = [one.id if isinstance(one, Handle) else one for one in after]
        wall_s = self._queries.wall()
        terms = make_terms(wall_s, priority=priority, delay=delay, not_before=not_before, after=ids)
        limit_s = self._setup.settings.submit_timeout_s
        try:
            submitted: Submitted = await self._ask(
                partial(
                    self._commands.submit, kind=kind, payload=packed, key=key, terms=terms, first_counts=first_counts
                ),
                limit_s,
            )
        except TimeoutError:
            why = (await self._query(Queries.warnings))[:1]
            again = "submit it again with the same key" if key is not None else NO_KEY
            said = [f"no disk and live peer confirmed the task within {limit_s:g} s", *why, again]
            raise NotSettled("; ".join(said)) from None
        return Handle(self._order, self._outcome, submitted.task, submitted.new)

    async def control(
        self,
        mode: Mode,
        *,
        kind: str | None = None,
        replica: str | None = None,
        reason: str = "",
        timeout_s: float | None = None,
    ) -> Ordered:
        """Order the agent, one kind of task or one replica to go on ("run"), "drain", "pause", "stop", or to stop at
        once ("halt"). Every replica obeys that reads it, and those that were away before their first effect.

        A "halt" returns once the gate of every replica in play is shut; no effect leaves any of them until a "run".
        Other orders return when they are on disk here and read by one live peer, where there is one.

        Raises:
            NoSuchTarget: no such kind, or no such replica, was ever heard of.
            PayloadInvalid: both a kind and a replica, or a reason that cannot be stored.
            WrongState: the target was ordered to "halt", which only "run" ends.
            NotConfirmed: a halt that not all have confirmed within `timeout_s` (10 s), and it stands; or before
                somebody ended it. Names them.
            NotSettled: no disk and live peer confirmed another order within that time; or this replica is new, and has
                not read yet what was ordered before.
        """
        limit_s = CONFIRM_S if timeout_s is None else timeout_s
        target, given = Target(kind, replica), list[Switch]()

        def order(reply: Callable[[Ordered], None]) -> None:
            given.append(self._commands.control(reply, target=target, mode=mode, reason=reason))

        try:
            ordered = await self._ask(order, limit_s)
        except TimeoutError:
            if mode != "halt" or not given:
                raise NotSettled(f"no disk and live peer confirmed it within {limit_s:g} s; give it again") from None
            found = await self._query(lambda queries: queries.control_progress(given[0], target))
            raise unconfirmed(found, limit_s) from None
        if ordered.missing:
            raise undone(ordered)
        return ordered

    async def report(self) -> dict[str, Any]:
        """What was done on both sides of a partition and what is in doubt: see
        `actonce.engine.status.partition_report`. Equal on all replicas that have synced."""
        return await self._query(Queries.report)

    async def status(self) -> dict[str, Any]:
        """What `actonce status` shows: the replicas, the tasks by state, and under "degraded" whatever is amiss."""
        return dict(await self._query(Queries.status))

    async def explain(self, task: str) -> dict[str, Any] | None:
        """What `actonce explain` shows of a task, such as its "state"; None: it is not known here."""
        task = self.handle(task).id  # checked
        explanation = await self._query(lambda queries: queries.explain(task))
        return dict(explanation) if explanation is not None else None

    async def recall(self, name: str) -> dict[str, Any] | None:
        """What the agent remembers under a name, as far as this replica has heard; None: nothing.

        As `actonce memory get --json` shows it: "name", "shape" ("register", "map", "set", "list", "counter", "text"),
        "value", "conflicts"; who wrote it is under "source" for a register, "sources" by member for the rest but a
        counter. For reading only: handlers write, by `ctx.memory`.

        Raises:
            MemoryInvalid: this is no name.
        """
        check_text("the name", name, NAME_BYTES_MAX)
        return await self._query(lambda queries: queries.recall(name))

    def handle(self, task: str) -> Handle:
        """The handle of a task by its id, wherever it was submitted. Whether there is one, nobody looks."""
        if not isinstance(task, str):
            raise PayloadInvalid(f"{task!r} is no task id")
        return Handle(self._order, self._outcome, task)

    async def settled(self) -> None:
        """Wait until this replica has synced with the mesh and may act. For ever, if it only follows."""
        self._check_usable()
        await wait(self._runner, self._engine.when_settled, self._unanswered)

    async def inspect(self, look: Callable[[Engine], Answer]) -> Answer:
        """What `look` finds in the engine, on its thread, between two of its steps. It must change nothing. What it
        raises is raised here."""

        def safely(reply: Callable[[Answer | _Raised], None]) -> None:
            try:
                reply(look(self._engine))
            except Exception as error:  # of the caller, not of the engine, which would stop
                reply(_Raised(error))

        found = await self._ask(safely)
        if isinstance(found, _Raised):
            raise found.error
        return found

    async def _query(self, query: Callable[[Queries], Answer]) -> Answer:
        return await self.inspect(lambda _: query(self._queries))

    async def _order(self, order: Order) -> str:
        limit_s = self._setup.settings.submit_timeout_s
        try:
            return await self._ask(lambda reply: order(self._commands, reply), limit_s)
        except TimeoutError:
            raise NotSettled(f"no disk and live peer confirmed the order within {limit_s:g} s; give it again") from None

    async def _outcome(self, task: str, timeout_s: float | None) -> Done:
        if timeout_s is not None and await self._query(lambda queries: queries.has_outcome(task)):
            timeout_s = None  # for the disk only, which may be busy with something else
        self._check_usable()
        try:
            call = partial(self._commands.result, task)
            return await ask_unless(self._runner, call, self._unanswered, timeout_s)
        except TimeoutError:
            raise TimeoutError(f"task {task!r} has no outcome after {timeout_s:g} s") from None

    async def _ask(self, call: Callable[[Callable[[Answer], None]], None], limit_s: float | None = None) -> Answer:
        """As `asking.ask`; ends with an error when the replica does."""
        self._check_usable()
        return await ask(self._runner, call, self._unanswered, limit_s)

    def _check_usable(self) -> None:
        if self._failed is not None:  # first: why it ended says more than that it did
            raise self._failed
        if self._ended:
            raise ReplicaFailed("the replica has ended")
        if self._loop is None or not hasattr(self, "_engine"):
            raise ReplicaFailed(NOT_BEGUN)

    def _perform(self, services: HandlerServices, run: Run) -> Cancel:
        return self._runner.start(lambda: run_handler(services, run))

    def _http(self, engine: Engine) -> HttpApi:
        return HttpApi(engine, self._setup.secret)

    def _engine_failed(self, error: ActonceError) -> None:
        self._runner.post(lambda: self._fail(error))

    def _fail(self, error: ActonceError) -> None:
        if self._failed is None:  # whoever began it may have ended, and nobody else may ask
            log.error("replica %s failed: %s", self._setup.name, error)
        self._failed = self._failed or error
        self._body.cancel()
        self._answer_no_more(self._failed)  # the body ends anyway; others, as tests of a fixture, would wait for ever

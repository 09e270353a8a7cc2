"""What the handler of a route works with."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import anyio

from actonce.core.auth.tokens import Scope, allows
from actonce.core.errors import KeyReused, NotSettled, WrongState, raise_if_error
from actonce.core.http_protocol import MSGPACK
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.server.http.access import Access, Caller
from actonce.server.http.allowances import Allowance
from actonce.server.http.msgpack_body import accepts_msgpack, msgpack_response
from actonce.server.http.responses import Refused, Unencoded, json_response
from actonce.server.http.route import Route, RouteTable
from actonce.server.http.streams import EventStreams
from actonce.server.http.visit import POLL_S, Visit
from actonce.server.http.waking import Wakeup
from actonce.server.large_values import LargeValues, blob_bytes
from actonce.tasks.replication.minority import CutOff
from actonce_transports import HttpRequest, HttpResponse

Send = Callable[[Callable[[Any], None]], object]
"""A method of `Commands` that lacks only its `reply`."""
_UNKNOWN = "this replica is cut off from the others, so it is unknown whether this request counts: check at another one"
_Result = TypeVar("_Result")


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One admitted request, and the replica that answers it. Use it on the engine thread."""

    request: HttpRequest
    caller: Caller
    allowance: Allowance
    route: Route
    table: RouteTable
    queries: Queries
    commands: Commands
    values: LargeValues
    access: Access
    streams: EventStreams
    visit: Visit
    is_local: bool = False
    """It comes from a method of this `Replica`, and not through a connection."""

    @property
    def query(self) -> Mapping[str, str]:
        return self.request.query

    @property
    def is_admin(self) -> bool:
        return Scope.ADMIN in self.caller.scopes

    @property
    def is_end_user(self) -> bool:
        """Whether the caller has only an end user's rights here: a conversation token, or else the scope `chat`."""
        wider = [scope for scope in self.route.scopes or () if scope != Scope.CHAT]
        return self.caller.grant is not None or not allows(self.caller.scopes, wider)

    async def command(
        self, send: Send, *, limit_s: float | None = None, on_timeout: str | None = None, cancellable: bool = False
    ) -> Any:
        """Send a command and return its reply, within `submit_timeout_s` unless `limit_s` is given.

        Raises:
            Refused: 503 after the time limit, with the advice of the route unless `on_timeout` is given.
            ActonceError: the command raised it, or replied with it.
        """
        limit_s = self.queries.submit_timeout_s() if limit_s is None else limit_s
        try:
            return raise_if_error(await wait_for_reply(send, limit_s, cancellable=cancellable))
        except TimeoutError:
            advice = on_timeout or self.route.on_timeout
            raise Refused(503, f"{self.route.timed_out} within {limit_s:g} s: {advice}") from None

    def require_code(self) -> None:
        """Raise `CutOff` on a witness that lacks the agent's code, so that the caller asks another replica."""
        if self.queries.lacks_code():
            raise CutOff.without_code()

    def with_ways_on(self, refusal: object) -> str:
        """As `Queries.with_ways_on`, except for the holder of an end user's token, who can repair nothing."""
        return self.queries.with_ways_on(refusal) if self.caller.grant is None else str(refusal)

    def refuse_if_cut_off(self, guard: str) -> None:
        """
        Raises:
            CutOff: this replica is cut off from those that the guard lets act.
        """
        if self.queries.is_cut_off(guard):
            raise CutOff.refusal()

    @contextmanager
    def until_cut_off(self, guard: str, error: Callable[[], Exception] = CutOff.refusal) -> Iterator[None]:
        """Run a block that waits for other replicas. Raise `error` if this one is cut off meanwhile, or at the end."""
        if guard == "available":
            yield
            return
        with anyio.CancelScope() as connected:
            stop_watching = self.commands.watch_cut_off(guard, connected.cancel)
            try:
                yield
            finally:
                stop_watching()
        if connected.cancel_called or self.queries.is_cut_off(guard):
            raise error()

    @asynccontextmanager
    async def confirming(
        self, guard: str, *, asks_first: bool = False, invites_repeat: bool = True
    ) -> AsyncIterator[None]:
        """Run a block of commands, and end it only when the replicas that the guard lets act know all that it did.

        A conflict waits as well, since it may be with a command that only this replica has.

        Args:
            asks_first: begin only once the members have answered, which takes up to two heartbeats. A deletion must,
                or it could arrive after a partition and remove what was written meanwhile. A replica that may lag
                always does.
            invites_repeat: a client may repeat the request by itself if the result is unknown. It must not repeat a
                resend or a rewind, which could then act twice.

        Raises:
            NotSettled: before the block, or with an unknown result.
        """
        if guard == "available" or self.queries.write_refusal() is not None:
            yield
            return
        if self.queries.is_bootstrapping():
            await self._until_formed()
        self.refuse_if_cut_off(guard)
        if asks_first or self.queries.settings().may_lag:
            with self.until_cut_off(guard):
                await self.command(partial(self.commands.when_all_known, round_trip=True), cancellable=True)
        with self.until_cut_off(guard, CutOff.unconfirmed if invites_repeat else partial(NotSettled, _UNKNOWN)):
            try:
                yield
            except KeyReused, WrongState:
                await self.command(self.commands.when_all_known, cancellable=True)
                raise
            await self.command(self.commands.when_all_known, cancellable=True)

    async def _until_formed(self) -> None:
        """Wait until the founders have met. The program of a founder may send commands before that."""
        with anyio.move_on_after(self.queries.submit_timeout_s()):
            while not self.queries.is_ready():  # noqa: ASYNC110
                await anyio.sleep(POLL_S)
        if self.queries.is_bootstrapping():
            raise CutOff.refusal()

    async def revoke(self, guard: str, send: Send) -> None:
        """Send a command that revokes tokens. It counts on this replica even if that is cut off, and says so."""
        with self.until_cut_off(guard, CutOff.unconfirmed):
            await self.command(send)

    async def work_on_body(self, work: Callable[[], _Result]) -> _Result:
        """Run work that grows with the body, in a thread if that is large."""
        return await self.values.run(len(self.request.body), work)

    async def report(self, report: object, *, whole: bool = False) -> HttpResponse:
        """Answer with a report that may hold placeholders for large values."""
        size = await blob_bytes(report)
        if size:
            await self.values.fill_in(report, whole=whole)
        return await self.encode(report, size=size)

    async def encode(self, body: object, *, size: int) -> HttpResponse:
        """Answer with `size` bytes of stored values, in msgpack if the route offers it and the caller accepts it."""
        if self.is_local:
            return Unencoded(value=body)
        is_msgpack = MSGPACK in self.route.answers[200].media_types and accepts_msgpack(self.request)
        return await self.values.run(size, partial(msgpack_response if is_msgpack else json_response, 200, body))


async def wait_for_reply(send: Send, limit_s: float, *, cancellable: bool = False) -> Any:
    """Run `send(reply)` and wait for the reply. If `cancellable`, it returns the function that ends its wait.

    Raises:
        TimeoutError: there is no reply after `limit_s`.
    """
    wakeup = Wakeup()
    answers = list[Any]()

    def reply(answer: Any) -> None:
        answers.append(answer)
        wakeup.wake()

    stop: Any = send(reply)
    try:
        if not answers:
            await wakeup.wait(wakeup.now() + limit_s)
        if not answers:
            raise TimeoutError
    finally:
        wakeup.close()
        if cancellable:
            stop()
    return answers[0]

"""One connection to a NATS server, for the transport, the lock service and JetStream. Needs the extra `nats`.

A connection is never reestablished: its user makes a new one, and so knows that messages may have been lost.
"""

import asyncio  # noqa: TID251 - nats-py runs on asyncio alone
import contextlib
import os
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from functools import partial
from typing import Any

import nats.errors
from nats.aio.client import Client
from nats.js.errors import APIError

from .nats_credentials import read_credentials

__all__ = [
    "NATS_ERRORS",
    "NatsClient",
    "create_replicated",
    "describe_failure",
    "is_refusal",
    "open_client",
    "time_limit",
]

NATS_ERRORS = (nats.errors.Error, OSError)
"""What a request or a connection can raise. TimeoutError and the errors of TLS are among them."""

PING_INTERVAL_S = 2
PINGS_UNANSWERED_MAX = 2
CLOSE_S = 1.0
GREETING_S = 0.25
"""A server that is silent for this long may have `handshake_first`, and wait for TLS."""
TOO_FEW_NODES = (10005, 10074)
"""JetStream's error codes for more copies than a cluster has nodes, and for several on a single server."""
WITHOUT_TLS = "it does not ask for TLS, so there would be none: see `tls` in its configuration"


class NatsClient(Client):
    """The stock client, with two changes.

    It refuses to go on without TLS if the URL asks for it. The stock client leaves that to the server, and sends the
    password in plain text to a server, or an impostor, that does not require TLS.

    It hands each command to the socket at once. The stock client does so in a later turn of the event loop, which may
    be long after a gate was asked.
    """

    def __init__(self) -> None:
        super().__init__()
        self.closed = asyncio.Event()

    def is_greeted(self) -> bool:
        """Whether the server has sent its first line."""
        return bool(self._server_info)

    def publish_now(self, subject: str, payload: bytes, *, reply: str = "") -> None:
        """Publish without waiting. The caller checks the subjects and the size, and bounds how much it sends."""
        self._write(f"PUB {subject} {reply} {len(payload)}\r\n".encode() + payload + b"\r\n")

    async def abort(self) -> None:
        """Close the connection and drop what has not left this process. Never raises, and takes a bounded time."""
        writer = getattr(self._transport, "_bare_io_writer", None)
        if writer is not None:
            writer.transport.abort()
        tasks = {self._reading_task, self._ping_interval_task, self._flusher_task}
        tasks |= {subscription._wait_for_msgs_task for subscription in self._subs.values()}
        with contextlib.suppress(*NATS_ERRORS):
            async with asyncio.timeout(CLOSE_S):
                await self.close()  # cancels its tasks, and does not wait for them
                await asyncio.gather(*filter(None, tasks), return_exceptions=True)
        self.closed.set()

    def _write(self, command: bytes) -> None:
        if self.is_connected and self._transport is not None:
            self._transport.write(command)

    async def _send_command(self, cmd: bytes, priority: bool = False) -> None:
        self._write(cmd)

    def _connect_command(self) -> bytes:
        if any(url.scheme == "tls" for url in self.servers) and not self._server_info.get("tls_required"):
            raise nats.errors.Error(WITHOUT_TLS)
        return super()._connect_command()


def time_limit(seconds: float) -> asyncio.Timeout:
    """Return a timeout for a block that calls `open_client`.

    `anyio.fail_after` can let `CancelledError` escape if it expires in the same loop turn as a timeout of this module.
    """
    return asyncio.timeout(seconds)


async def open_client(
    hosts: Iterable[object],
    *,
    tls: ssl.SSLContext | None,
    user: str,
    password: str,
    within_s: float,
    credentials_file: str = "",
    on_error: Callable[[Exception], None] = lambda error: None,
) -> NatsClient:
    """Connect to the first of the hosts that accepts us, giving each `within_s`.

    Args:
        tls: require TLS, with this context. The server may expect it before or after its greeting.
        user: without a password, it is a token.
        credentials_file: used in place of user and password, and read at each call.
        on_error: gets what the server reports later, such as a missing permission.

    Raises:
        One of `NATS_ERRORS`: a refusal of the credentials if there was one, and otherwise the last failure.
    """
    failures: list[Exception] = []
    credentials: dict[str, Any] = {"user": user, "password": password} if password else {"token": user or None}
    if credentials_file:
        credentials = read_credentials(credentials_file)
    for host in hosts:
        url = f"{'nats' if tls is None else 'tls'}://{host}"
        connect = partial(_connect, url, on_error=on_error, tls=tls, connect_timeout=int(within_s) + 1, **credentials)
        try:
            async with asyncio.timeout(within_s):
                return await (connect(client=NatsClient()) if tls is None else _connect_in_either_order(connect))
        except NATS_ERRORS as error:
            failures.append(error)
        except Exception as error:  # a greeting that is not of NATS, or a name that DNS cannot encode
            failures.append(ConnectionError(f"it cannot be reached as a NATS server: {error}"))
    raise _most_telling(failures)


async def _connect_in_either_order(connect: Callable[..., Coroutine[Any, Any, NatsClient]]) -> NatsClient:
    """If no greeting comes, begin a second connection with TLS. The first stays open, in case the server is slow."""
    first = NatsClient()
    chosen = asyncio.create_task(connect(first))
    attempts = {chosen: first}
    try:
        await asyncio.wait(attempts, timeout=GREETING_S)
        if not chosen.done() and not first.is_greeted():
            second = NatsClient()
            other = asyncio.create_task(connect(second, tls_handshake_first=True))
            attempts[other] = second
            await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
            if not first.is_greeted() and not _met_plain_text(other):
                chosen, other = other, chosen
            await _abandon(other, attempts.pop(other))
        return await chosen
    except BaseException:
        await asyncio.gather(*(_abandon(attempt, client) for attempt, client in attempts.items()))
        raise


def _met_plain_text(attempt: asyncio.Task[NatsClient]) -> bool:
    error = attempt.exception() if attempt.done() else None
    return isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER"


async def _abandon(connecting: asyncio.Task[NatsClient], client: NatsClient) -> None:
    connecting.cancel()
    try:
        await client.abort()
    finally:
        await asyncio.gather(connecting, return_exceptions=True)


async def _connect(
    url: str, client: NatsClient, *, on_error: Callable[[Exception], None], **options: Any
) -> NatsClient:
    """Connect the client and return it, or close it and raise."""
    failures: list[Exception] = []
    try:
        try:
            await client.connect(
                url,
                allow_reconnect=False,
                max_reconnect_attempts=1,
                reconnect_time_wait=0,
                ping_interval=PING_INTERVAL_S,
                max_outstanding_pings=PINGS_UNANSWERED_MAX,
                error_cb=_error_callback(client, failures, on_error),
                closed_cb=_closed_callback(client),
                **options,
            )
            if client.is_connected:
                return client
            failures.append(ConnectionError("it closed the connection; it may want a client certificate"))
        except nats.errors.NoServersError:
            pass  # the callback has the cause
        except nats.errors.SecureConnWantedError:  # from nats-py 2.17 on, before `NatsClient` can refuse
            failures.append(nats.errors.Error(WITHOUT_TLS))
        except NATS_ERRORS as error:
            failures.append(error)
        raise _most_telling(failures)
    except BaseException:
        await client.abort()
        raise


def _most_telling(failures: list[Exception]) -> Exception:
    return [*failures, *filter(is_refusal, failures)][-1]


def _error_callback(
    client: NatsClient, failures: list[Exception], on_error: Callable[[Exception], None]
) -> Callable[[Exception], Awaitable[None]]:
    async def failed(error: Exception) -> None:
        if client.is_connected:
            on_error(error)
        elif not client.is_closed:
            failures.append(error)

    return failed


def _closed_callback(client: NatsClient) -> Callable[[], Awaitable[None]]:
    async def closed() -> None:
        client.closed.set()

    return closed


async def create_replicated(create: Callable[[int], Awaitable[object]]) -> None:
    """Call `create` with three copies for a stream, or with as many as JetStream has nodes.

    A server's greeting does not tell: a leaf node names a cluster, and its JetStream may be that of its hub. A node
    that is only offline is no reason for fewer copies.
    """
    for copies in (3, 2, 1):
        try:
            await create(copies)
            return
        except APIError as error:
            if copies == 1 or error.err_code not in TOO_FEW_NODES or "offline" in str(error.description):
                raise


def is_refusal(error: BaseException) -> bool:
    """Whether the server wants other credentials."""
    return "authorization" in str(error).lower() or "authentication" in str(error).lower()


def describe_failure(error: BaseException) -> str:
    """One of `NATS_ERRORS` in a few printable words."""
    if is_refusal(error):
        return "it wants other credentials: set ACTONCE_NATS_USER and ACTONCE_NATS_PASSWORD, or ACTONCE_NATS_CREDS"
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, ConnectionError) and error.errno:
        return os.strerror(error.errno).lower()
    text = str(error).removeprefix("nats: ")[:200] or type(error).__name__
    return "".join(char if char.isprintable() else "?" for char in text)

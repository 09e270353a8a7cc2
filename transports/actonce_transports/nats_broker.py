"""Keeps one connection to a NATS broker, and knows whether the broker carries our messages."""

import asyncio  # noqa: TID251 - nats-py runs on asyncio alone
import contextlib
import logging
from collections import deque
from collections.abc import Callable

from .contract import Link, Reach
from .dialer import Unreached
from .errors import AddressBusy
from .limits import Timings
from .nats_address import MAILBOX_PREFIX, NatsUrl
from .nats_client import NATS_ERRORS, describe_failure, is_refusal, open_client
from .nats_session import NatsSession
from .tls_service import ServiceTls

__all__ = ["NatsBroker"]

ECHOES_MISSED_MAX = 5
"""After so many intervals without an echo the broker counts as unreachable. Our own pause counts as one."""
ECHOES_AWAITED_MAX = 15
"""After so many the connection is given up, and the next host is tried."""
MESSAGE_BYTES_MIN = 256
TOKEN_BYTES = 12

logger = logging.getLogger("actonce.transports")


class NatsBroker:
    """The broker as one replica sees it.

    Args:
        mailbox, listed, accept: as for `NatsSession`.
        tls: require TLS, with these certificates.
        echo_s: the interval between round trips.
        nonce, jitter, timings: as for the transport.
    """

    def __init__(
        self,
        url: NatsUrl,
        *,
        mailbox: str,
        listed: bool,
        accept: Callable[[], asyncio.BaseProtocol | None],
        tls: ServiceTls | None,
        echo_s: float,
        nonce: Callable[[int], bytes],
        jitter: Callable[[], float],
        timings: Timings,
    ) -> None:
        self._url = url
        self._mailbox = mailbox
        self._listed = listed
        self._accept = accept
        self._tls = tls
        self._echo_s = echo_s
        self._nonce = nonce
        self._jitter = jitter
        self._timings = timings
        self._hosts = deque(url.hosts)
        self._hosts.rotate(int(jitter() * len(url.hosts)))  # replicas spread over the nodes
        self._session: NatsSession | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._failure = "not connected yet"
        self._is_refused = False
        self._complaint = ""

    @property
    def where(self) -> str:
        """The URL without credentials."""
        return str(self._url)

    def serves(self, address: str) -> bool:
        """Whether the address is reached through this broker."""
        return address.startswith(MAILBOX_PREFIX) or address == self.where

    def carries(self, link: Link) -> bool:
        """Whether the link runs through the broker: only then it has no IP address."""
        return not link.host

    @property
    def problem(self) -> str:
        """Why there has been no recent round trip through the broker; "" if there has."""
        if self._session is None or not self._session.client.is_connected:
            return self._failure
        return "no answer in time" if self._session.unanswered > ECHOES_MISSED_MAX else ""

    def session(self) -> NatsSession:
        """Raises Unreached if there is no connection; DENIED if the broker refuses our credentials."""
        if self._session is None or not self._session.client.is_connected:
            if self._is_refused:
                raise Unreached(Reach.DENIED, self._failure)
            raise Unreached(Reach.SILENT, f"the broker is unreachable: {self._failure}")
        return self._session

    async def start(self) -> None:
        """Try to connect once, and from then on keep trying. Raises AddressBusy."""
        await self._connect(is_first=True)
        self._keeper = asyncio.create_task(self._keep_connected(), name=f"broker {self._url}")

    async def stop(self) -> None:
        """Let the broker read what was sent, and disconnect. Takes a bounded time."""
        while self._keeper is not None and not self._keeper.done():
            self._keeper.cancel()  # again and again: the client swallows one that comes while it connects
            await asyncio.wait([self._keeper], timeout=self._timings.backoff_min_s)
        try:
            if self._session is not None and not self.problem:
                with contextlib.suppress(*NATS_ERRORS):
                    async with asyncio.timeout(self._timings.close_s):
                        await self._session.unsubscribe()
        finally:
            await self._disconnect("the transport has stopped")

    async def _keep_connected(self) -> None:
        failures = 0
        try:
            while True:
                if self._session is not None:
                    since_s = asyncio.get_running_loop().time()
                    reason = await self._watch(self._session)
                    logger.warning("lost the broker %s: %s", self._url, reason)
                    await self._disconnect(reason)
                    if asyncio.get_running_loop().time() - since_s >= self._timings.stable_s:
                        failures = 0
                self._hosts.rotate(-1)
                await asyncio.sleep(self._timings.backoff_s(failures, self._jitter()))
                failures += 1
                await self._connect(is_first=False)
        except Exception as error:  # a bug, which must not leave the replica cut off in silence
            context = {"message": "the connection to the broker failed", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)

    async def _watch(self, session: NatsSession) -> str:
        """Returns why the connection is of no more use."""
        while session.client.is_connected:
            if session.unanswered > ECHOES_AWAITED_MAX:
                return self._complaint or "no answer in time"
            session.tick()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._echo_s):
                    await session.client.closed.wait()
        return describe_failure(session.client.last_error or ConnectionError("it closed the connection"))

    async def _connect(self, *, is_first: bool) -> None:
        self._complaint = ""
        try:
            client = await open_client(
                list(self._hosts),
                tls=self._tls.context() if self._tls is not None else None,
                user=self._url.user,
                password=self._url.password,
                credentials_file=self._url.credentials_file,
                within_s=self._timings.connect_s,
                on_error=self._complained,
            )
        except NATS_ERRORS as error:
            self._failure = describe_failure(error)
            self._is_refused = is_refusal(error)
            return
        self._is_refused = False
        session = NatsSession(
            client,
            name=self._url.name,
            mailbox=self._mailbox,
            token=self._nonce(TOKEN_BYTES).hex(),
            listed=self._listed,
            accept=self._accept,
        )
        try:
            await self._enter(session, is_first=is_first)
        except BaseException as error:
            session.end("the connection to the broker failed")
            await client.abort()
            if not isinstance(error, NATS_ERRORS):
                raise
            self._failure = self._complaint or describe_failure(error)
            return
        self._session = session
        self._failure = "it closed the connection"
        logger.info("connected to the broker %s", self._url)

    async def _enter(self, session: NatsSession, *, is_first: bool) -> None:
        if type(session.client.max_payload) is not int or session.client.max_payload < MESSAGE_BYTES_MIN:
            raise ConnectionError(f"its max_payload is below {MESSAGE_BYTES_MIN} bytes")
        async with asyncio.timeout(self._timings.connect_s):
            await session.subscribe()
        if is_first:
            with contextlib.suppress(Unreached):
                (await session.connect(self._mailbox, asyncio.Protocol, within_s=self._timings.probe_s)).close()
                raise AddressBusy(f"another process listens on {MAILBOX_PREFIX}{self._mailbox} at {self._url}")
        async with asyncio.timeout(self._timings.connect_s):
            await session.listen()
        if self._complaint:
            raise ConnectionError(self._complaint)

    def _complained(self, error: Exception) -> None:
        if not isinstance(error, NATS_ERRORS):  # any client of the broker can cause one, with a malformed header
            logger.warning("cannot handle a message from the broker %s: %r", self._url, error)
        elif "permissions violation" in str(error).lower():
            self._complaint = f"its user may not publish and subscribe to actonce.{self._url.name}.>"

    async def _disconnect(self, reason: str) -> None:
        session = self._session
        self._session = None
        self._failure = reason
        if session is not None:
            session.end(reason)
            await session.client.abort()

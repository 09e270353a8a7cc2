"""The transport for replicas without an inbound port: links through a NATS broker. Needs the extra `nats`.

A link is the websocket transport's link, with its TLS and handshake, on a `NatsStream` in place of a TCP connection.
The broker therefore sees who talks to whom, and with a secret nothing else. The transport also keeps all that the
websocket transport does, so HTTP and direct links work beside the broker, with one link to each peer in all.
"""

import asyncio  # noqa: TID251 - nats-py runs on asyncio alone
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from .address import Address, check_secret
from .connection import Hub
from .contract import Identity, Reach, Receiver
from .dialer import Dialer, Unreached
from .errors import AddressInvalid, NotRunning
from .listener import Listener
from .nats_address import MAILBOX, MAILBOX_PREFIX, NatsUrl
from .nats_broker import NatsBroker
from .nats_session import ProtocolFactory
from .tls import Tls
from .tls_service import ServiceTls
from .websocket import WebsocketTransport, no_pages

__all__ = ["NatsTransport"]

VIRTUAL_HOST = Address("nats", 80)
"""Stands in the websocket request and the TLS greeting of a stream. It is never resolved."""
ROLL_CALL_S = 1.0


class NatsTransport(WebsocketTransport):
    """Implements `contract.Transport`. It dials three kinds of address:

    - `nats/MAILBOX`: one replica behind the broker. REFUSED only says that it is not connected to the broker.
    - `str(url)`: like a DNS name, any of the listed replicas, and from time to time the others.
    - `host:port`: a replica's own port.

    Args:
        url: the broker, and the name of the mesh there.
        mailbox: this transport's address at the broker: 1 to 128 of A-Z, a-z, 0-9, '_', '-'.
        listed: be found by those who dial the URL.
        broker_tls: certificates for the connection to the broker. They imply TLS.
        echo_s: the interval between round trips through the broker.
        options: those of `WebsocketTransport`.
    """

    def __init__(
        self,
        url: NatsUrl,
        *,
        mailbox: str,
        listed: bool = True,
        broker_tls: Tls | None = None,
        echo_s: float = 0.1,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        for host in url.hosts:
            check_secret(host, self._secret)
        self._url = replace(url, tls=url.tls or broker_tls is not None)
        self._mailbox = _parse_mailbox(MAILBOX_PREFIX + mailbox)
        self._streams: Listener | None = None  # accepts links, and answers no HTTP
        self.broker = NatsBroker(
            self._url,
            mailbox=mailbox,
            listed=listed,
            accept=self._accept,
            tls=ServiceTls(broker_tls) if self._url.tls else None,
            echo_s=echo_s,
            nonce=self._nonce,
            jitter=self._jitter,
            timings=self._timings,
        )

    @property
    def address(self) -> str:
        """See `Transport.address`."""
        return MAILBOX_PREFIX + self._mailbox

    async def start(self, me: Identity, receiver: Receiver) -> None:
        """See `Transport.start`. A broker that cannot be reached is no error: see `broker.problem`."""
        if self._started:
            raise NotRunning("a transport is started once")
        await self.broker.start()
        try:
            await super().start(me, receiver)  # last, so that no callback comes before this returns
        except BaseException:
            await self.broker.stop()
            raise
        self._streams = Listener(self._running(), no_pages, lambda head: None, 0)

    def dial(self, address: str) -> None:
        """See `Transport.dial`."""
        if not self.broker.serves(address):
            super().dial(address)
            return
        hub = self._running()
        mailbox = self._mailbox_at(address)
        if address not in self._dialers and address != self.address:
            self._dialers[address] = BrokerDialer(hub, address, self._jitter, broker=self.broker, mailbox=mailbox)

    def probe(self, address: str, done: Callable[[Reach], None]) -> None:
        """See `Transport.probe`."""
        if not self.broker.serves(address):
            super().probe(address, done)
            return
        hub = self._running()
        self._keep(
            hub.loop.create_task(self._probe_mailbox(hub, _parse_mailbox(address), done), name=f"probe {address}")
        )

    async def stop(self) -> None:
        """See `Transport.stop`."""
        streams = self._streams
        if streams is None:
            return
        self._streams = None
        try:
            await streams.close()
            await super().stop()
            await streams.wait_closed(self._timings.close_s)
        finally:
            await self.broker.stop()

    def _mailbox_at(self, address: str) -> str | None:
        return None if address == str(self._url) else _parse_mailbox(address)

    def _accept(self) -> asyncio.Protocol | None:
        if self._streams is None or self._listener is None:
            return None
        self._streams.identity = self._listener.identity  # certificates may have been reloaded
        return self._streams.accept()

    async def _probe_mailbox(self, hub: Hub, mailbox: str, done: Callable[[Reach], None]) -> None:
        try:
            (await self.broker.session().connect(mailbox, asyncio.Protocol, within_s=self._timings.probe_s)).close()
        except Unreached as failure:
            reach = Reach.SILENT if failure.reach is Reach.DENIED else failure.reach
        else:
            reach = Reach.OPEN
        try:
            done(reach)
        except Exception as exc:
            hub.report(exc)


class BrokerDialer(Dialer):
    """Keeps one link to a mailbox or, without one, to any replica that answers a roll call."""

    def __init__(
        self, hub: Hub, text: str, jitter: Callable[[], float], *, broker: NatsBroker, mailbox: str | None
    ) -> None:
        super().__init__(hub, text, VIRTUAL_HOST, jitter)
        self._broker = broker
        self._mailbox = mailbox

    async def _open(self, factory: ProtocolFactory, *, skip: int, others: bool) -> None:
        session = self._broker.session()
        mailbox = self._mailbox
        if mailbox is None:
            found = await session.call_roll(within_s=ROLL_CALL_S)
            if not found or (others and len(found) == 1):
                raise Unreached(Reach.SILENT, "no other replica is connected to the broker under this name")
            mailbox = found[skip % len(found)]
        elif others:
            raise Unreached(Reach.SILENT, f"{self._text} leads to nobody else")
        await session.connect(mailbox, factory, within_s=self._hub.timings.connect_s)


def _parse_mailbox(address: str) -> str:
    mailbox = address.removeprefix(MAILBOX_PREFIX)
    if not address.startswith(MAILBOX_PREFIX) or not MAILBOX.fullmatch(mailbox):
        raise AddressInvalid(f"{address!r} is not the address of a replica at a broker, such as nats/a")
    return mailbox

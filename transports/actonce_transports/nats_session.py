"""Streams between the replicas of a mesh, for as long as one connection to the broker lasts.

The subjects, below `actonce.NAME`:

    at.MAILBOX            OPEN, with the dialer's end of the stream as the reply subject
    to.SESSION.NUMBER     one end of one stream; SESSION is random, and new for each connection
    to.SESSION.echo       empty messages to ourselves, which show that the broker carries ours
    all, to.SESSION.here  the roll call and its answers; each holds the sender's mailbox

Every segment names its sender's end as the reply subject, so the broker reports when nobody subscribes to the other.
Nothing here is authenticated: the handshake of the link that runs on a stream does that.
"""

import asyncio  # noqa: TID251 - nats-py runs on asyncio alone
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from .contract import Reach
from .dialer import Unreached
from .limits import CONNECTIONS_MAX
from .nats_address import MAILBOX, MAILBOX_PREFIX
from .nats_client import NatsClient
from .nats_stream import Kind, NatsStream, pack_segment

__all__ = ["NatsSession", "ProtocolFactory"]

ProtocolFactory = Callable[[], asyncio.BaseProtocol]

OPEN = pack_segment(Kind.OPEN, 0)
ACCEPT = pack_segment(Kind.ACCEPT, 0)
UNKNOWN_STREAM = pack_segment(Kind.RESET, 0)
NO_RESPONDERS = "503"
ROLL_MAX = 1024
"""Mailboxes that are remembered from one roll call."""


@dataclass(frozen=True, slots=True)
class _Dial:
    mailbox: str
    factory: ProtocolFactory
    opened: asyncio.Future[NatsStream]


class NatsSession:
    """Everything that one connection carries.

    Args:
        name: of the mesh.
        mailbox: where others dial us.
        token: random hexadecimal digits, never used before.
        listed: answer roll calls.
        accept: gives the protocol for a stream that a peer opens, or None to refuse it.
    """

    def __init__(
        self,
        client: NatsClient,
        *,
        name: str,
        mailbox: str,
        token: str,
        listed: bool,
        accept: Callable[[], asyncio.BaseProtocol | None],
    ) -> None:
        self.client = client
        self.unanswered = 0
        """Ticks since the broker last delivered an echo, or a segment of a stream."""
        self._root = f"actonce.{name}"
        self._own = f"{self._root}.to.{token}"
        self._end_of_stream = re.compile(rf"{re.escape(self._root)}\.to\.[0-9a-f]{{1,64}}\.[0-9a-z]{{1,20}}")
        self._mailbox = mailbox
        self._listed = listed
        self._accept = accept
        self._numbers = count(1)
        self._subscriptions: list[Subscription] = []
        self._streams: dict[str, NatsStream] = {}
        self._dials: dict[str, _Dial] = {}
        self._roll: set[str] = set()
        self._last_roll: set[str] = set()
        self._answered = asyncio.Event()
        self._echoed = asyncio.Event()

    async def subscribe(self) -> None:
        """Become able to dial. Returns after a round trip."""
        self._subscriptions.append(await self.client.subscribe(f"{self._own}.*", cb=self._delivered))
        await self._round_trip()

    async def listen(self) -> None:
        """Become reachable. Returns once the broker knows it."""
        self._subscriptions.append(await self.client.subscribe(f"{self._root}.at.{self._mailbox}", cb=self._opened))
        if self._listed:
            self._subscriptions.append(await self.client.subscribe(f"{self._root}.all", cb=self._called))
        await self._round_trip()

    async def unsubscribe(self) -> None:
        """Become unreachable. Returns once the broker has read all that we sent."""
        for subscription in self._subscriptions[1:]:
            await subscription.unsubscribe()
        await self._round_trip()

    def tick(self) -> None:
        """Call it regularly."""
        self.unanswered += 1
        self.client.publish_now(f"{self._own}.echo", b"")
        for stream in self._streams.values():
            stream.tick()

    def end(self, reason: str) -> None:
        """The connection is over, and with it every stream."""
        for stream in self._streams.values():
            stream.lose(reason)
        for dial in self._dials.values():
            if not dial.opened.done():
                dial.opened.set_exception(Unreached(Reach.SILENT, reason))

    async def connect(self, mailbox: str, factory: ProtocolFactory, *, within_s: float) -> NatsStream:
        """Open a stream. Raises Unreached; REFUSED only says that the mailbox has no connection to the broker."""
        subject = f"{self._own}.{next(self._numbers)}"
        dial = self._dials[subject] = _Dial(mailbox, factory, asyncio.get_running_loop().create_future())
        self.client.publish_now(f"{self._root}.at.{mailbox}", OPEN, reply=subject)
        try:
            async with asyncio.timeout(within_s):
                return await dial.opened
        except TimeoutError:
            raise Unreached(Reach.SILENT, f"{MAILBOX_PREFIX}{mailbox} did not answer within {within_s:g} s") from None
        finally:
            del self._dials[subject]

    async def call_roll(self, *, within_s: float) -> list[str]:
        """The other mailboxes, sorted. Answers that came late for the previous call count for this one."""
        self._last_roll = self._roll
        self._roll = set()
        self._answered.clear()
        own = self._mailbox.encode() if self._listed else b""
        self.client.publish_now(f"{self._root}.all", own, reply=f"{self._own}.here")
        try:
            async with asyncio.timeout(within_s):
                await self._answered.wait()
        except TimeoutError:
            pass
        return sorted(self._roll | self._last_roll)

    async def _round_trip(self) -> None:
        self._echoed.clear()
        self.client.publish_now(f"{self._own}.echo", b"")
        await self._echoed.wait()

    async def _called(self, message: Msg) -> None:
        if self._end_of_stream.fullmatch(message.reply):
            self._enroll(message.data)
            self.client.publish_now(message.reply, self._mailbox.encode())

    def _enroll(self, data: bytes) -> None:
        mailbox = data.decode("ascii", errors="replace")
        if MAILBOX.fullmatch(mailbox) and mailbox != self._mailbox and len(self._roll) < ROLL_MAX:
            self._roll.add(mailbox)
            self._answered.set()

    async def _opened(self, message: Msg) -> None:
        if message.data != OPEN or not self._end_of_stream.fullmatch(message.reply):
            return
        protocol = self._accept() if len(self._streams) < CONNECTIONS_MAX else None
        if protocol is None:
            self.client.publish_now(message.reply, UNKNOWN_STREAM)
            return
        subject = f"{self._own}.{next(self._numbers)}"
        self.client.publish_now(message.reply, ACCEPT, reply=subject)
        self._begin(subject, peer=message.reply, protocol=protocol)

    def _begin(self, subject: str, *, peer: str, protocol: asyncio.BaseProtocol) -> NatsStream:
        def gone() -> None:
            del self._streams[subject]

        stream = self._streams[subject] = NatsStream(
            send=partial(self.client.publish_now, peer, reply=subject),
            message_bytes_max=self.client.max_payload,
            gone=gone,
        )
        stream.set_protocol(protocol)
        protocol.connection_made(stream)
        return stream

    async def _delivered(self, message: Msg) -> None:
        subject = message.subject
        is_unheard = not message.data and (message.headers or {}).get("Status") == NO_RESPONDERS
        if (stream := self._streams.get(subject)) is not None:
            self.unanswered = 0
            if is_unheard:
                stream.peer_gone()
            else:
                stream.receive(message.data)
        elif (dial := self._dials.get(subject)) is not None and not dial.opened.done():
            self._answer_dial(dial, message)
        elif subject.endswith(".echo"):
            self.unanswered = 0
            self._echoed.set()
        elif subject.endswith(".here"):
            self._enroll(message.data)
        elif self._end_of_stream.fullmatch(message.reply) and message.data[:1] != UNKNOWN_STREAM[:1]:
            self.client.publish_now(message.reply, UNKNOWN_STREAM)

    def _answer_dial(self, dial: _Dial, message: Msg) -> None:
        if message.data == ACCEPT and self._end_of_stream.fullmatch(message.reply):
            dial.opened.set_result(self._begin(message.subject, peer=message.reply, protocol=dial.factory()))
        else:
            dial.opened.set_exception(Unreached(Reach.REFUSED, f"nobody listens on {MAILBOX_PREFIX}{dial.mailbox}"))

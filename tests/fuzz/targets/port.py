"""The bytes on a replica's port: HTTP heads and bodies, the websocket layer, and the handshake."""

import asyncio
import base64
import hashlib
import re
from types import SimpleNamespace

from tests.fuzz.mutation import mutate_bytes, mutate_header, one_of_each, sequence_of
from tests.fuzz.registry import Refused, target
from websockets.frames import Frame, Opcode

from actonce_transports import HttpResponse, Identity, Timings
from actonce_transports.address import Address
from actonce_transports.connection import Connection, Hub
from actonce_transports.errors import HandshakeFailed
from actonce_transports.handshake import NONCE_BYTES, Channel, Handshake, Protection, State
from actonce_transports.links import Ready
from actonce_transports.listener import Listener
from actonce_transports.websocket_messages import client_protocol

SECRET = b"the secret of the mesh"
UPGRADE = (
    b"GET /link HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: actonce\r\n\r\n"
)
UPGRADED = (
    b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Accept: @\r\nSec-WebSocket-Protocol: actonce\r\n\r\n"
)
REQUESTS = [
    [b"GET /tasks?limit=5&kind=a%2Fb HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer x\r\n\r\n"],
    [b"HEAD /status HTTP/1.0\r\n\r\n"],
    [b"POST /submit HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n", b"{}"],
    [
        b"POST /hook/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"2;a=b\r\n{}\r\n",
        b"0\r\nA: b\r\n\r\n",
    ],
    [b"DELETE /a HTTP/1.1\r\nHost: a\r\n\r\nOPTIONS /b HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"],
]


def side(name, *, dialed, secret):
    channel = Channel(Protection.TLS, bytes(32)) if secret else None  # a side with a secret refuses a link in clear
    return Handshake(Identity(name, b"about"), dialed=dialed, secret=secret, nonce=bytes(NONCE_BYTES), channel=channel)


def transcript(*, dialed, secret):
    """What "b" sends in a whole handshake with "a", which leads."""
    ours = side("a", dialed=dialed, secret=secret)
    theirs = side("b", dialed=not dialed, secret=secret)
    sent = []
    while ours.peer_ready is None:
        for message in ours.messages_to_send():
            theirs.receive(message)
        if theirs.state is State.AGREE:
            theirs.ready(Ready(1, (2, 3)))
        for message in theirs.messages_to_send():
            ours.receive(message)
            sent.append(message)
    return sent


def transcripts():
    roles = [{"dialed": dialed, "secret": secret} for dialed in (True, False) for secret in (None, SECRET)]
    return [(role, transcript(**role)) for role in roles]


@target(seeds=transcripts, mutate=one_of_each(None, sequence_of(mutate_bytes)), refusals=(HandshakeFailed,), share=60)
def handshake(attempt):
    role, messages = attempt
    ours = side("a", **role)
    for message in messages:
        ours.receive(message)


class Socket(asyncio.Transport):
    """A TCP connection in memory."""

    def __init__(self, protocol):
        options = SimpleNamespace(setsockopt=lambda *option: None, getsockopt=lambda level, option, size: bytes(size))
        super().__init__({"peername": ("127.0.0.1", 1), "socket": options})
        self.protocol = protocol
        self.written = bytearray()
        self.is_paused = False
        self.is_closed = False
        protocol.connection_made(self)

    def set_protocol(self, protocol):
        self.protocol = protocol

    def get_protocol(self):
        return self.protocol

    def write(self, data):
        self.written += data

    def write_eof(self):
        self.abort()

    def get_write_buffer_size(self):
        return 0

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False

    def is_closing(self):
        return self.is_closed

    def abort(self):
        if not self.is_closed:
            self.is_closed = True
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)

    close = abort

    async def feed(self, parts):
        """Deliver the parts, and then the end of the stream."""
        for part in filter(None, parts):
            if not (self.is_closed or self.is_paused):
                self.protocol.data_received(part)
            await asyncio.sleep(0)
        if not self.is_closed:
            self.protocol.eof_received()
        self.abort()
        await asyncio.sleep(0)


class Port:
    """A listener without a socket, and its receiver."""

    def __init__(self):
        self.frames = 0
        self.hub = Hub(Identity("a"), self, secret=None, nonce=bytes, timings=Timings(), link_ended=lambda: None)
        self.listener = Listener(self.hub, self.answer, lambda head: None, 1_000)

    @classmethod
    async def open(cls):
        return cls()

    async def answer(self, request):
        return HttpResponse(200, b"ok")

    def accept(self, peer, dialed):
        return None

    def link_up(self, link):
        link.send(b"hello")

    def link_down(self, link, end):
        assert not link.send(b"late")

    def frame(self, link, data):
        self.frames += 1

    def assert_nothing_left(self):
        assert [*self.listener.unknown, *self.listener.http, *self.hub.connections] == []


def mutate_wire(random, data, other):
    """Change a word of an HTTP head, or any bytes."""
    words = re.split(r"( |\r\n)", data.decode("latin-1"))
    if not data[:1].isalpha() or random.random() < 0.5:
        return mutate_bytes(random, data, other)
    at = random.randrange(len(words))
    words[at] = mutate_header(random, words[at], random.choice(words))
    return "".join(words).encode("latin-1")


@target(seeds=REQUESTS, mutate=sequence_of(mutate_wire), fixture=Port.open, share=30)
async def http_connection(port, parts):
    socket = Socket(port.listener.accept())
    await socket.feed(parts)
    port.assert_nothing_left()
    if b"HTTP/1.1 200" not in socket.written:
        raise Refused


def websocket_frames(*, dialed):
    """A handshake, a frame of a link, and the control frames. The mask is zero, so mutations reach the content."""
    frames = [Frame(Opcode.BINARY, message) for message in (*transcript(dialed=dialed, secret=None), b"f" * 200)]
    frames += [Frame(Opcode.PING, b"ping"), Frame(Opcode.CLOSE, b"\x03\xe9bye")]
    plain = [frame.serialize(mask=False) for frame in frames]
    return plain if dialed else [with_zero_mask(frame) for frame in plain]


def with_zero_mask(frame):
    head = 4 if frame[1] == 126 else 2
    return bytes([frame[0], frame[1] | 0x80]) + frame[2:head] + bytes(4) + frame[head:]


async def link_up(port, socket, parts):
    before = port.frames
    await socket.feed(parts)
    port.assert_nothing_left()
    if port.frames == before:
        raise Refused


@target(
    seeds=lambda: [[UPGRADE, *websocket_frames(dialed=False)]],
    mutate=sequence_of(mutate_wire),
    fixture=Port.open,
    share=15,
)
async def websocket_accepted(port, parts):
    await link_up(port, Socket(port.listener.accept()), parts)


@target(
    seeds=lambda: [[UPGRADED, *websocket_frames(dialed=True)]],
    mutate=sequence_of(mutate_wire),
    fixture=Port.open,
    share=15,
)
async def websocket_dialed(port, parts):
    socket = Socket(Connection(port.hub, client_protocol(Address("127.0.0.1", 1))).socket)
    key = re.search(rb"Sec-WebSocket-Key: (\S+)", socket.written)[1]
    accept = base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
    await link_up(port, socket, [part.replace(b"Accept: @", b"Accept: " + accept) for part in parts])

"""A link whose packets are dropped is replaced as soon as a new connection gets through."""

import asyncio
import contextlib
import socket
import sys
from dataclasses import replace

import pytest

from actonce.lab.dropping import set_dropping
from actonce.lab.processes import Proxy
from actonce_transports import End, dialer_stalls, tcp, websocket_messages
from actonce_transports.contract_tools import WAIT_S, Stage

from .meshes import SECRET, SHORT, WebsocketMesh

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells of a stall")]

TIMINGS = replace(SHORT, redial_s=0.02, handshake_s=30.0)


class Calls:
    """Counts the calls of a function, and lets a test wait for more."""

    def __init__(self, monkeypatch, owner, name):
        self.arguments = []
        self._called = asyncio.Event()
        function = getattr(owner, name)

        def counted(*arguments, **options):
            self.arguments.append(arguments)
            self._called.set()
            return function(*arguments, **options)

        monkeypatch.setattr(owner, name, counted)

    async def more(self, count):
        wanted = len(self.arguments) + count
        async with asyncio.timeout(WAIT_S):
            while len(self.arguments) < wanted:
                self._called.clear()
                await self._called.wait()


@pytest.fixture
def attempts(monkeypatch):
    """The attempts to replace a link."""
    return Calls(monkeypatch, dialer_stalls, "first_connection")


@pytest.fixture
def checks(monkeypatch):
    """The checks whether a link is stalled."""
    return Calls(monkeypatch, websocket_messages, "is_stalled")


def drop_for_good(link):
    set_dropping(link.socket._transport.get_extra_info("socket"), True)


@contextlib.asynccontextmanager
async def partitioned(timings=TIMINGS):
    """`a` has dialed `b` through a proxy, which now drops the packets of a frame and all others."""
    async with Stage(WebsocketMesh(SECRET, timings=timings)) as stage:
        a, b = await stage.start("a"), await stage.start("b")
        proxy = Proxy(b.transport.address)
        a.transport.dial(f"127.0.0.1:{await proxy.start()}")
        link = await a.receiver.link("b")
        await b.receiver.link("a")
        proxy.cut(drop=True)
        link.send(b"dropped")
        try:
            yield a, b, link, proxy
        finally:
            await proxy.stop()


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize(("dialer", "listener"), ["ab", "ba"])
async def test_a_link_that_never_carries_again_is_replaced(dialer, listener, secret):
    async with Stage(WebsocketMesh(secret, timings=TIMINGS)) as stage:
        here, there = await stage.start(dialer), await stage.start(listener)
        here.transport.dial(there.transport.address)
        stalled = await here.receiver.link(listener)
        drop_for_good(await there.receiver.link(dialer))
        stalled.send(b"dropped")
        assert await here.receiver.end(listener) is End.REPLACED
        assert await there.receiver.end(dialer) is End.REPLACED
        (await here.receiver.link(listener)).send(b"carried")
        await there.receiver.until(lambda: there.receiver.frames == [b"carried"])


async def test_failed_replacements_leave_the_link_up_and_are_not_reported(attempts):
    async with partitioned() as (a, b, _, _):
        await attempts.more(2)
        assert a.receiver.events == [("accept", "b", True), ("up", "b")]
        assert not b.receiver.frames


async def test_replacing_goes_on_after_tcp_has_given_the_link_up(monkeypatch):
    monkeypatch.setattr(tcp, "GIVE_UP_MS", 2_000)
    never_again = replace(TIMINGS, backoff_min_s=1_000.0, backoff_max_s=1_000.0)
    async with partitioned(never_again) as (a, _, _, proxy):
        assert await a.receiver.end("b") is End.LOST
        await a.receiver.failure()  # the last attempt of the address's own dialer
        proxy.heal()
        await a.receiver.link("b")


async def test_a_late_attempt_does_not_displace_a_replacement():
    async with partitioned() as (a, _, stalled, proxy):
        set_dropping(proxy._server.sockets[0], False)
        proxy._is_dropping = False  # for new connections alone
        proxy.heal()
        await a.receiver.end("b")
        await asyncio.gather(*(redialer.task for redialer in a.transport._redialers.values()))
        replacement = await a.receiver.link("b")
        outcome = await a.transport._dialers[stalled.address]._attempt(0)
        assert outcome.duplicate
        assert a.receiver.links == [replacement]


async def test_undial_ends_the_attempts_to_replace_a_link(attempts, checks):
    async with partitioned() as (a, _, link, _):
        await attempts.more(1)
        a.transport.undial(link.address)
        await checks.more(5)
        assert not a.transport._redialers
        assert a.receiver.links == [link]


async def test_the_link_to_a_peer_that_does_not_read_is_not_replaced(attempts, checks):
    async with Stage(WebsocketMesh(timings=TIMINGS)) as stage:
        _, _, link, at_b = await stage.pair()
        at_b.socket._transport.pause_reading()
        while link.send(bytes(500_000)):
            pass
        await checks.more(60)  # for longer than two retransmission timeouts
        assert not attempts.arguments
        at_b.socket._transport.resume_reading()


async def test_connections_are_begun_until_one_is_made_and_the_others_are_closed(monkeypatch):
    loop = asyncio.get_running_loop()
    begun = Calls(monkeypatch, loop, "sock_connect")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        set_dropping(listener, True)
        connecting = loop.create_task(dialer_stalls.first_connection(*listener.getsockname(), every_s=0.02))
        await begun.more(3)
        set_dropping(listener, False)
        with await connecting as made:
            assert made.getpeername() == listener.getsockname()
            for _ in range(5):
                await asyncio.sleep(0)
            assert [sock for sock, _ in begun.arguments if sock.fileno() >= 0] == [made]

"""How replicas find each other, and find each other again, over real sockets."""

import asyncio
import dataclasses
import socket
import threading
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from tests.runtime.server.embedded import SOON, WAIT_S, Work, replica, sees

from actonce.engine.engine import Engine
from actonce.lab.processes import free_port
from actonce_transports import Link
from actonce_transports.connection import Connection

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_a_connection_that_fell_silent_is_made_anew(tmp_path: Path) -> None:
    """As when a laptop changes its network: nothing tells either end that the other one is out of reach."""
    quick = dataclasses.replace(SOON, contact_window_s=0.4, suspicion_s=0.3, grace_s=0.2)

    def silence(engine: Engine) -> Link:
        (line,) = engine.gossip.sessions.values()
        assert isinstance(line.link, Connection)
        assert line.link.socket._transport is not None
        line.link.socket._transport.pause_reading()
        return line.link

    async with (
        replica(Work(), tmp_path, settings=quick) as first,
        replica(Work(), tmp_path, "b", settings=quick, join=[first.address]) as second,
    ):
        await sees(first, lambda engine: len(engine.membership.view.members) == 2)
        silent = [await each.inspect(silence) for each in (first, second)]
        for each in (first, second):
            await sees(each, lambda engine: any(line.link not in silent for line in engine.gossip.sessions.values()))


@pytest.mark.slow
async def test_who_listens_on_all_addresses_is_found_by_those_who_joined_another(tmp_path: Path) -> None:
    """As in containers. Else they would lose each other with the replica that all of them joined."""
    work = Work()
    ports = {name: free_port() for name in "abc"}
    async with AsyncExitStack() as stack:
        for name, port in ports.items():
            join = [f"127.0.0.1:{ports['a']}"] if name != "a" else []
            options = {"listen": f"0.0.0.0:{port}", "secret": b"s" * 32, "join": join}
            one = await stack.enter_async_context(replica(work, tmp_path, name, **options))
        await sees(one, lambda engine: engine.routes.direct.keys() == {"a", "b"})
        facts = (await one.status())["replicas"]
        assert {fact["name"]: fact["address"] for fact in facts[1:]} == {n: f"127.0.0.1:{ports[n]}" for n in "ab"}


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_who_listens_on_a_free_port_is_found_by_those_who_joined_another(tmp_path: Path, host: str) -> None:
    """Else they reach each other only through the replica that they joined, and part for good when it ends."""
    work = Work()
    async with (
        replica(work, tmp_path) as a,
        replica(work, tmp_path, "b", listen=f"{host}:0", join=[a.address]) as b,
        replica(work, tmp_path, "c", listen=f"{host}:0", join=[a.address]) as c,
    ):
        await sees(a, lambda engine: engine.gossip.sessions.keys() == {"b", "c"})
        assert await a.inspect(lambda engine: engine.gossip.sessions["b"].metadata.address) == b.address
        await sees(c, lambda engine: engine.routes.direct.keys() == {"a", "b"})


async def test_who_leaves_does_not_wait_for_dns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where it does not answer, a name is looked up for many seconds, and the system cannot be told to give up."""
    look_up, asked, answer, ended = socket.getaddrinfo, threading.Event(), threading.Event(), list[bool]()

    def slowly(host: str, *args: Any) -> Any:
        if host != "peer.example":
            return look_up(host, *args)
        asked.set()
        ended.append(answer.wait(WAIT_S))
        raise OSError("no answer")

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    async with replica(Work(), tmp_path, new=False, secret=b"s" * 32, join=["peer.example:7420"]):
        assert await asyncio.to_thread(asked.wait, WAIT_S)
    assert not ended
    answer.set()


async def test_an_address_that_never_answered_proves_no_death(tmp_path: Path) -> None:
    """As of a replica that joined from another host, and listens on 127.0.0.1 there: its own default."""
    nowhere = f"127.0.0.1:{free_port()}"

    def reset(engine: Engine) -> Link:
        link = engine.gossip.sessions["b"].link
        assert isinstance(link, Connection)
        assert link.socket._transport is not None
        link.socket._transport.abort()
        return link

    async with (
        replica(Work(), tmp_path) as first,
        replica(Work(), tmp_path, "b", join=[first.address], advertise=nowhere),
    ):
        await sees(first, lambda engine: len(engine.membership.view.members) == 2)
        await sees(first, lambda engine: engine.membership.peers["b"].hidden)
        before = await first.inspect(reset)
        await sees(first, lambda engine: any(line.link is not before for line in engine.gossip.sessions.values()))
        notes = await first.inspect(lambda engine: [text for _, text in engine.notes])
        assert not [text for text in notes if "is gone" in text]

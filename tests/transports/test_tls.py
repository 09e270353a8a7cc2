"""Encrypted links on real sockets: what a proxy sees, what is refused, certificates, and changing secrets."""

import asyncio
import contextlib
import os
import random
from dataclasses import replace

import pytest

from actonce.lab.processes import Proxy
from actonce_transports import (
    AddressInvalid,
    End,
    HandshakeFailed,
    Identity,
    Reach,
    SecretNeeded,
    Tls,
    TlsInvalid,
    WebsocketTransport,
    handshake,
)
from actonce_transports.contract_tools import Stage
from actonce_transports.handshake import Channel, Handshake, Protection, State
from actonce_transports.security import LinkSecurity

from .certificates import Authority
from .meshes import SECRET, SHORT, WebsocketMesh
from .middle import Middle, Mode, claim_old_release

pytestmark = pytest.mark.anyio

PAYLOAD = b"the minutes of the board meeting"
NEW = b"the secret that replaces the first"
PATIENT = replace(SHORT, connect_s=30.0, handshake_s=30.0)


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@contextlib.asynccontextmanager
async def two(a=None, b=None):
    """Two transports with these further arguments, not yet linked."""
    async with Stage(WebsocketMesh()) as stage:
        yield [
            await stage.start(name, transport=WebsocketTransport("127.0.0.1:0", timings=PATIENT, **options))
            for name, options in (("a", {"secret": SECRET, **(a or {})}), ("b", {"secret": SECRET, **(b or {})}))
        ]


async def exchange(a, b):
    """A frame each way. Afterwards each side has read all that the other sent before."""
    for sender, reader, name in ((a, b, "b"), (b, a, "a")):
        count = len(reader.receiver.frames)
        assert (await sender.receiver.link(name)).send(PAYLOAD)
        await reader.receiver.until(lambda reader=reader, count=count: reader.receiver.frames[count:] == [PAYLOAD])


async def set_secrets(side, *secrets):
    side.transport.set_secrets(secrets)
    await asyncio.sleep(0)


@pytest.mark.parametrize(("secret", "is_readable"), [(SECRET, False), (None, True)])
async def test_a_recording_proxy_reads_only_links_without_a_secret(secret, is_readable):
    async with two({"secret": secret}, {"secret": secret}) as (a, b), Middle(b.transport.address) as middle:
        a.transport.dial(middle.address)
        await exchange(a, b)
        assert (PAYLOAD in middle.seen, b"ACTONCE" in middle.seen) == (is_readable, is_readable)
        assert [link.encrypted for side in (a, b) for link in side.transport.security().links] == [not is_readable] * 2


@pytest.mark.parametrize(
    ("mode", "rewrite", "reason"),
    [
        (Mode.BLOCK_TLS, bytes, handshake.DOWNGRADE),
        (Mode.BLOCK_TLS, claim_old_release, "b" + handshake.OUTDATED),
        (Mode.SWAP_CERTIFICATE, bytes, handshake.SWAPPED_CERTIFICATE),
        (Mode.SWAP_CERTIFICATE, claim_old_release, "b" + handshake.OUTDATED),
        (Mode.STRIP_TLS, bytes, handshake.SWAPPED_CERTIFICATE),
    ],
)
async def test_a_proxy_that_interferes_is_refused_with_a_reason(mode, rewrite, reason):
    async with two() as (a, b), Middle(b.transport.address, mode, rewrite=rewrite) as middle:
        a.transport.dial(middle.address)
        assert await a.receiver.failure() == (middle.address, Reach.DENIED, reason)
        assert b.receiver.events == []
        assert {event[0] for event in a.receiver.events} == {"failed"}


async def test_one_cut_connection_is_no_downgrade():
    """A denial would end a replica at its first join."""
    async with two() as (a, b), Middle(b.transport.address, Mode.BLOCK_TLS) as middle:
        middle.blocks_left = 1
        a.transport.dial(middle.address)
        await exchange(a, b)
        assert a.receiver.events == [("accept", "b", True), ("up", "b")]
        assert PAYLOAD not in middle.seen


async def test_an_encrypted_link_survives_a_partition_by_the_proxy_of_the_demo():
    async with two() as (a, b):
        proxy = Proxy(b.transport.address)
        a.transport.dial(f"127.0.0.1:{await proxy.start()}")
        await exchange(a, b)
        proxy.cut()
        held = [bytes([number]) * 50_000 for number in range(10)]
        link = await a.receiver.link("b")
        assert all(map(link.send, held))
        proxy.heal()
        await b.receiver.until(lambda: b.receiver.frames[1:] == held)
        await proxy.stop()
        assert await b.receiver.end("a") is End.EOF


async def test_an_altered_record_ends_the_link_as_lost():
    async with two() as (a, b), Middle(b.transport.address) as middle:
        a.transport.dial(middle.address)
        await exchange(a, b)
        a.transport.undial(middle.address)
        (await a.receiver.link("b")).socket.tls.data_received(b"\x17\x03\x03\x00\x20" + bytes(32))
        assert await a.receiver.end("b") is End.LOST


@pytest.mark.parametrize("mode", [Mode.STRIP_TLS, Mode.SWAP_CERTIFICATE])
async def test_a_proxy_with_a_trusted_certificate_may_end_tls(authority, mode):
    async with (
        two({"tls": Tls(ca=authority.ca, require=True)}) as (a, b),
        Middle(b.transport.address, mode, tls=authority.issue("proxy")) as middle,
    ):
        a.transport.dial(f"wss://{middle.address}")
        await exchange(a, b)
        assert [link.encrypted for side in (a, b) for link in side.transport.security().links] == [True, True]


async def test_a_replica_that_requires_tls_refuses_a_proxy_that_forwards_in_clear(authority):
    async with (
        two({"tls": Tls(ca=authority.ca)}, {"tls": Tls(require=True)}) as (a, b),
        Middle(b.transport.address, Mode.STRIP_TLS, tls=authority.issue("proxy")) as middle,
    ):
        a.transport.dial(f"wss://{middle.address}")
        assert (await a.receiver.failure())[1:] == (Reach.DENIED, handshake.TLS_REQUIRED)


@pytest.mark.parametrize("case", ["self-signed", "other host", "other authority"])
async def test_a_wss_address_needs_a_trusted_certificate_for_its_host(authority, tmp_path, case):
    tls, said = {
        "self-signed": (None, "a replica without --tls-cert has a host:port address"),
        "other host": (authority.issue("b", host="127.0.0.2"), "mismatch"),
        "other authority": (Authority(tmp_path, "other").issue("c"), "check --tls-ca"),
    }[case]
    async with two({"tls": Tls(ca=authority.ca)}, {"tls": tls}) as (a, b):
        a.transport.dial(f"wss://{b.transport.address}")
        _, reach, reason = await a.receiver.failure()
        assert (reach, said in reason) == (Reach.DENIED, True), reason


async def test_a_wss_address_is_never_dialed_in_clear():
    async with two() as (a, b), Middle(b.transport.address, Mode.BLOCK_TLS) as middle:
        a.transport.dial(f"wss://{middle.address}")
        assert "broke off the TLS handshake" in (await a.receiver.failure())[2]
        assert not middle.seen


async def test_a_proxy_that_is_down_is_no_proof_of_a_death():
    mesh = WebsocketMesh()
    async with two() as (a, _):
        found = asyncio.Queue()
        a.transport.probe(f"wss://{mesh.unused_address()}", found.put_nowait)
        assert await found.get() is Reach.SILENT
    mesh.close()


@pytest.mark.parametrize(
    ("dialer", "listener", "said"),
    [
        ("ours", "ours", None),
        (None, "ours", "needs a client certificate"),
        ("foreign", "ours", "needs a client certificate"),
        ("ours", None, "its certificate is not trusted"),
    ],
)
async def test_mutual_tls(authority, tmp_path, dialer, listener, said):
    options = {
        None: None,
        "ours": authority.issue("ours", host="127.0.0.2", mutual=True),
        "foreign": Authority(tmp_path, "other").issue("foreign"),
    }
    async with two({"tls": options[dialer]}, {"tls": options[listener]}) as (a, b):
        a.transport.dial(b.transport.address)
        if said is None:
            await exchange(a, b)
        else:
            _, reach, reason = await a.receiver.failure()
            assert (reach, said in reason) == (Reach.DENIED, True), reason
            assert b.receiver.events == []


def test_options_that_cannot_be_used(authority, tmp_path):
    good = authority.issue("good")
    locked = authority.issue("locked", password=b"a password")
    for tls, said in [
        (Tls(key=good.key), "needs its certificate"),
        (Tls(cert=good.cert), "without --tls-key"),
        (Tls(cert=good.cert, key=authority.issue("other").key), "does not hold the key"),
        (Tls(cert=good.key, key=good.key), "not a usable certificate"),
        (Tls(cert=tmp_path / "missing"), "cannot be read: No such file"),
        (Tls(ca=good.key), "holds no certificate"),
        (Tls(ca=authority.ca.read_text()), "not its content"),
        (Tls(require="no"), "use True or False"),
        (locked, "is encrypted"),
    ]:
        with pytest.raises(TlsInvalid, match=said):
            WebsocketTransport("127.0.0.1:0", SECRET, tls=tls)
    with pytest.raises(SecretNeeded):
        WebsocketTransport("127.0.0.1:0", tls=Tls(require=True))
    with pytest.raises(AddressInvalid, match="serves TLS too"):
        WebsocketTransport("https://127.0.0.1:0", SECRET)


async def test_a_certificate_is_made_where_there_are_no_files_in_memory(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    async with two() as (a, b):
        a.transport.dial(b.transport.address)
        await exchange(a, b)


@pytest.mark.parametrize(("dialer", "listener"), [((SECRET, NEW), (NEW,)), ((NEW,), (SECRET, NEW))])
async def test_any_shared_secret_opens_a_link(dialer, listener):
    options = [{"secret": secrets[0], "other_secrets": secrets[1:]} for secrets in (dialer, listener)]
    async with two(*options) as (a, b):
        a.transport.dial(b.transport.address)
        await exchange(a, b)


async def test_a_link_outlives_the_secret_that_opened_it():
    async with two() as (a, b):
        a.transport.dial(b.transport.address)
        await exchange(a, b)
        for side, secrets, shared in [(a, (SECRET, NEW), 1), (b, (NEW, SECRET), 2), (a, (NEW,), 1), (b, (NEW,), 1)]:
            await set_secrets(side, *secrets)
            await exchange(a, b)
            assert a.transport.security().links == (LinkSecurity(peer="b", encrypted=True, shared_secrets=shared),)
        assert a.receiver.ends("b") == b.receiver.ends("a") == []


@pytest.mark.parametrize("pretends", [False, True])
async def test_a_peer_with_only_a_removed_secret_loses_its_link(pretends):
    async with two() as (a, b):
        a.transport.dial(b.transport.address)
        await exchange(a, b)
        await set_secrets(b, SECRET, NEW)
        await exchange(a, b)
        if pretends:  # it returns the tags that it got
            link = await a.receiver.link("b")
            link.socket.ping(b"secrets " + link._peer_tags)
            await exchange(a, b)
        await set_secrets(b, NEW)
        assert await b.receiver.end("a") is End.LOST
        assert (await a.receiver.failure())[1:] == (Reach.DENIED, handshake.WRONG_SECRET)


def shake(dialer, listener, alter=lambda message: message):
    """Run two handshakes against each other. `alter` gets the dialer's PROOF."""
    sides = [
        Handshake(Identity(name), dialed=name == "a", secret=SECRET, nonce=name.encode() * 32, channel=channel)
        for name, channel in (("a", dialer), ("b", listener))
    ]
    for sender, reader in [sides, sides[::-1]] * 2:
        for message in sender.messages_to_send():
            reader.receive(alter(message) if sender is sides[0] and reader.state is State.PROOF else message)
    return sides


TLS = Channel(Protection.TLS, bytes(range(32)))


def test_no_altered_proof_is_accepted():
    rng = random.Random(1)
    assert [side.state for side in shake(TLS, TLS)] == [State.AGREE] * 2
    for index in range(66):
        for alter in (
            lambda proof, index=index: proof[:index],
            lambda proof, index=index: proof[:index] + bytes([proof[index] ^ 3]) + proof[index + 1 :],
            lambda proof, index=index: proof[:1] + rng.randbytes(index * 5),
        ):
            with pytest.raises(HandshakeFailed):
                shake(TLS, TLS, alter)

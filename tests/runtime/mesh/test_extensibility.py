"""Messages and metadata of a later release are tolerated."""

from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import msgpack
import pytest
from tests.agents import new_agent
from tests.release.wire_samples import MESSAGES, METADATA, name_of
from tests.runtime.harness import Lab, run

from actonce.core.errors import MessageInvalid
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.session import CHUNK_BYTES, PeerSession
from actonce.mesh.wire.base import MessageBase
from actonce.mesh.wire.messages import Chunk, Push, decode, encode
from actonce_crdt import VERSION


class Later(MessageBase, frozen=True, tag=109):
    data: bytes


def extended(data, *fields):
    return msgpack.packb([*msgpack.unpackb(data, strict_map_key=False), *fields])


def new_session():
    link = SimpleNamespace(send=lambda frame: True)
    return PeerSession(None, link, replace(METADATA, version=VERSION), Counter(), lambda session: True)


def receive_in_chunks(session, whole):
    assert session.receive(encode(Chunk(0, 2, whole[:CHUNK_BYTES]))) is None
    return session.receive(encode(Chunk(1, 2, whole[CHUNK_BYTES:])))


@pytest.mark.parametrize("message", MESSAGES, ids=name_of)
def test_further_fields_of_a_message_are_skipped(message):
    assert decode(extended(encode(message), 1, {"later": [2.0]})) == message


def test_further_fields_of_a_large_message_are_skipped():
    push = Push(bytes(CHUNK_BYTES))
    assert receive_in_chunks(new_session(), extended(encode(push), 1, b"later")) == push


def test_further_fields_and_reserved_rows_of_the_metadata_are_skipped():
    later = replace(METADATA, kinds={**METADATA.kinds, "@later": "yes"}, version=VERSION + 1)
    assert PeerMetadata.decode(extended(later.encode(), 1, ["more"])) == replace(METADATA, version=VERSION + 1)


@pytest.mark.parametrize("version", ["", "two", "-1"])
def test_a_version_that_is_negative_or_no_number_is_refused(version):
    with pytest.raises(MessageInvalid):
        PeerMetadata.decode(replace(METADATA, version=version).encode())


def test_unknown_messages_of_any_size_are_counted():
    session = new_session()
    assert session.receive(encode(Later(b""))) is None
    assert session.receive(msgpack.packb([109, *range(20)])) is None
    assert receive_in_chunks(session, encode(Later(bytes(CHUNK_BYTES)))) is None
    assert session.counts == {"unknown_messages": 3}


def test_an_unknown_message_leaves_the_link_up():
    async def scenario():
        lab = Lab(new_agent("kevin"), "ab")
        await lab.form()
        session = lab.engine("a").gossip.sessions["b"]
        session.send(Later(b"news"))
        counts = lab.engine("b").gossip.counts
        await lab.sure(lambda: counts["unknown_messages"] == 1)
        await lab.lapse(1.0)
        assert lab.engine("a").gossip.sessions["b"] is session
        assert not counts["refused"]

    run(scenario)

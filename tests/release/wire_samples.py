"""A sample of each message and of each type of entry. `wire/` has their bytes."""

import msgspec

import actonce_crdt
from actonce.core.ownership import Member, View
from actonce.core.world import ProcessId
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.wire import anti_entropy_messages, messages, overlay_messages, stream_messages, transfer_messages
from actonce.mesh.wire.copy_messages import CopyAsk, CopyKept, CopyState
from actonce.mesh.wire.introduction_messages import Declarations, Origins, Welcome
from actonce.mesh.wire.pair_messages import TieReadiness
from actonce.storage.proposals import Body

DIGEST = bytes(range(16))
CONTACT = overlay_messages.Contact("b", "host:1", True)
METADATA = PeerMetadata("kit", "journal", 3, 4, {"reply": "spread"}, "host:1", 1.0, ProcessId("host", 5, 6))
MESSAGES = (
    messages.Heartbeat(1.0, 2.0, 3, bytes(8), {4: 5}, 6, 7, ("b",), 8.0, 9, False, ("reply",)),
    messages.Announce(View(1, frozenset({Member("a", 2)})), True, False, addresses=("host:1",)),
    messages.Push(b"update"),
    messages.Append(b"append"),
    messages.Ack(1),
    messages.Ask(b"vector"),
    messages.Chunk(0, 2, b"part"),
    messages.Bye(),
    messages.Kept(1),
    messages.Want({"llm": (1, 2, 3, 4, 5)}),
    messages.Edit(b"update", b"text"),
    messages.TextAsk(b"vector"),
    messages.TextDigest(DIGEST),
    overlay_messages.Hello("join"),
    overlay_messages.Elsewhere((CONTACT,)),
    overlay_messages.Walk(CONTACT, 1),
    overlay_messages.Swap((CONTACT,), True),
    overlay_messages.Pulse(DIGEST, 1, 2.0, 3),
    overlay_messages.Have({1: 2}),
    overlay_messages.Graft(b"vector"),
    overlay_messages.Prune(),
    anti_entropy_messages.Sums(1, b"sums", True),
    anti_entropy_messages.Rows(1, 2, b"rows", True),
    transfer_messages.Offer(DIGEST, 1),
    transfer_messages.Take(DIGEST, 1, 2),
    transfer_messages.Part(DIGEST, 1, b"data"),
)
"""One of each message of version 1."""
STREAM_MESSAGES = (
    stream_messages.StreamRead(("f", "b"), 1, "a", "t/k", 2, 3, "1.2", 4, 5),
    stream_messages.StreamPage(("f",), 1, "1.2", 2, 3, (b"e",), 4, False),
    stream_messages.StreamFlush(1, True),
    stream_messages.StreamBundle((stream_messages.StreamFlush(1, True),)),
)
COPY_MESSAGES = (CopyState(1, 2, 3, True, False), CopyAsk(DIGEST), CopyKept())
TIE_READINESS = TieReadiness(1, True)
SHORT_BEAT = messages.ShortBeat(1, 2, 3.0, 4, 5)
KEEP_MESSAGES = (messages.GuardedAppend(b"append", True), messages.AskKept())
INTRODUCTIONS = (Origins(("a/1",)), Welcome())
DECLARATIONS = Declarations(("k",), {"k": 1}, {"s": "k"}, {"q": (2.0, (("q/requests", "requests", 3, 4.0),))})
ENTRIES = (
    actonce_crdt.MeshVersion("version", 1, "a", 2),
    actonce_crdt.Upgrade("b", 1, "a", 2, 3, "agreed"),
    actonce_crdt.CellLayout("k", 1, "a", "", True, "b", 2, 3, b"{}"),
    actonce_crdt.Token("k", 1, "a", "", False, b"d", "n", ("read",), "j", 2, 3, True),
    actonce_crdt.Departure("b/1", 1, "a", "", False, 2, "retired"),
    actonce_crdt.Waiting("t", 1, "a", "t", True, 2, (("signal", "go", 3, 4, 5),), True, ("u",)),
    actonce_crdt.Signal("!1", 1, "a", "t", True, "go", "k", True, 2, b"v"),
    actonce_crdt.Seal("t", 1, "a", 3, 2, 4),
    actonce_crdt.Proposal("?a.1.0", 1, "a", "t", 2, 0, msgspec.msgpack.encode(Body([b"e"], b"x", True, ("s",))), b"r"),
    actonce_crdt.FloorPage("floor", 1, "a", "", True, "a/1", 2, 3, bytes(16)),
    actonce_crdt.Turn("k/t", 1, "a", "k/t", True, "k/c", 2, "k/s", 3),
    actonce_crdt.Trace("t", 1, "a", "t", False, "p", "s"),
    actonce_crdt.Origin("t", 1, "a", "t", False, "k/c"),
    actonce_crdt.Erase("e:s", 1, "a", "t", True, "k/c", 2, 3, (("a", 4),), (("a", 5),), (("a", 6),), (("a", 7),)),
    actonce_crdt.Policy("t", 1, "a", "t", True, 2, True, "g", False),
    actonce_crdt.Ticket("t", 1, "a", "t", True, 2, 3, 4, False),
    actonce_crdt.Attributes("t", 1, "a", "t", False, 2, b"v", b"p"),
)
"""One of each entry type from version 2 on."""


def name_of(sample):
    return type(sample).__name__

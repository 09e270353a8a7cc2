"""Mesh messages: their decoders alone, and a live replica that acts on them."""

import asyncio
from collections import Counter
from functools import cache
from types import SimpleNamespace

from tests.fuzz.mesh import start_mesh
from tests.fuzz.mutation import mutate_msgpack, one_of_each, sequence_of, until_valid
from tests.fuzz.registry import target
from tests.fuzz.samples import MESSAGES
from tests.release.wire_samples import METADATA

from actonce.core.errors import MessageInvalid
from actonce.mesh.session import PeerSession
from actonce.mesh.wire import envelopes, messages
from actonce.sim.cluster import simulate
from actonce_transports import Identity

FRAMES = [messages.encode(message) for message in MESSAGES]
ENVELOPES = [
    envelopes.seal(envelopes.Envelope(kind, "b", "a", 1, 0, FRAMES[0] if kind is kind.DATA else METADATA.encode()))
    for kind in envelopes.Kind
]


@target(seeds=FRAMES, mutate=mutate_msgpack, refusals=(MessageInvalid,), share=200)
def message(frame):
    messages.is_unknown(frame)
    messages.encode(messages.decode(frame))


@target(seeds=ENVELOPES, mutate=mutate_msgpack, refusals=(MessageInvalid,), share=50)
def envelope(frame):
    envelopes.open_envelope(frame)


@target(seeds=[METADATA.encode()], mutate=mutate_msgpack, refusals=(MessageInvalid,), share=50)
def peer_metadata(about):
    METADATA.meet("a", SimpleNamespace(name="b", about=about))


def in_chunks(whole):
    return [messages.encode(messages.Chunk(index, 2, part)) for index, part in enumerate((whole[:5], whole[5:]))]


@target(
    seeds=[in_chunks(messages.encode(one)) for one in (messages.Push(b"update"), messages.Edit(b"update", b"text"))],
    mutate=sequence_of(mutate_msgpack),
    refusals=(MessageInvalid,),
    share=50,
)
def chunked_message(frames):
    session = PeerSession(None, SimpleNamespace(peer=Identity("b")), METADATA, Counter(), lambda session: True)
    for frame in frames:
        session.receive(frame)


@cache
def traffic():
    """(sender, frame): a few of each message that the mesh of `Victim` exchanges, so their ids and clocks fit."""
    seen = {}

    def record(process, frame):
        seen.setdefault((process.name, frame[:2]), []).append(frame)

    simulate(lambda: start_mesh("ab", follower="f", inspect=record))
    return [(sender, frame) for (sender, _), frames in seen.items() for frame in (frames[0], frames[-1])]


def live_frames():
    """Each with its sender and receiver. "member" is the one that the follower is linked to."""
    routes = {"a": ("a", "b"), "b": ("b", "a"), "f": ("f", "member")}
    recorded = [(routes[sender], frame) for sender, frame in traffic()]
    samples = [(route, frame) for route in (("b", "a"), ("f", "member"), ("member", "f")) for frame in FRAMES]
    return [*recorded, *samples, *((("b", "a"), frame) for frame in ENVELOPES)]


def parse(frame):
    return envelopes.open_envelope(frame) if envelopes.is_envelope(frame) else messages.decode(frame)


class Victim:
    """A mesh of two members and a follower, which is replaced when a frame has ended it for good."""

    @classmethod
    async def start(cls):
        victim = cls()
        await victim.renew()
        return victim

    async def renew(self):
        loop = asyncio.get_running_loop()
        handler = loop.get_exception_handler()
        for name in self.lab.nodes if hasattr(self, "lab") else ():
            self.lab.kill(name)
        self.lab = await start_mesh("ab", follower="f", inspect=lambda process, frame: None)
        loop.set_exception_handler(handler)

    async def link(self, route):
        """The receiver's end. A frame that was refused has closed it, and the replicas dial again."""
        if not await self.lab.until(lambda: self._find(route) is not None, 2):
            await self.renew()
        return self._find(route)

    def _find(self, route):
        member = next(iter(self.lab.world("f").transport.links), "a")
        sender, receiver = (member if name == "member" else name for name in route)
        return self.lab.world(receiver).transport.links.get(sender)


@target(
    seeds=live_frames,
    mutate=one_of_each(None, until_valid(mutate_msgpack, parse, MessageInvalid)),
    refusals=(MessageInvalid,),
    fixture=Victim.start,
    share=5,
)
async def live_replica(victim, delivery):
    """A peer knows the secret, so it may do harm. It must not make the engine raise."""
    route, frame = delivery
    parse(frame)  # what fails here only costs the link, and a new one takes long
    link = await victim.link(route)
    link.deliver(frame)
    await victim.lab.lapse(0.01)

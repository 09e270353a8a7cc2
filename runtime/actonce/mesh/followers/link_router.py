"""Routes each transport link to its receiver: the member mesh or the follower overlay."""

from __future__ import annotations

from collections.abc import Iterable

from actonce.core.errors import ConfigError, MessageInvalid
from actonce.core.journal import Recovered
from actonce.core.problems import Problem
from actonce.core.world import World
from actonce.mesh.discovery import Discovery
from actonce.mesh.followers.dissemination import Dissemination
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.strangers import ORIGINS_HEAD, Strangers
from actonce.mesh.wire.introduction_messages import Welcome
from actonce.mesh.wire.messages import encode, unpack_view
from actonce_transports import End, Identity, Link, Reach, Receiver

WELCOME = encode(Welcome())


class LinkRouter:
    """The transport's receiver: links between members go one way, all others to `Dissemination`."""

    def __init__(
        self,
        world: World,
        mesh: Receiver,
        dissemination: Dissemination,
        discovery: Discovery,
        strangers: Strangers,
        recovered: Recovered,
    ) -> None:
        """
        Raises:
            ConfigError: this replica should only follow, and was a member on this journal.
        """
        if dissemination.follow and recovered.view is not None:
            raise ConfigError("this journal is a member's: a replica that only follows needs a --data of its own")
        self.follow = dissemination.follow
        self._world = world
        self._mesh = mesh
        self._dissemination = dissemination
        self._strangers = strangers
        self._held: dict[str, tuple[str, ...]] = {}
        """The peers that may belong to another mesh, each with the founders that we have named to it."""
        self._followers: set[str] = set()
        """Names of the peers whose links belong to `Dissemination`."""
        self.joins = discovery.given
        """Address at which to find the mesh -> why nobody answered there last; "" where somebody did, or not yet."""
        self._discovery = discovery
        _, self._last = unpack_view(recovered.view)

    def join(self, addresses: Iterable[str]) -> None:
        """Find the mesh at these addresses, or where its members were last. Once the transport has started.

        Raises:
            TransportError: not an address, or one that may not be dialed without a secret.
        """
        for address in addresses:
            self.joins[address] = ""
            self._world.transport.dial(address)
            if self.follow:  # it picks one at a time: see `Overlay`
                self._world.transport.undial(address)
                self._dissemination.seed([address])
        self._discovery.named(self._last)

    def accept(self, peer: Identity, dialed: bool) -> str | None:
        """As `Receiver.accept`."""
        # A member comes before a follower that has its name by mistake.
        return (self._dissemination if self.follow or _follows(peer) else self._mesh).accept(peer, dialed)

    def link_up(self, link: Link) -> None:
        """As `Receiver.link_up`."""
        if link.address in self.joins:
            self.joins[link.address] = ""
        if self._strangers.accepts(link):
            self._pass_up(link)
        else:
            self._held[link.peer.name] = self._strangers.ask(link)

    def _pass_up(self, link: Link) -> None:
        if self.follow or _follows(link.peer):
            self._followers.add(link.peer.name)
            self._dissemination.link_up(link)
        else:
            self._mesh.link_up(link)

    def frame(self, link: Link, data: bytes) -> None:
        """As `Receiver.frame`."""
        name = link.peer.name
        is_question = data[:2] == ORIGINS_HEAD
        if name in self._held:
            is_stranger = is_question and not self._strangers.is_same_mesh(link, self._held[name], data)
            if is_stranger or self.accept(link.peer, link.dialed) is not None:  # its name may be taken by now
                link.close()
                return
            del self._held[name]
            self._pass_up(link)
        elif is_question:
            link.send(WELCOME)
        if not is_question and data != WELCOME:
            (self._dissemination if name in self._followers else self._mesh).frame(link, data)

    def link_down(self, link: Link, end: End) -> None:
        """As `Receiver.link_down`."""
        if link.peer.name in self._held:
            del self._held[link.peer.name]
        elif link.peer.name in self._followers:
            self._followers.discard(link.peer.name)
            self._dissemination.link_down(link, end)
        else:
            self._mesh.link_down(link, end)

    def dial_failed(self, address: str, reach: Reach, reason: str) -> None:
        """As `Receiver.dial_failed`."""
        if address in self.joins:
            self.joins[address] = "" if reach is Reach.DENIED else reason
        (self._dissemination if self.follow else self._mesh).dial_failed(address, reach, reason)

    def unanswered(self) -> list[Problem]:
        """The addresses to join at which there is no replica, each in a sentence."""
        broker = self._world.broker
        out_of_reach = broker.where if broker is not None and broker.problem else ""  # it has a warning of its own
        return [
            Problem(
                f"unanswered join: {at}",
                f"no replica answers at {at} (--join): {why}. This replica cannot join through it. Start a replica "
                "there, or correct the address.",
            )
            for at, why in sorted(self.joins.items())
            if why and at != out_of_reach
        ]


def _follows(peer: Identity) -> bool:
    try:
        return PeerMetadata.decode(peer.about).follows_only
    except MessageInvalid:
        return False

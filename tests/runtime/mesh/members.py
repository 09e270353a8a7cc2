"""The membership of a replica without its engine, and a mesh around it."""

from dataclasses import dataclass, field

from actonce.core.ownership import Member, View
from actonce.core.settings import LAN
from actonce.core.world import ProcessId
from actonce.mesh.membership import Membership
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.wire.messages import Announce, Heartbeat

A, B, C, D = (Member(name, 1) for name in "abcd")
DIGEST = bytes(8)


def about(member: Member, *, kinds: str = "reply", window_s: float = LAN.contact_window_s) -> PeerMetadata:
    process = ProcessId("host", ord(member.name), member.incarnation)
    return PeerMetadata(
        "kevin", f"journal-{member.name}", member.incarnation, 1, {kinds: "spread"}, "", window_s, process
    )


@dataclass
class Replica:
    """Replica `a`, whose disk takes no time unless `disk` is False."""

    last: View | None = None
    new: bool = True
    disk: bool = True
    now: float = 0.0
    views: list[View] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    unsettled: int = 0

    def __post_init__(self) -> None:
        self.it = Membership(
            A,
            LAN,
            {"reply": "spread"},
            last=self.last,
            new=self.new,
            now=self.now,
            tell_operator=self.notes.append,
        )
        self.it.view_changed.subscribe(self.stored)
        self.it.unsettled.subscribe(self.unsettle)

    def stored(self, view: View) -> None:
        self.views.append(view)
        if self.disk:
            self.it.view_durable(view.number)

    def unsettle(self) -> None:
        self.unsettled += 1

    def link(self, member: Member) -> None:
        self.it.met(member.name, about(member))

    def says(self, member: Member, *members: Member, settled: bool = True, lingering: tuple[Member, ...] = ()) -> None:
        """`member` announces a view."""
        view = View(self.it.view.number, frozenset(members), frozenset(lingering))
        self.it.announce(member.name, Announce(view, settled, leaving=False))

    def beat(
        self, *of: Member, echo: float | None = None, refused: tuple[str, ...] = (), read: dict[int, int] | None = None
    ) -> None:
        """They answer a heartbeat that we sent just now."""
        for member in of:
            said = self.it.peers[member.name].view
            number = said.number if said is not None else 0
            beat = Heartbeat(self.now, self.now if echo is None else echo, number, DIGEST, read or {}, refused=refused)
            self.it.heartbeat(member.name, beat, {}, self.now)

    def run(self, seconds: float, *beating: Member) -> None:
        """Time passes in ticks, with heartbeats of these."""
        for _ in range(round(seconds / LAN.tick_s)):
            self.now += LAN.tick_s
            self.beat(*beating)
            self.it.tick(self.now)

    def acts(self) -> bool:
        return self.now < self.it.act_until()


def mesh(*others: Member) -> Replica:
    """Replica `a`, settled, in one view with these."""
    replica = Replica()
    replica.it.tick(0.0)
    for other in others:
        replica.link(other)
        replica.says(other, A, *others)
        replica.beat(other)
    for other in others:
        replica.says(other, *replica.it.view.members)
        replica.beat(other)
    assert replica.it.view.members == {A, *others}
    assert replica.acts()
    return replica

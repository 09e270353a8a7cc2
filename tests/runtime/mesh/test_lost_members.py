"""Members that are lost while nobody who is left need know what they did last: to be waited for, and not for ever."""

from tests.runtime.mesh.members import B, C, Replica

from actonce.core.settings import LAN
from actonce.mesh.catch_up import Settled

GIVEN_UP_S = LAN.suspicion_s + LAN.grace_s


def test_who_dies_as_it_admits_us_is_waited_for() -> None:
    """Its announcement voids its contact: that does not mean that we have not met it for long."""
    replica = Replica(new=False)
    replica.link(B)
    replica.says(B, B)
    replica.beat(B)
    assert replica.it.settled is Settled.PEER
    replica.says(B, *replica.it.view.members)
    replica.it.died(B, "its process has ended")
    assert replica.unsettled == 1
    assert not replica.acts()


def test_who_is_known_from_others_only_is_waited_for_once_these_are_gone() -> None:
    replica = Replica(new=False)
    replica.link(B)
    replica.says(B, B, C)
    replica.beat(B)
    replica.it.died(B, "its process has ended")
    assert replica.unsettled == 0, "c can tell"
    replica.run(GIVEN_UP_S + 2 * LAN.tick_s)
    assert replica.unsettled == 1
    replica.run(LAN.start_alone_after_s + 2 * GIVEN_UP_S)
    assert replica.unsettled == 1, "once is enough"
    assert replica.it.settled is Settled.ALONE
    assert replica.acts()


def test_who_fell_silent_a_moment_earlier_is_nobody_who_can_tell() -> None:
    """Two are lost at once, and missed one tick after the other: each was taken to know what the other did last."""
    replica = Replica(new=False)
    for other in (B, C):
        replica.link(other)
        replica.says(other, B, C)
    replica.beat(B, C)
    replica.run(4 * LAN.tick_s, B)
    replica.run(GIVEN_UP_S + 2 * LAN.tick_s)
    assert replica.unsettled == 1

"""What proves to a replica that another has ended, and what does not."""

from tests.runtime.mesh.members import A, B, C, D, mesh

from actonce.core.ownership import Member, View
from actonce.core.settings import LAN


def test_a_goodbye_is_certain() -> None:
    replica = mesh(B)
    replica.it.died(B, "it said goodbye")
    assert replica.it.view == View(replica.it.view.number, frozenset({A}))
    assert replica.acts()
    assert "b is gone: it said goodbye" in replica.notes


def test_the_word_of_the_dead_does_not_matter() -> None:
    replica = mesh(B, C)
    replica.says(B, B, D)
    replica.it.died(B, "its process ended")
    replica.says(C, A, C)
    replica.beat(C)
    assert replica.it.required() == {C, D}, "but whoever was in play only by it may be alive"
    replica.it.died(D, "its process ended")
    assert replica.acts()


def test_a_later_incarnation_proves_that_the_earlier_one_ended() -> None:
    replica = mesh(B)
    replica.link(Member("b", 2))
    assert B not in replica.it.view.members | replica.it.view.lingering
    assert Member("b", 2) not in replica.it.view.members, "not before it is settled and synced"


def test_two_replicas_believe_an_end_and_a_refusal() -> None:
    replica = mesh(B)
    replica.it.refused("b")
    assert B in replica.it.view.members, "without its link read to the end, a refusal is silence"
    replica.it.lost("b", ended=True)
    replica.it.refused("b")
    assert replica.it.view.members == {A}


def test_who_was_only_out_of_reach_is_a_member_again() -> None:
    """A proxy between the two was restarted."""
    replica = mesh(B)
    replica.it.lost("b", ended=True)
    replica.it.refused("b")
    replica.link(B)
    replica.says(B, A, B)
    replica.run(LAN.heartbeat_s, B)
    assert replica.it.view.members == {A, B}
    assert replica.acts()
    replica.it.lost("b", ended=True)
    replica.it.refused("b")
    assert replica.it.view.members == {A, B}, "the proxy is restarted again"


def test_who_said_goodbye_does_not_come_back() -> None:
    replica = mesh(B)
    replica.it.died(B, "it said goodbye")
    replica.link(B)
    replica.says(B, A, B)
    replica.run(2.0, B)
    assert replica.it.view.members == {A}


def test_three_replicas_want_the_refusal_confirmed() -> None:
    replica = mesh(B, C)
    replica.it.lost("c", ended=True)
    replica.it.refused("c")
    assert C in replica.it.view.members
    replica.beat(B, refused=("d",))
    assert C in replica.it.view.members
    replica.beat(B, refused=("c",))
    assert replica.it.view.members == {A, B}


def test_the_refusal_of_another_is_not_enough() -> None:
    replica = mesh(B, C)
    replica.beat(B, refused=("c",))
    assert C in replica.it.view.members


def test_a_link_that_came_back_ends_the_suspicion() -> None:
    replica = mesh(B, C)
    replica.it.lost("c", ended=True)
    replica.it.refused("c")
    replica.link(C)
    replica.beat(B, refused=("c",))
    assert C in replica.it.view.members

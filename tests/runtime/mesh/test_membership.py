"""Views, deaths and contact of one replica, fed by hand on a clock of our own."""

import math
from collections.abc import Callable

import pytest
from tests.runtime.mesh.members import A, B, C, D, Replica, about, mesh

from actonce.core.errors import ConfigError
from actonce.core.ownership import Member, View
from actonce.core.settings import LAN, Settings
from actonce.mesh.catch_up import Settled
from actonce.mesh.wire.messages import Announce

NOBODY = View(0, frozenset())


def test_the_first_replica_acts_alone_for_ever() -> None:
    replica = mesh()
    assert replica.it.settled is Settled.NEW
    assert replica.it.act_until() == math.inf
    assert replica.it.in_play() == {A}


def test_before_it_is_settled_nobody_acts_and_the_last_view_is_announced() -> None:
    last = View(7, frozenset({A, B}))
    replica = Replica(last, new=False)
    replica.it.tick(0.0)
    assert not replica.acts()
    assert replica.it.announced == last
    assert replica.views == []


def test_a_view_is_acted_under_and_announced_once_it_is_on_disk() -> None:
    replica = Replica(disk=False)
    replica.it.tick(0.0)
    assert replica.it.settled is Settled.NEW
    assert not replica.it.settled_durably
    assert not replica.acts()
    assert replica.it.announced == NOBODY
    replica.it.view_durable(replica.it.view.number)
    assert replica.it.settled_durably
    assert replica.acts()
    assert replica.it.announced == replica.it.view


def test_an_older_view_on_disk_does_not_count() -> None:
    replica = Replica(disk=False)
    replica.it.tick(0.0)
    first = replica.it.view
    replica.link(B)
    replica.says(B, B)
    replica.beat(B)
    replica.it.view_durable(first.number)
    assert replica.it.view.number > first.number
    assert not replica.acts()


def test_a_joiner_is_admitted_when_settled_and_synced() -> None:
    replica = mesh()
    replica.link(B)
    replica.says(B, settled=False)
    replica.beat(B)
    assert replica.it.view.members == {A}, "not settled"
    replica.says(B, A, B)
    replica.beat(B, read={9: 3})
    assert replica.it.view.members == {A}, "we lack what it read"
    replica.it.integrated((9,), {9: 3}, replica.now)
    assert replica.it.view.members == {A, B}


def test_no_promise_no_act() -> None:
    replica = mesh(B, C)
    replica.says(C, B, C)
    replica.beat(C)
    assert not replica.acts(), "c does not hold us to be live"
    replica.says(C, A, B, C)
    assert not replica.acts(), "the promise is void until the next heartbeat"
    replica.beat(C)
    assert replica.acts()


def test_whoever_a_member_holds_to_be_live_must_promise_too() -> None:
    replica = mesh(B)
    replica.says(B, A, B, D)
    replica.beat(B)
    assert replica.it.required() == {B, D}
    assert not replica.acts()


def test_acting_ends_a_contact_window_after_the_answered_heartbeat_was_sent() -> None:
    replica = mesh(B, C)
    sent = replica.now
    replica.run(0.5, B)
    replica.beat(C, echo=sent)
    assert replica.it.act_until() == sent + LAN.contact_window_s
    replica.run(0.55, B)
    assert not replica.acts()


def test_silence_leads_out_of_the_view_then_through_a_grace() -> None:
    replica = mesh(B, C)
    replica.run(LAN.suspicion_s - LAN.tick_s, B)
    assert replica.it.view.members == {A, B, C}
    replica.run(2 * LAN.tick_s, B)
    assert replica.it.view.members == {A, B}
    assert replica.it.view.lingering == {C}
    assert C in replica.it.in_play()
    replica.says(B, A, B, lingering=(C,))
    replica.beat(B)
    assert replica.acts(), "who lingers need not answer"
    replica.run(LAN.grace_s - 2 * LAN.tick_s, B)
    assert replica.it.view.lingering == {C}
    replica.run(3 * LAN.tick_s, B)
    assert replica.it.view.lingering == frozenset()
    replica.says(B, A, B)
    replica.beat(B)
    assert replica.it.in_play() == {A, B}


def test_a_longer_contact_window_of_another_is_outlasted() -> None:
    replica = mesh(B)
    slow = 3.0
    replica.it.met("b", about(B, window_s=slow))
    replica.run(slow)
    assert B in replica.it.view.members | replica.it.view.lingering, "it may still act"
    replica.run(slow * LAN.clock_rate_error_max + 3 * LAN.tick_s)
    assert replica.it.view.members | replica.it.view.lingering == {A}


def test_a_late_tick_is_our_own_sleep_and_nobodys_silence() -> None:
    replica = mesh(B)
    replica.now += 100.0
    replica.it.tick(replica.now)
    assert B in replica.it.view.members
    assert not replica.acts()


def test_who_slept_for_a_contact_window_settles_anew() -> None:
    replica = mesh(B)
    replica.now += LAN.contact_window_s + 3 * LAN.tick_s
    replica.it.observe_clock(replica.now)
    assert replica.unsettled == 1
    assert replica.it.settled is None
    assert not replica.acts()
    replica.beat(B, echo=1.0)
    assert replica.it.settled is None, "an answer from before the sleep"
    replica.beat(B)
    assert replica.it.settled is Settled.PEER


@pytest.mark.parametrize(("last", "waits_s"), [({A, B}, LAN.start_alone_after_s), ({A}, LAN.contact_window_s)])
def test_who_sleeps_or_reads_its_journal_does_not_wait_for_others(last: set[Member], waits_s: float) -> None:
    """It acted alone on its old memory, before it had dialed anybody."""
    replica = Replica(View(7, frozenset(last)), new=False)
    for _ in range(2):
        replica.now += 2 * LAN.start_alone_after_s
        replica.it.tick(replica.now)
        replica.run(waits_s / 3)
        assert replica.it.settled is None
    replica.run(waits_s / 2)
    assert replica.it.settled is not None


def test_who_sleeps_while_it_is_refused_does_not_begin_alone() -> None:
    """Whoever refuses it may be acting, and has had no time to say so again."""
    replica = Replica(View(7, frozenset({A, B})), new=False)
    replica.run(LAN.start_alone_after_s / 2)
    replica.it.denied_at = replica.now
    replica.run(LAN.start_alone_after_s * 0.9)
    replica.now += 2 * LAN.start_alone_after_s
    replica.it.tick(replica.now)
    assert replica.it.settled is None
    replica.run(LAN.start_alone_after_s / 2)
    assert replica.it.settled is Settled.ALONE


def test_short_naps_add_up_only_while_out_of_contact() -> None:
    replica = mesh(B)
    for _ in range(10):
        replica.now += LAN.contact_window_s / 2
        replica.it.tick(replica.now)
        replica.beat(B)
        replica.it.tick(replica.now)
    assert replica.unsettled == 0


def test_a_silent_member_that_returns_needs_three_round_trips() -> None:
    replica = mesh(B)
    replica.run(LAN.suspicion_s + LAN.grace_s + 0.2)
    assert replica.it.view.members == {A}
    replica.it.lost("b", ended=False)
    replica.link(B)
    replica.says(B, A, B)
    for needed in range(LAN.reentry_round_trips):
        assert B not in replica.it.view.members, f"after {needed} round trips"
        replica.now += 0.01
        replica.beat(B)
    assert B in replica.it.view.members


def test_views_only_grow_above_all_that_was_heard() -> None:
    replica = mesh(B)
    replica.it.announce("b", Announce(View(50, frozenset({A, B})), settled=True, leaving=False))
    replica.it.died(B, "it said goodbye")
    assert replica.it.view.number == 51


def test_every_change_that_may_move_an_owner_is_counted() -> None:
    replica = mesh(B)
    before = replica.it.version
    replica.says(B, A, B)
    assert replica.it.version > before


def test_who_can_take_a_task() -> None:
    replica = mesh(B)
    able = replica.it.able("reply")
    assert able(A)
    assert able(B)
    assert able(Member("never-met", 1))
    assert not replica.it.able("other")(A)
    assert not replica.it.able("other")(B)
    replica.it.announce("b", Announce(View(3, frozenset({A, B})), settled=True, leaving=True))
    assert not able(B)
    replica.it.leaving = True
    assert not able(A)


def test_that_an_earlier_process_left_says_nothing_of_a_later_one() -> None:
    """Simulator, seed 1684: it was no owner for one replica, and was at work for another."""
    replica = mesh(B)
    replica.it.announce("b", Announce(View(3, frozenset({A, B})), settled=True, leaving=True))
    assert replica.it.able("reply")(Member("b", B.incarnation + 1))


@pytest.mark.parametrize(
    "make",
    [
        lambda: Settings(contact_window_s=1.6),
        lambda: Settings(suspicion_s=0.4),
        lambda: Settings(grace_s=0.05),
        lambda: Settings(heartbeat_s=0.4),
    ],
)
def test_durations_that_would_not_be_safe_are_refused(make: Callable[[], Settings]) -> None:
    with pytest.raises(ConfigError, match="contact_window_s"):
        make()


def test_the_presets_keep_the_inequality_with_something_to_spare() -> None:
    def slack_s(settings: Settings) -> float:
        window_s = settings.contact_window_s * (1 + settings.clock_rate_error_max)
        return settings.suspicion_s + settings.grace_s - window_s

    assert slack_s(LAN) > LAN.tick_s


def test_who_lost_the_only_other_one_before_that_admitted_it_acts_alone_once_it_has_waited() -> None:
    """It waited again and again, and never acted: a host that is gone as soon as a second replica has joined."""
    replica = Replica(new=False)
    replica.link(B)
    replica.says(B, B)
    replica.beat(B)
    replica.run(LAN.suspicion_s + LAN.grace_s)
    assert replica.unsettled == 1
    replica.run(LAN.start_alone_after_s + 2 * (LAN.suspicion_s + LAN.grace_s))
    assert replica.it.settled is Settled.ALONE
    assert replica.it.view.members == {A}
    assert replica.acts()


def test_who_slept_while_it_was_cut_off_alone_settles_anew() -> None:
    """Simulator, seed 2427: it needed nobody's promise, and the others had taken its tasks over."""
    replica = mesh(B)
    replica.run(LAN.suspicion_s + 2 * LAN.tick_s)
    assert replica.it.view.members == {A}
    assert replica.acts()
    replica.now += 5.0
    replica.it.observe_clock(replica.now)
    assert replica.unsettled == 1
    assert not replica.acts()


def test_who_is_busy_while_it_is_alone_goes_on() -> None:
    """Each tick comes late, but it reads in between whatever others have to say."""
    replica = mesh(B)
    replica.run(2.0)
    assert replica.it.view.members == {A}
    for _ in range(100):
        replica.now += 4 * LAN.tick_s
        replica.it.tick(replica.now)
        assert replica.acts()
    assert replica.unsettled == 0


def test_who_is_still_too_slow_after_we_settled_anew_is_accused_anew() -> None:
    """It stayed in the view for as long as it was slow, and everybody waited for its promise."""
    replica = mesh(B, C)
    for why in ("slept", "slept again"):
        for _ in range(40):
            replica.beat(C, echo=0.0)
            replica.run(LAN.tick_s, B)
        assert replica.it.view.members == {A, B}
        replica.it._unsettle(why)

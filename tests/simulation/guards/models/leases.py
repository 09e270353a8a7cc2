"""An exhaustive model of a lease. It checks that the holder may not act once a successor's grant is on a voter's disk.

The holder's majority and the successor's share a voter, so the model has only the holder and that voter. Every other
voter is assumed to do the worst: it vouches for the holder for ever, and grants the successor's claim at once.

    Move                   Stands for                               Who decides
    reads a heartbeat      `Peer.heartbeat` at the voter            the model
    answers                `Gossip._send_heartbeat`                 the product's `Voting.mutes`
    reads an answer        `Peer.heartbeat` at the holder           the product's `Peer`
    grants                 `Voting._protection` and `_lease_ends`   the product's `Voting`
    has the grant on disk  `Ledger.flush`                           the model
    restarts               a crash, which loses an unwritten grant  the model
    hands over             `Electorate.changed` at a new voter      the model

The check calls `Majority.until`. Any heartbeat that the holder could have sent may arrive at any time, and so may an
answer that is under way, or never. Nobody has to move while time passes, which covers a freeze of either replica.

Assumed:

- While the holder's clock advances by 1 s, the voter's advances by at most 1 + `clock_rate_error_max` s. In particular,
  the holder's clock keeps running while its process or its machine is frozen.
- The holder's contact window is no longer than the voter's own or than that of a preset. Or else the voter has met the
  holder since it started, for it keeps an announced window only in memory.
- Before a voter of a later roster adopts that roster, the shared voter has accepted it (`handover.py`), and its answers
  from then on do not count for the holder (`Electorate.closed`).

Not promised: that a request *arrives* before the successor acts. The holder may freeze after the gate has let a request
pass, and the network may delay it. The last four of `WEAKER_RULES` show what happens outside these limits.

Left out: the ends of a lease that need no clock (a release, a proven death, a goodbye), a holder that is itself the
shared voter, the turns of a conversation, and the leases of quotas. Time passes in whole seconds of the holder's clock.
"""

import math
from functools import cache
from types import SimpleNamespace
from typing import NamedTuple

from tests.simulation.exhaustive import search
from tests.simulation.guards.models.logs import EMPTY, TASK, appended, roster_entry, roster_states, task_state
from tests.simulation.guards.models.replica import JOURNAL, Replica, activation, peer_of, version_of

from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.guards.voting import UNKNOWN_WINDOW_S
from actonce.mesh.wire.messages import Heartbeat
from actonce_crdt import Claim, Grant

HOLDER = Member("holder", 1)
VOTER = Member("voter", 1)
VERSION = version_of(1, ["holder", "successor", "voter"])
ROSTERS = roster_states(tuple(appended(EMPTY, roster_entry(activation(VERSION), voter)) for voter in VERSION.voters))
VOTER_CLIENT = 1
"""The voter's id in a state vector. Its clock is 1 once its grant to the successor is on disk."""

RATE_ERROR = 0.5
"""A large `clock_rate_error_max`, so that the drift matters within a few seconds."""
TOO_FAST = 2.5
LONG_AGO = -math.inf
"""Stands for each time that is too early to matter. All times are relative to now, so none is above zero."""


class Rule(NamedTuple):
    waits_for_the_lease: bool = True
    allows_for_drift: bool = True
    respects_a_longer_window: bool = True
    allows_for_an_unknown_window: bool = True
    waits_after_a_restart: bool = True
    waits_after_a_new_roster: bool = True
    mutes_until_the_disk: bool = True
    dates_from_the_sending: bool = True
    reads_what_the_voter_had: bool = True
    # The product does not enforce these. They are the assumptions and the limit in the module's docstring.
    drift_is_bounded: bool = True
    clock_runs_in_a_freeze: bool = True
    has_met_a_holder_beyond_the_presets: bool = True
    sends_at_the_gate: bool = True


class Bound(NamedTuple):
    holder_window_s: int
    voter_window_s: int
    answers_under_way: int = 1
    voter_rates: tuple = (1, 1 + RATE_ERROR)
    """How far the voter's clock may advance in a second of the holder's."""


SAME_SETTINGS = Bound(holder_window_s=3, voter_window_s=3)
LONGER_WINDOW = Bound(holder_window_s=3, voter_window_s=1)
BEYOND_THE_PRESETS = Bound(holder_window_s=5, voter_window_s=1)
GATE_BOUNDS = {
    "the-same-settings": SAME_SETTINGS,
    "the-holder-has-a-longer-window": LONGER_WINDOW,
    "reordered-answers": SAME_SETTINGS._replace(answers_under_way=2),
}
LARGE_BOUNDS = {
    "finer-time": Bound(holder_window_s=4, voter_window_s=4, answers_under_way=2, voter_rates=(0.5, 1, 1.5)),
}
WEAKER_RULES = {
    "a voter does not wait for the lease": (Rule(waits_for_the_lease=False), SAME_SETTINGS),
    "the lease is no longer than the window": (Rule(allows_for_drift=False), SAME_SETTINGS),
    "a voter ignores the window that the holder has announced": (Rule(respects_a_longer_window=False), LONGER_WINDOW),
    "a voter takes an unknown window for its own": (Rule(allows_for_an_unknown_window=False), LONGER_WINDOW),
    "a voter does not wait after a restart": (Rule(waits_after_a_restart=False), SAME_SETTINGS),
    "a voter does not wait after it has adopted a roster": (Rule(waits_after_a_new_roster=False), SAME_SETTINGS),
    "a voter answers while its grant is being written": (Rule(mutes_until_the_disk=False), SAME_SETTINGS),
    "the holder counts from the arrival of an answer": (Rule(dates_from_the_sending=False), SAME_SETTINGS),
    "the holder counts an answer before it has read the voter": (Rule(reads_what_the_voter_had=False), SAME_SETTINGS),
    "not promised: the voter's clock is too fast": (Rule(drift_is_bounded=False), SAME_SETTINGS),
    "not promised: the holder's clock stops in a freeze": (Rule(clock_runs_in_a_freeze=False), SAME_SETTINGS),
    "not promised: a voter has not met a holder whose window is longer than any preset's": (
        Rule(has_met_a_holder_beyond_the_presets=False),
        BEYOND_THE_PRESETS,
    ),
    "not promised: the holder freezes behind the gate": (Rule(sends_at_the_gate=False), SAME_SETTINGS),
}


class Holder(NamedTuple):
    """The holder's `Peer` for the voter. The times are on the holder's clock."""

    echoed: float = LONG_AGO
    contact: float = LONG_AGO
    is_behind: bool = False
    has_passed_gate: bool = False


class Voter(NamedTuple):
    """What the voter has in memory. Only `their_sent` is on the holder's clock."""

    started: float = LONG_AGO
    adopted_at: float = LONG_AGO
    beat_at: float = LONG_AGO
    their_sent: float = LONG_AGO
    is_writing: bool = False
    is_muting: bool = False
    is_of_later_roster: bool = False


class Answer(NamedTuple):
    echo: float
    reports_grant: bool


class State(NamedTuple):
    holder: Holder = Holder()
    voter: Voter = Voter()
    answers: tuple = ()
    is_superseded: bool = False
    """The voter's grant to the successor is on disk."""


@cache
def settings_of(window_s):
    """Return settings with this window, and with a lease that is barely long enough for `Settings` to accept it."""
    lease_s = window_s * (1 + RATE_ERROR) + 0.25
    return Settings(contact_window_s=window_s, suspicion_s=lease_s, grace_s=0, clock_rate_error_max=RATE_ERROR)


def contested_task():
    """Return the task as the holder and the voter know it: both have granted epoch 1, and epoch 2 is claimed."""
    log = appended(EMPTY, Claim(key=TASK, stamp=0, author="successor", epoch=2, incarnation=1))
    for member in (HOLDER, VOTER):
        grant = Grant(
            key=TASK,
            stamp=0,
            author=member.name,
            epoch=1,
            claimant=HOLDER.name,
            incarnation=HOLDER.incarnation,
            journal=JOURNAL,
            roster=VERSION.number,
            over=0,
        )
        log = appended(log, grant)
    return task_state((log,))


# What the product does in a state


@cache
def may_act(bound, contact):
    """Whether the holder's gate is open now. Reading the successor's grant could only close it, so it never does."""
    peers = [peer_of(VOTER, contact=contact)]
    settings = settings_of(bound.holder_window_s)
    holder = Replica(HOLDER, rosters=ROSTERS, task=contested_task(), peers=peers, settings=settings)
    holder.majority.tick()
    return holder.now < holder.majority.until(SimpleNamespace(task=TASK, epoch=1))


@cache
def after_answer(rule, holder, answer):
    peer = peer_of(VOTER, echoed=holder.echoed, confirmed=holder.echoed, contact=holder.contact)
    if holder.is_behind:
        peer.behind.add(VOTER_CLIENT)
    echo = answer.echo if rule.dates_from_the_sending else 0.0
    read = {VOTER_CLIENT: 1} if answer.reports_grant and rule.reads_what_the_voter_had else {}
    peer.heartbeat(Heartbeat(sent=0.0, echo=echo, view=0, digest=b"", read=read), mine={}, now=0.0)
    return holder._replace(echoed=peer.echoed, contact=peer.contact, is_behind=bool(peer.behind))


@cache
def after_vote(rule, bound, voter):
    """Return the voter after it has granted the successor's claim, or None if it refuses."""
    must_have_met = rule.has_met_a_holder_beyond_the_presets and bound.holder_window_s > UNKNOWN_WINDOW_S
    has_met = must_have_met or voter.beat_at > LONG_AGO
    window_s = bound.holder_window_s if has_met else None
    if not (rule.respects_a_longer_window and rule.allows_for_drift and (has_met or rule.allows_for_an_unknown_window)):
        window_s = 0.0
    peers = [] if window_s is None else [peer_of(HOLDER, beat_at=voter.beat_at, contact_window_s=window_s)]
    settings = settings_of(bound.voter_window_s)
    replica = Replica(VOTER, rosters=ROSTERS, task=contested_task(), peers=peers, settings=settings)
    replica.voting._started = voter.started
    replica.electorate.adopted_at = voter.adopted_at
    if not rule.allows_for_drift:
        replica.electorate.lease_s = settings.contact_window_s
    if not rule.waits_for_the_lease:
        replica.membership.proved.add(HOLDER)
    if replica.vote() is None:
        return None
    return voter._replace(is_writing=True, is_muting=rule.mutes_until_the_disk and replica.voting.mutes(HOLDER))


# The moves


def aged(time, by_s, *, matters_s):
    return time - by_s if time - by_s > -matters_s else LONG_AGO


def after_time(bound, state, *, holder_s, voter_s):
    """Return the state after each clock has advanced by so much."""
    window_s = bound.holder_window_s
    lease_s = settings_of(max(window_s, bound.voter_window_s)).suspicion_s
    holder = state.holder._replace(
        echoed=aged(state.holder.echoed, holder_s, matters_s=window_s),
        contact=aged(state.holder.contact, holder_s, matters_s=window_s),
    )
    voter = state.voter._replace(
        started=aged(state.voter.started, voter_s, matters_s=lease_s),
        adopted_at=aged(state.voter.adopted_at, voter_s, matters_s=lease_s),
        beat_at=aged(state.voter.beat_at, voter_s, matters_s=lease_s),
        their_sent=aged(state.voter.their_sent, holder_s, matters_s=window_s),
    )
    answers = {one._replace(echo=aged(one.echo, holder_s, matters_s=window_s)) for one in state.answers}
    return state._replace(holder=holder, voter=voter, answers=tuple(sorted(answers)))


def clock_moves(rule, bound, state):
    rates = bound.voter_rates if rule.drift_is_bounded else (*bound.voter_rates, TOO_FAST)
    for rate in rates:
        yield f"1 s passes, and {rate} s for the voter", after_time(bound, state, holder_s=1, voter_s=rate)
    if not rule.clock_runs_in_a_freeze:
        yield "1 s passes for the voter alone", after_time(bound, state, holder_s=0, voter_s=1)


def holder_moves(rule, bound, state):
    for answer in state.answers:
        rest = tuple(other for other in state.answers if other != answer)
        holder = after_answer(rule, state.holder, answer)
        yield "the holder reads an answer", state._replace(holder=holder, answers=rest)
        yield "an answer is lost", state._replace(answers=rest)
    if not rule.sends_at_the_gate and may_act(bound, state.holder.contact):
        yield "a request passes the gate", state._replace(holder=state.holder._replace(has_passed_gate=True))


def voter_moves(rule, bound, state):
    voter = state.voter
    for age_s in range(bound.holder_window_s):
        heard = voter._replace(beat_at=0, their_sent=max(voter.their_sent, -age_s))
        yield f"the voter reads a heartbeat that is {age_s} s old", state._replace(voter=heard)

    may_answer = voter.their_sent > LONG_AGO and not voter.is_muting and not voter.is_of_later_roster
    if may_answer and len(state.answers) < bound.answers_under_way:
        answers = {*state.answers, Answer(echo=voter.their_sent, reports_grant=state.is_superseded)}
        yield "the voter answers", state._replace(answers=tuple(sorted(answers)))

    if voter.is_writing:
        on_disk = voter._replace(is_writing=False, is_muting=False)
        yield "the voter has its grant on disk", state._replace(voter=on_disk, is_superseded=True)
    elif not state.is_superseded and (granting := after_vote(rule, bound, voter)) is not None:
        yield "the voter grants the successor's claim", state._replace(voter=granting)

    since = 0 if rule.waits_after_a_restart else LONG_AGO
    restarted = Voter(started=since, adopted_at=since, is_of_later_roster=voter.is_of_later_roster)
    yield "the voter restarts", state._replace(voter=restarted)

    if not state.is_superseded:
        newcomer = Voter(adopted_at=0 if rule.waits_after_a_new_roster else LONG_AGO, is_of_later_roster=True)
        yield "the voter hands over to a voter of a later roster", state._replace(voter=newcomer)


def moves(rule, bound, state):
    yield from clock_moves(rule, bound, state)
    yield from holder_moves(rule, bound, state)
    yield from voter_moves(rule, bound, state)


# The checks


def violation(bound, state):
    if state.is_superseded and may_act(bound, state.holder.contact):
        return "the holder and its successor may both act"
    if state.is_superseded and state.holder.has_passed_gate:
        return "the holder's request leaves after its successor may act"
    return None


def goals(bound):
    def has_old_answer(state):
        return state.voter.is_writing and any(not answer.reports_grant for answer in state.answers)

    yield "the holder may act", lambda state: may_act(bound, state.holder.contact)
    yield "the successor is granted while an answer to the holder is under way", has_old_answer
    yield "the superseded holder reads a fresh answer", lambda state: state.holder.is_behind
    yield "a later roster grants the successor", lambda state: state.is_superseded and state.voter.is_of_later_roster


def explore(rule, bound):
    return search(
        State(),
        lambda state: moves(rule, bound, state),
        lambda state: violation(bound, state),
        goals=goals(bound),
    )

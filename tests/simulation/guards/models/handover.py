"""An exhaustive model of how the right to grant passes from one roster to the next. It checks two invariants.

1. The majorities of two rosters never can both grant, before, during or after a change.
2. A voter that is active in a roster has read a grant of each claim that an earlier roster has decided. It therefore
   refuses that epoch to any other claimant, by the rule that `voting.py` checks, and waits for the holder's lease.

A bound lists the rosters in their order. Each is offered from the start, and no other is: `ballots.py` shows that a
number has one roster. One claim stands for all. The first voter that grants it fixes the roster under which it counts.

    Move          Stands for                                                Who decides
    accepts       `Electorate.tick`, `roster.as_acceptor` and `as_witness`  the product's `Electorate`
    is active     `Electorate.tick` and `_has_read_all`                     the product's `Electorate`
    grants        `Voting._scan_task`                                       the product's `Electorate.votes`

Before each move, `Electorate.changed` adopts a roster from any prefixes of the logs, as `logs.py` explains. A replica
learns of a grant as late as it can: only from a voter with which it is in contact (`Electorate.contact`), and only if
that voter knew of the grant when it wrote the last entry that has been read. A restart needs no move, since what a
replica had read is on its disk before the entry that vouches for it. A voter that loses its disk just stops moving.

Left out: an acceptance of a roster that loses, the first roster, merged meshes, compaction of old versions, the
tie-breaker (`pairs/model.py`) and `recovery.py`.
"""

from contextlib import nullcontext
from functools import cache
from itertools import combinations
from typing import NamedTuple
from unittest.mock import patch

from tests.simulation.exhaustive import search
from tests.simulation.guards.models.logs import EMPTY, appended, put, readings, roster_entry, roster_states, written
from tests.simulation.guards.models.replica import JOURNAL, Replica, activation, peer_of, version_of

from actonce.core.ownership import Member
from actonce.guards import roster
from actonce.guards.roster import Step

NAMES = "abcd"
JUST_NOW = 1.0
"""A time of contact that is later than the reading of the entries, which a `Replica` does at time 0."""


class Rule(NamedTuple):
    stops_when_it_accepts: bool = True
    changes_one_voter: bool = True
    reads_before_it_is_active: bool = True
    reads_a_majority: bool = True


class Bound(NamedTuple):
    rosters: tuple

    @property
    def versions(self):
        return [version_of(number, names) for number, names in enumerate(self.rosters, start=1)]


GROWING = Bound(("ab", "abc"))
SHRINKING = Bound(("abc", "ab"))
GATE_BOUNDS = {
    "a-voter-is-added": GROWING,
    "a-voter-is-removed": SHRINKING,
    "the-vote-moves": Bound(("a", "ab", "b")),
    "one-of-two-is-replaced": Bound(("ab", "abc", "bc")),
    "a-fourth-voter": Bound(("abc", "abcd")),
    "a-voter-returns": Bound(("abc", "ab", "abc")),
}
LARGE_BOUNDS = {
    "one-of-three-is-replaced": Bound(("abc", "bc", "bcd")),
}
WEAKER_RULES = {
    "a voter goes on granting after it has accepted": (Rule(stops_when_it_accepts=False), GROWING),
    "a voter is active without reading": (Rule(reads_before_it_is_active=False), GROWING),
    "a voter is active after reading one earlier voter": (Rule(reads_a_majority=False), SHRINKING),
    # Either of these two rules keeps the first invariant without the other.
    "two voters change at once, and go on granting after they have accepted": (
        Rule(stops_when_it_accepts=False, changes_one_voter=False),
        Bound(("ab", "c")),
    ),
}


class State(NamedTuple):
    logs: tuple
    informed_at: tuple
    """For each replica, how long its log was when it learned of a grant, or None if it knows of none."""
    granters: frozenset = frozenset()
    granted_under: roster.Version | None = None


class Options(NamedTuple):
    """What a replica may do."""

    grants_under: dict
    """The versions under which it may grant, as keys."""
    writes: dict
    """As keys, each entry that it may write, with the index and the read length of each log that it vouches for."""


@cache
def common_log(bound):
    """Return the entries that everybody has read: the first roster's activations, and an offer of each later one."""
    first, *later = bound.versions
    log = EMPTY
    for voter in first.voters:
        log = appended(log, roster_entry(activation(first), voter))
    for version in later:
        offer = Step(version.number, "offer", (1, "proposer"), version.voters)
        log = appended(log, roster_entry(offer, ("proposer", JOURNAL)))
    return log


# What the product does with the entries that it has read


def replica_of(rule, bound, index, reading, contacts):
    peers = [peer_of(Member(NAMES[other], 1), contact=JUST_NOW) for other in contacts]
    replica = Replica(Member(NAMES[index], 1), rosters=roster_states((common_log(bound), *reading)), peers=peers)
    electorate = replica.electorate
    if not rule.stops_when_it_accepts:
        electorate.closed = frozenset()
    if not rule.reads_before_it_is_active:
        electorate._has_read = lambda step: True
    if not rule.reads_a_majority and (earlier := electorate.before(electorate.version)) is not None:
        vars(earlier)["majority"] = 1
        electorate.before = lambda version: earlier
    return replica


def next_entry(rule, replica):
    """Return the first entry that a tick writes, or None. The later ones follow in other moves."""
    with nullcontext() if rule.changes_one_voter else patch.object(roster, "is_one_step", return_value=True):
        replica.electorate.tick()
    return next(iter(replica.ledger.written), None)


@cache
def options_after(rule, bound, index, reading):
    """Return what a replica may do after it has read exactly this."""
    electorate = replica_of(rule, bound, index, reading, contacts=()).electorate
    options = Options(grants_under={electorate.version: None} if electorate.votes else {}, writes={})
    # Contact matters only for an activation, and only with a replica that has written something.
    awaits_activation = electorate.me in electorate.version.voters and not electorate.is_active
    others = [other for other, log in enumerate(reading) if other != index and log.entries and awaits_activation]
    for count in range(len(others) + 1):
        for contacts in combinations(others, count):
            entry = next_entry(rule, replica_of(rule, bound, index, reading, contacts))
            if entry is not None:
                options.writes[entry, tuple((other, len(reading[other].entries)) for other in contacts)] = None
    return options


@cache
def options_of(rule, bound, index, logs):
    """Return what a replica may do after it has read any prefixes of these logs."""
    options = Options(grants_under={}, writes={})
    for reading in readings(logs, index):
        after_reading = options_after(rule, bound, index, reading)
        options.grants_under.update(after_reading.grants_under)
        options.writes.update(after_reading.writes)
    return options


# The moves


def informed(state, index):
    """Return the state in which this replica knows of a grant."""
    if state.informed_at[index] is not None:
        return state
    return state._replace(informed_at=put(state.informed_at, index, len(state.logs[index].entries)))


def knew_of_grant(state, index, length):
    """Whether a replica knew of a grant when it wrote the entry that gave its log this length."""
    informed_at = state.informed_at[index]
    return informed_at is not None and informed_at < length


def describe(name, entry, sources):
    if entry.act == "accept":
        return f"{name} accepts roster {entry.key}"
    read = " and ".join(NAMES[other] for other, _ in sources)
    return f"{name} is active in roster {entry.key}, having read {read or 'nobody else'}"


def moves(rule, bound, state):
    for index in range(len(state.logs)):
        name = NAMES[index]
        options = options_of(rule, bound, index, state.logs)
        for version in options.grants_under:
            if state.granted_under in (None, version):
                after = informed(state, index)._replace(granters=state.granters | {name}, granted_under=version)
                yield f"{name} grants the claim under roster {version.number}", after
        for entry, sources in options.writes:
            learns = any(knew_of_grant(state, other, length) for other, length in sources)
            before = informed(state, index) if learns else state
            yield describe(name, entry, sources), before._replace(logs=written(state.logs, index, entry))


# The checks


def granting_versions(rule, bound, state):
    """Return the numbers of the rosters of which a majority may grant."""
    voters = [options_of(rule, bound, index, state.logs).grants_under for index in range(len(state.logs))]
    return [one.number for one in bound.versions if sum(one in versions for versions in voters) >= one.majority]


def is_decided(state):
    return state.granted_under is not None and len(state.granters) >= state.granted_under.majority


def later_activations(state):
    """Yield the index, the length of the log and the entry of each activation in a later roster than the claim's."""
    for index, log in enumerate(state.logs):
        for length, entry in enumerate(log.entries, start=1):
            if entry.act == "active" and int(entry.key) > state.granted_under.number:
                yield index, length, entry


def violation(rule, bound, state):
    if len(numbers := granting_versions(rule, bound, state)) > 1:
        return f"majorities of rosters {numbers[0]} and {numbers[1]} may both grant"
    for index, length, entry in later_activations(state) if is_decided(state) else ():
        if not knew_of_grant(state, index, length):
            return f"{entry.author} is active in roster {entry.key}, and has not read a claim that is decided"
    return None


def goals(rule, bound):
    last = len(bound.rosters)

    def is_handed_over(state):
        is_first = is_decided(state) and state.granted_under.number == 1
        return is_first and granting_versions(rule, bound, state) == [last]

    yield "the last roster may grant after the first has decided a claim", is_handed_over
    yield "the last roster decides a claim", lambda state: is_decided(state) and state.granted_under.number == last


def explore(rule, bound):
    replicas = len(set("".join(bound.rosters)))
    return search(
        State(logs=(EMPTY,) * replicas, informed_at=(None,) * replicas),
        lambda state: moves(rule, bound, state),
        lambda state: violation(rule, bound, state),
        goals=goals(rule, bound),
    )

"""An exhaustive model of the Paxos instance that decides a roster. It checks that each number has one roster.

The voters of version 1 decide version 2. Each proposer wants to remove a different voter, and one that is back with a
new disk wants to remove its earlier self. A roster is *decided* if any replica could adopt it, from any prefixes of
the logs. There are no timeouts, so a proposer may give its ballot up at any time.

    Move              Stands for                                   Who decides what is written
    proposes          `Electorate._propose`, when a ballot ends    the product's `roster.highest_ballot`
    offers            `Electorate._propose`, during a ballot       the product's `roster.as_proposer`
    promises, accepts `Electorate.tick`                            the product's `roster.as_acceptor`
    loses its disk    a start with a new journal                   the model

The check calls `roster.decided`, and `logs.py` says how messages are lost, delayed and reordered. A restart needs no
move, since these functions read nothing but the logs, and a proposer that forgets its ballot only stops using it.

A ballot names its proposer, but not that proposer's journal. So a replica with a new disk could open a ballot of its
earlier self again, and be given the old promises. `Electorate.has_majority` prevents that: a proposer has read all that
a majority had written when it started, and one of those has promised.

Assumed: a disk keeps what it has confirmed, or the replica gets a new journal id. One process has a name at a time.
Left out: the first roster, late acceptances (`handover.py`), the tie-breaker (`pairs/model.py`), and `recovery.py`,
which overrides the decision on an operator's word. The bounds have two ballots, since three make too many states. So
no proposer ever has to choose between two rosters that were accepted in different earlier ballots.
"""

from dataclasses import replace
from functools import cache
from itertools import combinations
from typing import NamedTuple

from tests.simulation.exhaustive import search
from tests.simulation.guards.models.logs import EMPTY, put, readings, roster_entry, roster_states, written
from tests.simulation.guards.models.replica import JOURNAL, NEW_JOURNAL, version_of

from actonce.guards import roster
from actonce.guards.roster import Step
from actonce_crdt import RosterState

NEXT = 2
"""The number of the version that is being decided."""


class Rule(NamedTuple):
    keeps_its_promise: bool = True
    offers_what_was_accepted: bool = True
    offers_after_a_majority: bool = True
    new_disk_is_new_voter: bool = True
    reads_before_it_proposes: bool = True


class Bound(NamedTuple):
    voters: str
    proposers: str
    ballots: int
    may_lose_disk: str = ""
    """One of these replicas may lose its disk, once."""


TWO_PROPOSERS = Bound(voters="abc", proposers="ab", ballots=2)
LOST_PROPOSER = Bound(voters="abc", proposers="a", ballots=2, may_lose_disk="a")
GATE_BOUNDS = {
    "two-proposers": TWO_PROPOSERS,
    "a-proposer-loses-its-disk": LOST_PROPOSER,
}
LARGE_BOUNDS = {
    "any-disk-is-lost": Bound(voters="abc", proposers="ab", ballots=2, may_lose_disk="abc"),
}
WEAKER_RULES = {
    "a voter accepts below its promise": (Rule(keeps_its_promise=False), TWO_PROPOSERS),
    "a proposer ignores what was accepted": (Rule(offers_what_was_accepted=False), TWO_PROPOSERS),
    "a proposer offers after one promise": (Rule(offers_after_a_majority=False), TWO_PROPOSERS),
    "a replica with a new disk votes in its old place": (Rule(new_disk_is_new_voter=False), LOST_PROPOSER),
    "a replica with a new disk proposes before it has read a majority": (
        Rule(reads_before_it_proposes=False),
        LOST_PROPOSER,
    ),
}


class State(NamedTuple):
    logs: tuple
    """The log of each replica, and then the log of a lost disk, which others may still read."""
    newcomer: int | None = None
    """The index of the replica that has a new disk."""
    lengths_at_loss: tuple = ()
    """How long each replica's log was when the newcomer started."""


def names_of(voters):
    return "".join(name for name, _ in voters)


def wish_of(bound, index, *, is_newcomer):
    """Return the voters that a proposer wants. It drops the voter before it, or with a new disk its earlier self."""
    unwanted = bound.voters[index if is_newcomer else index - 1]
    return version_of(NEXT, bound.voters.replace(unwanted, "")).voters


# What the product does with the entries that it has read


@cache
def acceptor_step(rule, bound, me, reading):
    version = version_of(1, bound.voters)
    rosters = roster_states(reading)
    step = roster.as_acceptor(rosters, version, me)
    if not rule.keeps_its_promise and rosters:
        others = tuple(entry for entry in rosters[str(NEXT)].steps if entry.act != "promise")
        careless = roster.as_acceptor({str(NEXT): RosterState(others)}, version, me)
        if careless is not None and careless.act == "accept":
            return careless
    return step


@cache
def offer(rule, bound, ballot, wish, reading):
    version = version_of(1, bound.voters)
    if not rule.offers_after_a_majority:
        vars(version)["majority"] = 1
    step = roster.as_proposer(roster_states(reading), version, ballot, wish)
    if step is not None and not rule.offers_what_was_accepted:
        return replace(step, voters=wish)
    return step


# The moves


def has_read_majority(bound, state, reading):
    """Whether the newcomer has read all that a majority of the other voters had written when it started."""
    others = (index for index in range(len(bound.voters)) if index != state.newcomer)
    read = sum(len(reading[index].entries) >= state.lengths_at_loss[index] for index in others)
    return read >= version_of(1, bound.voters).majority


def steps_of(rule, bound, state, index, me):
    """Yield each step that a replica may write now, or None."""
    name, journal = me
    is_newcomer = index == state.newcomer
    wish = wish_of(bound, index, is_newcomer=is_newcomer)
    own_ballots = [entry.ballot for entry in state.logs[index].entries if entry.act == "propose"]
    ballots_so_far = sum(entry.act == "propose" for log in state.logs for entry in log.entries)
    may_propose = name in bound.proposers and ballots_so_far < bound.ballots
    must_read = is_newcomer and rule.reads_before_it_proposes
    for reading in readings(state.logs, index):
        if may_propose and (not must_read or has_read_majority(bound, state, reading)):
            yield Step(NEXT, "propose", (roster.highest_ballot(roster_states(reading), NEXT) + 1, name))
        if own_ballots:
            yield offer(rule, bound, own_ballots[-1], wish, reading)
        if journal == JOURNAL:  # the roster lists no other journal
            yield acceptor_step(rule, bound, me, reading)


def describe(name, step):
    number, proposer = step.ballot
    names = names_of(step.voters)
    match step.act:
        case "propose":
            return f"{name} opens ballot {number}{proposer}"
        case "promise":
            return f"{name} promises ballot {number}{proposer}, having accepted {names or 'nothing'}"
        case _:
            return f"{name} {step.act}s {names} in ballot {number}{proposer}"


def moves(rule, bound, state):
    for index, name in enumerate(bound.voters):
        me = (name, NEW_JOURNAL if index == state.newcomer and rule.new_disk_is_new_voter else JOURNAL)
        for step in dict.fromkeys(steps_of(rule, bound, state, index, me)):
            if step is not None:
                yield describe(name, step), state._replace(logs=written(state.logs, index, roster_entry(step, me)))
        if name in bound.may_lose_disk and state.newcomer is None:
            logs = (*put(state.logs, index, EMPTY), state.logs[index])
            lengths = tuple(len(log.entries) for log in state.logs)
            yield f"{name} loses its disk", State(logs, newcomer=index, lengths_at_loss=lengths)


# The checks


@cache
def decisions(voters, logs):
    """Return the names in each roster that is decided in these logs, or in any prefixes of them."""
    version = roster.decided(roster_states(logs), version_of(1, voters))
    found = set() if version is None else {names_of(version.voters)}
    for index, log in enumerate(logs):
        if log.shorter is not None:
            found |= decisions(voters, put(logs, index, log.shorter))
    return found


def offers(state):
    return [entry for log in state.logs for entry in log.entries if entry.act == "offer"]


def violation(bound, state):
    if len(decided := decisions(bound.voters, state.logs)) > 1:
        return f"roster {NEXT} is decided as {' and as '.join(sorted(decided))}"
    # Paxos relies on this. If it fails, one more ballot than a small bound has is enough to decide two rosters.
    for first, second in combinations(offers(state), 2):
        if first.ballot == second.ballot and first.voters != second.voters:
            return f"one ballot offers {names_of(first.voters)} and {names_of(second.voters)}"
    return None


def goals(bound):
    def has_inherited_offer(state):
        authors = {entry.voter for entry in offers(state)}
        return len(authors) > len({entry.voters for entry in offers(state)})

    for name in bound.proposers:
        wish = names_of(wish_of(bound, bound.voters.index(name), is_newcomer=False))
        yield f"the wish of {name} is decided", lambda state, wish=wish: wish in decisions(bound.voters, state.logs)
    yield "a proposer completes the change of another", has_inherited_offer


def explore(rule, bound):
    return search(
        State(logs=(EMPTY,) * len(bound.voters)),
        lambda state: moves(rule, bound, state),
        lambda state: violation(bound, state),
        goals=goals(bound),
    )

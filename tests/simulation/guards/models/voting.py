"""An exhaustive model of the votes on one task. It checks that each epoch is decided for at most one claimant.

An epoch is *decided* if any replica could count a majority for it, from any prefixes of the logs. Ownership is left
out, so a claimant may claim at any time. Time is left out too: any holder's lease may have ended, or not.

    Move                  Stands for                                  Who decides what is written
    claims                `Claims._write`                             the product's `next_epoch`
    grants                `Voting.changed`, `_vote` and `_refusal`    the product's `Voting`
    releases              `Majority._release`                         the model, at any time
    restarts              a crash, and the next incarnation           the model
    counts and crashes    a crash while `Voting.writing` has a grant  the product's `Majority.decided`
    loses its disk        a start with a new journal                  the model

The check calls `Majority.decided`, and `logs.py` says how messages are lost, delayed and reordered.

Assumed: a disk keeps what it has confirmed, or the replica gets a new journal id.
Left out: roster changes (`handover.py`), retries, unloaded and forgotten tasks, delegation, the order of a
conversation's turns, and the implied grants of members that lack the guard.
"""

from functools import cache
from itertools import combinations
from typing import NamedTuple

from msgspec.structs import replace
from tests.simulation.exhaustive import search
from tests.simulation.guards.models.logs import (
    EMPTY,
    TASK,
    appended,
    put,
    readings,
    roster_entry,
    roster_states,
    task_state,
    written,
)
from tests.simulation.guards.models.replica import JOURNAL, NEW_JOURNAL, Replica, activation, peer_of, version_of

from actonce.core.ownership import Member, View, next_epoch
from actonce.guards.voting import holder
from actonce_crdt import Claim, Grant, Release
from actonce_crdt.task import absorb

MUCH_LATER = 1_000.0
"""A time at which each lease has ended, unless its holder has just been heard."""


class Rule(NamedTuple):
    obeys_its_own_grant: bool = True
    needs_more_than_half: bool = True
    sends_after_the_disk: bool = True
    counts_after_the_disk: bool = True
    new_disk_is_new_voter: bool = True


class Bound(NamedTuple):
    voters: str
    claimants: str
    epochs: int
    crashes: int = 0
    releases: bool = False


ONE_CRASH = Bound(voters="abc", claimants="ab", epochs=1, crashes=1)
FOUR_VOTERS = Bound(voters="abcd", claimants="ab", epochs=1)
GATE_BOUNDS = {
    "a-crash": ONE_CRASH,
    "four-voters": FOUR_VOTERS,
    "two-epochs": Bound(voters="abc", claimants="ab", epochs=2),
    "releases": Bound(voters="abc", claimants="ab", epochs=1, releases=True),
}
LARGE_BOUNDS = {
    "two-crashes": Bound(voters="abc", claimants="ab", epochs=1, crashes=2),
    "five-voters": Bound(voters="abcde", claimants="abc", epochs=1),
    "two-epochs-and-a-crash": Bound(voters="abc", claimants="ab", epochs=2, crashes=1),
    "two-epochs-with-releases": Bound(voters="abc", claimants="ab", epochs=2, releases=True),
}
WEAKER_RULES = {
    "a voter grants an epoch twice": (Rule(obeys_its_own_grant=False), ONE_CRASH),
    "half of the voters are enough": (Rule(needs_more_than_half=False), FOUR_VOTERS),
    "a grant is sent before it is on disk": (Rule(sends_after_the_disk=False), ONE_CRASH),
    "a claimant counts its own grant before it is on disk": (Rule(counts_after_the_disk=False), ONE_CRASH),
    "a replica with a new disk votes in its old place": (Rule(new_disk_is_new_voter=False), ONE_CRASH),
}


class Process(NamedTuple):
    member: Member
    journal: str = JOURNAL


class State(NamedTuple):
    processes: tuple
    logs: tuple
    """The log of each process, and then the logs that their authors have lost but others may still read."""
    counted: frozenset = frozenset()
    """The claimant and epoch of each decision that only a crashed process has seen."""


@cache
def founded(voters):
    """Return the rosters of a mesh in which these voters are active."""
    version = version_of(1, voters)
    entries = (roster_entry(activation(version), voter) for voter in version.voters)
    return roster_states(tuple(appended(EMPTY, entry) for entry in entries))


def replica_of(bound, process, task):
    return Replica(process.member, journal=process.journal, rosters=founded(bound.voters), task=task)


# What the product does with the state of the task


@cache
def grants_of(rule, bound, process, task):
    """Return the grants that a voter may write, depending on whose leases are still running."""
    me = process.member
    if not rule.obeys_its_own_grant:
        task = replace(task, grants=tuple(grant for grant in task.grants if grant.author != me.name))
    holders = sorted({holder(grant) for grant in task.grants} - {me})
    grants = {}
    for count in range(len(holders) + 1):
        for heard in combinations(holders, count):
            voter = replica_of(bound, process, task)
            voter.now = MUCH_LATER
            for member in heard:
                voter.membership.peers[member.name] = peer_of(member, beat_at=MUCH_LATER)
            grants[voter.vote()] = None
    return [grant for grant in grants if grant is not None]


@cache
def decision(rule, bound, task):
    """Return the claimant and the epoch that have a majority, or None."""
    observer = replica_of(bound, Process(Member("observer", 1)), task)
    if not rule.needs_more_than_half:
        vars(observer.electorate.version)["majority"] = len(bound.voters) // 2
    return observer.majority.decided(task)


@cache
def decision_before_the_disk(rule, bound, process, task, grant):
    """Return the decision that a voter sees while this grant of its own is on its way to the disk, or None."""
    voter = replica_of(bound, process, task)
    if rule.counts_after_the_disk:
        voter.voting.writing[TASK] = voter.ledger.clock_after_write
    return voter.majority.decided(absorb(task, grant))


@cache
def known_tasks(logs, reader):
    """Return each state of the task that the replica with this index may know."""
    return list(dict.fromkeys(map(task_state, readings(logs, reader))))


# The moves


def writes(rule, bound, state, index):
    """Yield a label and an entry for each thing that a process may write now."""
    process = state.processes[index]
    name, incarnation = process.member.name, process.member.incarnation
    log = state.logs[index].entries
    for task in known_tasks(state.logs, index):
        epoch = next_epoch(View(0, frozenset()), task.epoch)
        if name in bound.claimants and epoch <= bound.epochs:
            claim = Claim(key=TASK, stamp=0, author=name, epoch=epoch, incarnation=incarnation)
            yield f"{name} claims epoch {epoch}", claim
        for grant in grants_of(rule, bound, process, task):
            # `over` only tells the claimant what to read. Without it, fewer states differ.
            entry = replace(grant, stamp=len(log), over=0)
            if not has_just_granted(log, entry):
                yield f"{name} grants epoch {grant.epoch} to {grant.claimant}", entry
    claimed = [entry.epoch for entry in log if isinstance(entry, Claim) and entry.incarnation == incarnation]
    if bound.releases and claimed:
        release = Release(key=TASK, stamp=0, author=name, epoch=max(claimed), incarnation=incarnation)
        if release not in log:
            yield f"{name} releases epoch {release.epoch}", release


def has_just_granted(log, grant):
    """Whether the grant repeats the last entry. Only a voter that ignores its own grants would do that for ever."""
    return bool(log) and isinstance(log[-1], Grant) and replace(log[-1], stamp=grant.stamp) == grant


def crashes(rule, bound, state, index):
    process = state.processes[index]
    name = process.member.name
    log = state.logs[index]
    successor = process._replace(member=Member(name, process.member.incarnation + 1))
    restarted = state._replace(processes=put(state.processes, index, successor))
    yield f"{name} restarts", restarted

    for task in known_tasks(state.logs, index):
        for grant in grants_of(rule, bound, process, task):
            decided = decision_before_the_disk(rule, bound, process, task, grant)
            if decided is not None and decided not in decisions(rule, bound, state):
                label = f"{name} counts its unwritten grant of epoch {grant.epoch} to {grant.claimant}, and crashes"
                yield label, restarted._replace(counted=state.counted | {decided})

    if not rule.sends_after_the_disk and log.entries:
        logs = (*put(state.logs, index, log.shorter), log)
        yield f"{name} restarts without the last entry that it has sent", restarted._replace(logs=logs)

    newcomer = successor._replace(journal=NEW_JOURNAL if rule.new_disk_is_new_voter else JOURNAL)
    logs = (*put(state.logs, index, EMPTY), log)
    yield f"{name} loses its disk", state._replace(processes=put(state.processes, index, newcomer), logs=logs)


def moves(rule, bound, state):
    crashes_so_far = sum(process.member.incarnation - 1 for process in state.processes)
    for index in range(len(state.processes)):
        for label, entry in dict.fromkeys(writes(rule, bound, state, index)):
            yield label, state._replace(logs=written(state.logs, index, entry))
        if crashes_so_far < bound.crashes:
            yield from crashes(rule, bound, state, index)


# The checks


@cache
def logged_decisions(rule, bound, logs):
    return {decision(rule, bound, task) for task in known_tasks(logs, None)} - {None}


def decisions(rule, bound, state):
    return logged_decisions(rule, bound, state.logs) | state.counted


def process_name(member):
    return member.name if member.incarnation == 1 else f"process {member.incarnation} of {member.name}"


def violation(rule, bound, state):
    for (first, epoch), (second, other_epoch) in combinations(sorted(decisions(rule, bound, state)), 2):
        if epoch == other_epoch:
            return f"epoch {epoch} is decided for {process_name(first)} and for {process_name(second)}"
    return None


def goals(rule, bound):
    def winners(state):
        return {member for member, _ in decisions(rule, bound, state)}

    def is_vote_split(state):
        grants = task_state(state.logs).grants
        return len({holder(grant) for grant in grants}) > len({grant.epoch for grant in grants})

    yield "a claim is decided", winners
    yield "a claim is decided although the vote is split", lambda state: winners(state) and is_vote_split(state)
    if bound.epochs > 1:
        yield "a successor is decided", lambda state: len(winners(state)) > 1
    if bound.crashes:
        yield "a restarted claimant is decided", lambda state: any(one.incarnation > 1 for one in winners(state))


def explore(rule, bound):
    processes = tuple(Process(Member(name, 1)) for name in bound.voters)
    return search(
        State(processes, logs=(EMPTY,) * len(processes)),
        lambda state: moves(rule, bound, state),
        lambda state: violation(rule, bound, state),
        goals=goals(rule, bound),
    )

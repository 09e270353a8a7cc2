"""Explains the state of `guard="majority"` to an operator: the roster, its health, and who waits for votes. Read-only.

A task of a *guarded* kind starts only after a majority of the *voters* has granted a replica's claim. The *roster* is
the set of voters, and each change makes a new `roster.Version` of it. A voter is a pair of a replica's name and the id
of its journal, so a replica that loses its data folder loses its vote. The names given with `--roster` are *declared*.
The *autopilot* adapts the roster as replicas come and go, but adds no replica whose vote an operator has taken.

Three properties of `Electorate` look alike:

    has_majority  A majority of the voters is in fresh contact right now. A voter that is catching up does not count.
    can_decide    A majority can grant claims, or will in a moment. A voter that is catching up counts. One that has
                  long failed to take up the current roster does not, even if it is in contact.
    is_stable     `has_majority`, and no change of the roster is under way.

So `has_majority` decides whether this is the minority side. The advice to recover the roster needs `can_decide` to be
false, so it is not given while voters merely catch up.

Each warning gives the fact, the consequence and the action. The rules themselves are in `guards/`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from actonce.core.ownership import Member
from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status import absences, overload, pairs
from actonce.facade.status.results import RosterStatus, VoterRow
from actonce.guards import departures, roster
from actonce.guards.autopilot import VOTERS_MIN
from actonce.guards.recovery import lost_voters
from actonce.guards.voting import holder, requests
from actonce.model.reclaim import RECLAIM
from actonce_crdt import Grant, TaskState

IN_A_MINORITY = (
    "Tasks that need a majority cannot start or go on here, and new ones, answers and chats are refused. "
    "Accepted tasks are kept, and you can still look at them and at the memory."
)
TIE, NO_MAJORITY, STUCK_ROSTER, LOST_DATA = NO_GRANTS = ("tie", "no majority", "stuck roster", "voter lost its data")
"""The keys of the warnings of a replica that gets no claim granted."""
RESTORE = "Start the missing voters if they are down, or else restore the network."
"""It advises no restart, because voters that are only cut off may be the majority."""
RECOVER = "If they are lost for good, run `actonce roster recover`."
RECOVERY_PAGE = 'See "Recover from a lost majority" in operations/replicas.md of the manual.'
WAYS_FOR_TWO = (
    "To survive the loss of either replica, name a tie-breaker with --lock, or start a third replica or "
    "`actonce witness` on a third machine. "
    'Or let both sides of a partition act, which can repeat work, with Agent(..., guard="available").'
)
SCALE_DOWN = "To run fewer replicas, take their votes with `actonce roster remove` before you stop them."


def is_ready(engine: Engine) -> bool:
    """Whether a rollout may go on, as far as the roster is concerned.

    A mesh that gets its first roster by --roster is exempt: the rollout must reach the replica that creates it.
    """
    electorate = engine.electorate
    if engine.follow or (electorate.version is None and electorate.declared):
        return True
    if engine.autopilot.is_joining:
        return False
    return electorate.can_decide or not _guarded(engine)


def minority(engine: Engine) -> list[str]:
    """One line if this replica cannot reach a majority; empty if it can, or if there is no roster."""
    electorate = engine.electorate
    version = electorate.version
    if version is None or electorate.has_majority or engine.follow:
        return []
    here = len(electorate.in_reach())
    return [f"minority side ({here} of {len(version.voters)} voters reachable)"]


def degraded(engine: Engine) -> list[Problem]:
    """Health warnings about votes and the roster."""
    electorate = engine.electorate
    version = electorate.version
    facts = []
    if warning := majority_warning(engine):
        # Each cause has another cure, so each is told. None is over before claims are granted again.
        milder = [*NO_GRANTS, absences.MISSING, *absences.keys(engine)]
        facts.append(Problem(_cause_of_no_grants(engine), warning, implies=milder))
    if engine.autopilot.is_joining and engine.copies.is_complete:
        facts.append(
            Problem(
                "roster adapts",
                "the roster is adapting to this replica's start. It is not ready until then. Wait a few seconds.",
            )
        )
    if absent := never_seen(engine):
        restart = f"If a name is wrong, restart {engine.me.name} without it in --roster."
        facts.append(
            Problem(
                "never seen",
                f"never seen: {', '.join(absent)}, named by --roster. A replica cannot vote before it has "
                f"joined. Start each. {restart_advice(engine, restart, [engine.me.name])}",
            )
        )
    if version is None:
        return facts
    if electorate.can_decide:  # else every change would be refused
        facts += _wanted_changes(engine, version)
    founders = roster.founders(engine.ledger.state.rosters)
    all_founders_vote = set(founders) <= set(version.names)
    if len(founders) > 1 and not engine.autopilot.is_on and not all_founders_vote:
        facts.append(
            Problem(
                "separate meshes",
                f"{' and '.join(founders)} were each started with --new and bootstrapped separate meshes. Only the "
                f"roster of {version.names[0]} counts. Give the others a vote with `actonce roster add`.",
            )
        )
    return facts


def majority_warning(engine: Engine) -> str | None:
    """The health warning of a replica that can get no claim granted."""
    electorate = engine.electorate
    version = electorate.version
    if (minority(engine) or _is_stuck(engine)) and pairs.is_deciding(engine):
        return pairs.DECIDING  # any advice to recover the roster would now invite a split brain
    if lines := minority(engine):
        return _minority_warning(engine, lines[0])
    if not _is_stuck(engine):
        return None
    if version is not None:
        return f"too few voters have taken up roster {version.number}. No claim is granted. {_revival(engine)}"
    if guarded := _guarded(engine):
        return f"no roster is known. Tasks of {_named(guarded)} wait. To get one: {electorate.founding}."
    return None


def _cause_of_no_grants(engine: Engine) -> str:
    """The key of `majority_warning`."""
    if pairs.is_deciding(engine):
        return TIE
    if _voters_without_data(engine):
        return LOST_DATA
    return NO_MAJORITY if minority(engine) else STUCK_ROSTER


def restore(engine: Engine) -> str:
    """Say how to get the voters back that this replica does not hear."""
    wiped = _voters_without_data(engine)
    sentences = [
        f"The voter {name} has lost its data: it runs on another journal than the one that has its vote."
        for name in wiped
    ]
    if wiped:
        sentences.append("If the old data folder still exists, restart the replica on it.")
    absent = _absent_voters(engine)
    if absent or not wiped:
        sentences.append(overload.advice(engine, absent, RESTORE))
    return " ".join(sentences)


def _revival(engine: Engine) -> str:
    """Say how to get a majority back, and what to do if that is impossible."""
    if _voters_without_data(engine) and not _absent_voters(engine):
        return f"{restore(engine)} Otherwise work waits until you run `actonce roster recover`. {RECOVERY_PAGE}"
    return f"{restore(engine)} {RECOVER}"


def _voters_without_data(engine: Engine) -> list[str]:
    """The voters whose replicas are up, but on new journals. No start or repair of a link restores their votes."""
    version = engine.electorate.version
    voters = version.voters if version is not None else ()
    return sorted(name for name, journal in voters if _has_lost_journal(engine, name, journal))


def _absent_voters(engine: Engine) -> list[str]:
    """The voters of which this replica hears nothing, not even from a new journal."""
    wiped = _voters_without_data(engine)
    return [name for name in lost_voters(engine.electorate) if name not in wiped]


def restart_advice(engine: Engine, advice: str, names: Collection[str]) -> str:
    """Return the advice to restart one of these replicas, or a warning against that if it would cost the majority.

    A single voter is exempt. It hands its vote over when it stops, or has no peer for which it could wait.
    """
    version = engine.electorate.version
    if version is None or len(version.voters) == 1 or engine.follow or not needs_votes(engine):
        return advice
    reachable = {voter[0] for voter in engine.electorate.in_reach()}
    needed = sorted(reachable.intersection(names))
    if not needed or len(reachable) > version.majority or pairs.is_armed(engine):
        return advice
    return f"Keep {' and '.join(needed)} running until another voter is up, because the majority has no vote to spare."


def needs_votes(engine: Engine) -> bool:
    """Whether any kind of task needs a majority. A witness runs none itself, so it judges by the others' kinds."""
    if _guarded(engine):
        return True
    if engine.witness is None:
        return False
    kinds = {kind for kinds in _kinds_by_replica(engine).values() for kind in kinds}
    return bool(kinds.difference(engine.witness.unguarded))


def _is_stuck(engine: Engine) -> bool:
    """Whether no claim can be granted. A replica that has not caught up cannot judge this yet."""
    return not engine.electorate.can_decide and engine.membership.settled is not None


def _minority_warning(engine: Engine, fact: str) -> str:
    """Add the consequence and the actions to the line of `minority`."""
    waiting = _waiting(engine) if _guarded(engine) else 0
    if waiting:
        fact += f": {waiting} {'task waits' if waiting == 1 else 'tasks wait'} for a majority"
    if missing := _absent_voters(engine):
        fact += f". This replica does not hear {', '.join(missing)}"
    return f"{fact}. {IN_A_MINORITY} {ways_to_a_majority(engine)}"


def ways_to_a_majority(engine: Engine) -> str:
    """Say what an operator can do for a replica that reaches no majority. Empty for any other replica."""
    version = engine.electorate.version
    # A voter's death is proven a moment before its last answer is too old to count.
    is_cut_off = bool(minority(engine)) or (not engine.follow and engine.minority.is_cut_off("majority"))
    if version is None or not is_cut_off or pairs.is_deciding(engine):
        return ""
    if engine.membership.is_overloaded:  # the voters may all be up, so no change of the roster is advised
        return overload.OWN_OVERLOAD
    ways = [_revival(engine) if _is_stuck(engine) else restore(engine)]
    is_small = len(version.voters) < VOTERS_MIN
    if is_small and engine.pairing.tie_breaker is None:
        ways.append(WAYS_FOR_TWO)
    elif not is_small and _is_stuck(engine):
        ways.append(SCALE_DOWN)
    return " ".join(ways)


def _wanted_changes(engine: Engine, version: roster.Version) -> list[Problem]:
    """Return the warnings whose cure is a change of the roster, except for what the autopilot is about to do."""
    facts = [
        Problem(
            f"removed voter: {name}",
            f"{name} is named by --roster but was removed from the roster. It does not vote. Run `actonce "
            f"roster add {name}` to bring it back.",
        )
        for name in removed(engine, version)
    ]
    facts += _single_voter(engine, version)
    if _guarded(engine) and not engine.autopilot.is_on:
        facts += superfluous(engine, version)
    for name, journal in version.voters:
        if _has_lost_journal(engine, name, journal):
            action = _lost_journal_action(engine, name)
            facts.append(
                Problem(
                    f"lost journal: {name}", f"{name} lost the journal that it voted with. It cannot vote. {action}."
                )
            )
    return facts


def _single_voter(engine: Engine, version: roster.Version) -> list[Problem]:
    """Warn if guarded tasks depend on one voter although the mesh has more members, unless --roster was given."""
    guarded = _guarded(engine)
    others = sorted(member.name for member in engine.membership.view.members if member.name not in version.names)
    depends_on_one_voter = bool(guarded) and len(version.voters) == 1
    if not depends_on_one_voter or not others or engine.electorate.declared:
        return []
    fact = f"only {version.names[0]} votes. Tasks of {_named(guarded)} wait whenever it is down."
    if engine.autopilot.is_on:
        if len(others) == 1 and engine.pairing.tie_breaker is not None:
            waits_for = " and ".join(engine.pairing.unready()) or "both"
            return [
                Problem(
                    "single voter",
                    f"{fact} {others[0]} gets a vote once {waits_for} can use the tie-breaker, and it has all data.",
                )
            ]
        if len(others) == 1:
            return [Problem("single voter", f"{fact} {WAYS_FOR_TWO}")]
        eligible = sum(not _is_barred(engine, name) for name in others)
        if 1 + eligible >= VOTERS_MIN:  # the autopilot is about to add them
            return []
    return [Problem("single voter", f"{fact} Add voters with `actonce roster add {others[0]}`.")]


def _has_lost_journal(engine: Engine, name: str, journal: str) -> bool:
    """Whether the replica with this voter's name is up, but with another journal than the one that has the vote."""
    _, own_journal = engine.electorate.me
    if name == engine.me.name and journal != own_journal:
        return True
    peer = engine.membership.peers.get(name)
    if peer is None or not peer.linked or peer.metadata is None:
        return False
    return peer.metadata.journal != journal


def _lost_journal_action(engine: Engine, name: str) -> str:
    if engine.autopilot.is_on and not _is_barred(engine, name):
        return "Wait a few seconds: its new journal becomes the voter"
    action = f"Run `actonce roster remove {name}`"
    if name not in engine.electorate.declared:
        action += f", then `actonce roster add {name}`"
    return action


def _is_barred(engine: Engine, name: str) -> bool:
    """Whether an operator took the vote of the member with this name."""
    peer = engine.membership.peers.get(name)
    voter = engine.electorate.me
    if peer is not None and peer.metadata is not None:
        voter = (name, peer.metadata.journal)
    return departures.is_barred(engine.ledger.state, voter)


def superfluous(engine: Engine, version: roster.Version) -> list[Problem]:
    """Warn of an absent voter in a roster of even size, as is left when a replica is replaced under another name.

    Such a voter only does harm: four voters need three votes, and without it the other three would need two.
    """
    membership = engine.membership
    here = {member.name for member in membership.view.members | membership.view.lingering}
    here |= {name for name, peer in membership.peers.items() if peer.linked}  # slow, or still catching up
    gone = sorted({*version.names} - here)
    is_even = len(version.voters) % 2 == 0
    if not gone or not is_even:
        return []
    if membership.settled is None or not engine.electorate.has_majority:
        return []
    return [
        Problem(
            "superfluous voter",
            f"voter {gone[0]} is gone. A majority needs one vote more than it would without it. If it will not "
            f"return, run `actonce roster remove {gone[0]}`.",
        )
    ]


def never_seen(engine: Engine) -> list[str]:
    """Names in `--roster` that never wrote anything and were never in a roster: typos, or replicas that were never
    started. Empty until this replica has caught up, because it may not have read about them yet.
    """
    if engine.membership.settled is None:
        return []
    steps = (step for state in engine.ledger.state.rosters.values() for step in state.steps)
    voted = {name for step in steps for name, _ in step.voters}
    seen = {engine.me.name, *engine.membership.peers, *engine.ledger.document.logs(), *voted}
    return sorted(set(engine.electorate.declared) - seen)


def removed(engine: Engine, version: roster.Version) -> list[str]:
    """Names in `--roster` whose replicas are up but were removed from the roster."""
    electorate = engine.electorate
    members = {member.name for member in engine.membership.view.members}
    declared_without_vote = set(electorate.declared) - set(version.names)
    return sorted(name for name in members & declared_without_vote if _is_barred(engine, name))


def _guarded(engine: Engine) -> list[str]:
    """Return the task kinds that need a majority, sorted."""
    return sorted(kind for kind, spec in engine.agent.tasks.items() if spec.guard == "majority")


def _named(kinds: list[str]) -> str:
    """List guarded kinds for an operator. The built-in kind of quotas is named only if there is no other."""
    return ", ".join([kind for kind in kinds if kind != RECLAIM] or kinds)


def _waiting(engine: Engine) -> int:
    """Count the open tasks that need a majority, are not asleep, and do not run here."""
    sleepers = engine.claims.sleepers
    guarded = _guarded(engine)
    running = sum(sleepers.awake.get(task) in guarded for task in engine.executor.running)
    return sum(sleepers.awake_kinds[kind] for kind in guarded) - running


def roster_facts(engine: Engine) -> RosterStatus:
    """The roster as `actonce roster` shows it. A follower cannot tell which voters are reachable, and reports None."""
    electorate = engine.electorate
    facts = _voters(engine)
    if not engine.follow:
        facts["autopilot"] = engine.autopilot.is_on
        facts["can_decide"] = electorate.can_decide
        facts["lost"] = lost_voters(electorate)
        facts["indispensable"] = indispensable(engine)
    return facts


def indispensable(engine: Engine) -> list[str]:
    """Return the replicas that cannot stop without holding up work.

    These are each replica that is the only one to run some kind of task, and the voters of a bare majority: with two of
    three voters up, stopping either ends the majority. The voters of a pair are spare while its tie-breaker is armed.
    While the roster is not stable, no voter is taken to be spare.
    """
    electorate = engine.electorate
    kinds_by_replica = _kinds_by_replica(engine)
    replicas_per_kind = Counter(kind for kinds in kinds_by_replica.values() for kind in kinds)
    needed = {name for name, kinds in kinds_by_replica.items() if any(replicas_per_kind[kind] == 1 for kind in kinds)}
    if needs_votes(engine) and electorate.version is not None:
        live_voters = [
            name
            for name, journal in electorate.version.voters
            if electorate.hears((name, journal)) and name in kinds_by_replica
        ]
        can_break_tie = len(live_voters) == 2 and pairs.is_armed(engine)
        has_no_vote_to_spare = len(live_voters) <= electorate.version.majority and not can_break_tie
        if has_no_vote_to_spare or not electorate.is_stable:
            needed.update(live_voters or kinds_by_replica)  # if no voter is live, every replica is named
    if not replicas_per_kind:  # no live replica runs any task
        return sorted(kinds_by_replica)
    return sorted(needed)


def _kinds_by_replica(engine: Engine) -> dict[str, Collection[str]]:
    """Return the task kinds that this replica runs, and those of each linked member that is not leaving."""
    kinds: dict[str, Collection[str]] = {engine.me.name: engine.membership.kinds}
    for peer in engine.membership.member_peers():
        if peer.metadata is not None and peer.linked and not peer.leaving:
            kinds[peer.member.name] = peer.metadata.kinds
    return kinds


def _voters(engine: Engine) -> RosterStatus:
    electorate = engine.electorate
    version = electorate.version
    if version is None:
        return RosterStatus(
            version=None,
            voters=[],
            in_reach=0,
            majority=None,
            votes=False,
            never_seen=never_seen(engine),
            founding=electorate.founding,
        )
    reach = electorate.in_reach()
    can_tell = not engine.follow
    rows: list[VoterRow] = [
        {
            "name": name,
            "in_reach": (name, journal) in reach if can_tell else None,
            "journal": journal[:8],
            "self": (name, journal) == electorate.me,
        }
        for name, journal in version.voters
    ]
    return {
        "version": version.number,
        "voters": rows,
        "in_reach": len(reach) if can_tell else None,
        "majority": version.majority,
        "votes": electorate.votes,
        "never_seen": never_seen(engine),
    }


def undecided(engine: Engine, state: TaskState) -> bool:
    """Whether the task is open, needs a majority, and no claim has one yet."""
    guarded = state.task is not None and state.task.kind in _guarded(engine)
    return state.done is None and guarded and engine.majority.decided(state) is None


def waits(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of an open task that lacks a majority; None for any other task."""
    if reason := waits_in_minority(engine, state):
        return reason
    if not undecided(engine, state):
        return None
    fallback = "no majority has granted it yet. It starts once one has. See the votes in `actonce explain`."
    if engine.electorate.version is None:
        fallback = "no roster is known here yet. It cannot start without one. Check `actonce roster`."
    if engine.electorate.has_majority:  # the votes can come, so no warning explains the wait
        return fallback
    # There is no roster, or this is a follower. A warning, such as that on how to get a roster, then says more.
    return next(iter(degraded(engine)), fallback)


def waits_in_minority(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of an open guarded task on the minority side, where even a granted claim is of no use."""
    if state.task is None or state.done is not None or not (lines := minority(engine)):
        return None
    if state.task.kind not in _guarded(engine):
        return None
    is_at_work = engine.executor.is_at_work(state.task.key)
    consequence = "It can neither send a side effect nor finish here." if is_at_work else "It cannot start here."
    return f"{lines[0]}. {consequence} {restore(engine)}"


def guard_facts(engine: Engine, task: str, state: TaskState) -> list[str]:
    """Lines for `explain`: what each voter granted, or why it did not."""
    version = engine.electorate.version
    if state.task is None or state.task.kind not in _guarded(engine):
        return []
    asked = sorted(requests(state), reverse=True)
    if version is None or not asked:
        return []
    decided = engine.majority.decided(state)
    epoch, name, incarnation = asked[0]  # the votes are shown for the highest claim
    claimant = Member(name, incarnation)
    lines = [f"majority {version.majority} of {', '.join(version.names)} (roster {version.number})"]
    if decided is not None:
        winner, winning_epoch = decided
        lines.append(f"held by  {winner.name}, epoch {winning_epoch}")
    granted = {grant.voter: grant for grant in state.grants}
    for voter in version.voters:
        why = _vote(engine, task, granted.get(voter), voter, epoch, claimant)
        lines.append(f"vote     {voter[0]} {why}")
    return lines


def _vote(engine: Engine, task: str, grant: Grant | None, voter: tuple[str, str], epoch: int, claimant: Member) -> str:
    """What this voter did about the claim of `epoch`."""
    request = f"epoch {epoch} to {claimant.name}"
    if grant is not None and (grant.epoch, holder(grant)) == (epoch, claimant):
        return f"granted {request}"
    if voter == engine.electorate.me and task in engine.voting.refused:
        return f"has not granted {request}: {engine.voting.refused[task]}"
    if grant is not None:
        return f"has not granted {request}: it granted epoch {grant.epoch} to {grant.claimant}"
    if not engine.follow and voter not in engine.electorate.in_reach():
        return f"has not granted {request}: it is unreachable"
    return f"has not granted {request} so far"

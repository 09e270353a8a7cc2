"""Status of majority guards: the roster, whether a majority is reachable, and the tasks that wait for grants."""

from __future__ import annotations

from collections import Counter

from actonce.core.ownership import Member
from actonce.engine.engine import Engine
from actonce.engine.status.results import RosterStatus, VoterRow
from actonce.guards import departures, roster
from actonce.guards.autopilot import VOTERS_MIN
from actonce.guards.recovery import lost_voters
from actonce.guards.voting import holder, requests
from actonce_crdt import Grant, TaskState

RESTORE = "Restart the missing voters or restore the network."
RECOVER = "If they are lost for good, run `actonce roster recover`."
THIRD_VOTER = "Two voters stop when either stops, so add a third, with --witness if it is to run no tasks."


def is_ready(engine: Engine) -> bool:
    """Whether a rollout may go on, as far as the roster is concerned.

    A mesh that gets its first roster by --roster is exempt: the rollout must reach the replica that creates it.
    """
    electorate = engine.electorate
    if engine.follow or (electorate.version is None and electorate.declared):
        return True
    return not engine.autopilot.is_joining and (electorate.can_decide or not _guarded(engine))


def minority(engine: Engine) -> list[str]:
    """One line if this replica cannot reach a majority; empty if it can, or if there is no roster."""
    electorate = engine.electorate
    version = electorate.version
    if version is None or electorate.has_majority or engine.follow:
        return []
    here = len(electorate.in_reach())
    return [f"minority side ({here} of {len(version.voters)} voters reachable)"]


def degraded(engine: Engine) -> list[str]:
    """Health warnings about votes and the roster."""
    electorate = engine.electorate
    facts = minority(engine)
    version = electorate.version
    guarded = _guarded(engine)
    is_stuck = not electorate.can_decide and engine.membership.settled is not None
    if facts:
        waiting = _waiting(engine) if guarded else 0
        if waiting:
            facts[0] += f": {waiting} {'task waits' if waiting == 1 else 'tasks wait'} for a majority"
        facts[0] += f". Tasks that need a majority cannot start here. {RESTORE}"
        facts[0] += f" {RECOVER}" if is_stuck else ""
        facts[0] += f" {THIRD_VOTER}" if version is not None and len(version.voters) == 2 else ""
    elif version is not None and is_stuck:
        facts.append(f"too few voters have taken up roster {version.number}. No claim is granted. {RESTORE} {RECOVER}")
    if engine.autopilot.is_joining and engine.copies.is_complete:
        facts.append("the roster is adapting to this replica's start. It is not ready until then. Wait a few seconds.")
    if guarded and version is None and engine.membership.settled is not None:  # before that, it may be unread
        facts.append(f"no roster is known. Tasks of {', '.join(guarded)} wait. To get one: {electorate.founding}.")
    if absent := never_seen(engine):
        facts.append(
            f"never seen: {', '.join(absent)}, named by --roster. A replica cannot vote before it has "
            f"joined. Start each, or restart {engine.me.name} without the wrong names in --roster."
        )
    if version is None:
        return facts
    if electorate.can_decide:  # else every change would be refused
        facts += _wanted_changes(engine, version)
    founders = roster.founders(engine.ledger.state.rosters)
    if len(founders) > 1 and not engine.autopilot.is_on and not set(founders) <= set(version.names):
        facts.append(
            f"{' and '.join(founders)} were each started with --new and founded separate meshes. Only the "
            f"roster of {version.names[0]} counts. Give the others a vote with `actonce roster add`."
        )
    return facts


def _wanted_changes(engine: Engine, version: roster.Version) -> list[str]:
    """Warnings whose cure is a change of the roster. What the autopilot is about to do needs none."""
    electorate = engine.electorate
    guarded = _guarded(engine)
    is_automatic = engine.autopilot.is_on
    facts = [
        (
            f"{name} is named by --roster but was removed from the roster. It does not vote. Run `actonce "
            f"roster add {name}` to bring it back."
        )
        for name in removed(engine, version)
    ]
    others = sorted(member.name for member in engine.membership.view.members if member.name not in version.names)
    if guarded and len(version.voters) == 1 and others and not electorate.declared:
        fact = f"only {version.names[0]} votes. Tasks of {', '.join(guarded)} wait whenever it is down."
        if is_automatic and len(others) == 1:
            facts.append(f"{fact} Start a third replica, with --witness if it is to run no tasks.")
        elif not is_automatic or sum(not _is_barred(engine, name) for name in others) < VOTERS_MIN - 1:
            facts.append(f"{fact} Add voters with `actonce roster add {others[0]}`.")
    facts += superfluous(engine, version) if guarded and not is_automatic else []
    for name, journal in version.voters:
        peer = engine.membership.peers.get(name)
        lost = peer is not None and peer.linked and peer.metadata is not None and peer.metadata.journal != journal
        if lost or (name == engine.me.name and journal != electorate.me[1]):
            action = f"Run `actonce roster remove {name}`"
            if is_automatic and not _is_barred(engine, name):
                action = "Wait a few seconds: its new journal becomes the voter"
            elif name not in electorate.declared:
                action += f", then `actonce roster add {name}`"
            facts.append(f"{name} lost the journal that it voted with. It cannot vote. {action}.")
    return facts


def _is_barred(engine: Engine, name: str) -> bool:
    """Whether an operator took the vote of the member with this name."""
    peer = engine.membership.peers.get(name)
    voter = (name, peer.metadata.journal) if peer is not None and peer.metadata is not None else engine.electorate.me
    return departures.is_barred(engine.ledger.state, voter)


def superfluous(engine: Engine, version: roster.Version) -> list[str]:
    """With an even number of voters, an absent one only does harm: without it a majority needs one vote less. This
    happens when a replica is replaced under another name.
    """
    membership = engine.membership
    here = {member.name for member in membership.view.members | membership.view.lingering}
    here |= {name for name, peer in membership.peers.items() if peer.linked}  # slow, or still catching up
    gone = sorted({*version.names} - here)
    if not gone or len(version.voters) % 2 or membership.settled is None or not engine.electorate.has_majority:
        return []
    return [
        (
            f"voter {gone[0]} is gone. A majority needs one vote more than it would without it. If it will not "
            f"return, run `actonce roster remove {gone[0]}`."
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
    return sorted(name for name in members & set(electorate.declared) - set(version.names) if _is_barred(engine, name))


def _guarded(engine: Engine) -> list[str]:
    return sorted(kind for kind, spec in engine.agent.tasks.items() if spec.guard == "majority")


def _waiting(engine: Engine) -> int:
    """Open tasks that need a majority and do not run here."""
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
    """Return the voters of a bare majority, and each replica that is the only one to run some kind of task."""
    membership = engine.membership
    electorate = engine.electorate
    kinds = {engine.me.name: membership.kinds}
    for peer in membership.member_peers():
        if peer.metadata is not None and peer.linked and not peer.leaving:
            kinds[peer.member.name] = peer.metadata.kinds
    runners = Counter(kind for handled in kinds.values() for kind in handled)
    found = {name for name, handled in kinds.items() if any(runners[kind] == 1 for kind in handled)}
    needs_votes = _guarded(engine) or (engine.witness is not None and runners.keys() - engine.witness.unguarded)
    if needs_votes and electorate.version is not None:
        voters = [voter[0] for voter in electorate.version.voters if electorate.hears(voter) and voter[0] in kinds]
        if len(voters) <= electorate.version.majority or not electorate.is_stable:
            found.update(voters or kinds)
    return sorted(found if runners else kinds)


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
            "name": voter[0],
            "in_reach": voter in reach if can_tell else None,
            "journal": voter[1][:8],
            "self": voter == electorate.me,
        }
        for voter in version.voters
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
    if not undecided(engine, state):
        return None
    lacks = "no majority has granted it yet. It starts once one has. See the votes in `actonce explain`."
    if engine.electorate.version is None:
        lacks = "no roster is known here yet. It cannot start without one. Check `actonce roster`."
    if engine.electorate.has_majority:
        return lacks
    if side := minority(engine):  # not `degraded`, which would count all waiting tasks for each of them
        return f"{side[0]}. It cannot start here. {RESTORE}"
    return next(iter(degraded(engine)), lacks)


def guard_facts(engine: Engine, task: str, state: TaskState) -> list[str]:
    """Lines for `explain`: what each voter granted, or why it did not."""
    version = engine.electorate.version
    if state.task is None or state.task.kind not in _guarded(engine):
        return []
    asked = sorted(requests(state), reverse=True)
    if version is None or not asked:
        return []
    decided = engine.majority.decided(state)
    epoch, name, incarnation = asked[0]
    claimant = Member(name, incarnation)
    lines = [f"majority {version.majority} of {', '.join(version.names)} (roster {version.number})"]
    if decided is not None:
        lines.append(f"held by  {decided[0].name}, epoch {decided[1]}")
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

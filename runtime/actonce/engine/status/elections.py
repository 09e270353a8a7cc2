"""What a replica can tell of votes: the roster, whether it is on the side of the majority, what waits for grants."""

from __future__ import annotations

from actonce.core.ownership import Member
from actonce.engine.engine import Engine
from actonce.engine.status.results import RosterStatus, VoterRow
from actonce.guards import roster
from actonce.guards.voting import holder, requests
from actonce_crdt import Grant, TaskState


def minority(engine: Engine) -> list[str]:
    """Whether this replica is cut off from the majority, as a sentence; empty when it is not, or nobody votes."""
    electorate = engine.electorate
    version = electorate.version
    if version is None or electorate.has_majority or engine.follow:
        return []
    here = len(electorate.in_reach())
    return [f"minority side ({here} of {len(version.voters)} voters in reach)"]


def degraded(engine: Engine) -> list[str]:
    """What is wrong with votes and rosters, each a sentence that says what to do."""
    electorate, facts = engine.electorate, minority(engine)
    version, guarded = electorate.version, _guarded(engine)
    if guarded:
        waiting = _waiting(engine)
        if facts and waiting:
            facts[0] += f": {waiting} {'task waits' if waiting == 1 else 'tasks wait'} for a majority"
        if version is None and engine.membership.settled is not None:  # else it may not have read it yet
            kinds = ", ".join(guarded)
            facts.append(f"no roster is known, so tasks of {kinds} wait: {electorate.founding}")
    if absent := never_seen(engine):
        facts.append(
            f"never seen: {', '.join(absent)}, named by --roster: start {'it' if len(absent) == 1 else 'them'}, or, if "
            f"that is a mistake, start {engine.me.name} without {'it' if len(absent) == 1 else 'them'} in --roster"
        )
    if version is None:
        return facts
    facts += [
        f"{name} does not vote, though --roster names it: it was removed; `actonce roster add {name}` brings it back"
        for name in removed(engine, version)
    ]
    others = sorted(member.name for member in engine.membership.view.members if member.name not in version.names)
    if guarded and len(version.voters) == 1 and others and not electorate.declared:
        facts.append(
            f"only {version.names[0]} votes, so tasks of {', '.join(guarded)} wait while it is away: "
            f"`actonce roster add {others[0]}`"
        )
    facts += superfluous(engine, version) if guarded else []
    for name, journal in version.voters:
        peer = engine.membership.peers.get(name)
        lost = peer is not None and peer.linked and peer.metadata is not None and peer.metadata.journal != journal
        if lost or (name == engine.me.name and journal != electorate.me[1]):
            cure = f"`actonce roster remove {name}`"
            if name not in electorate.declared:
                cure += f", then `actonce roster add {name}`"
            facts.append(f"{name} lost the journal that it voted with: {cure}")
    founders = roster.founders(engine.ledger.state.rosters)
    if len(founders) > 1:
        facts.append(
            f"{' and '.join(founders)} were both started with --new, each with a mesh of its own: the roster of "
            f"{version.names[0]} counts; start the others on empty data, without --new"
        )
    return facts


def superfluous(engine: Engine, version: roster.Version) -> list[str]:
    """Of an even number of voters one that is gone only does harm: without it a majority is one less. So it is where
    another replica took its place, under another name."""
    membership = engine.membership
    here = {member.name for member in membership.view.members | membership.view.lingering}
    here |= {name for name, peer in membership.peers.items() if peer.linked}  # it is slow, or has not settled yet
    gone = sorted({*version.names} - here)
    if not gone or len(version.voters) % 2 or membership.settled is None or not engine.electorate.has_majority:
        return []
    cure = f"`actonce roster remove {gone[0]}`, and a majority is one less"
    return [f"{gone[0]} votes, and is gone: if it does not come back, {cure}"]


def never_seen(engine: Engine) -> list[str]:
    """Names of `--roster` of which nobody has ever read anything, and that were never in any roster: typing errors, or
    replicas that were never started. Empty until this replica has settled: it may not have read who was there."""
    if engine.membership.settled is None:
        return []
    steps = (step for state in engine.ledger.state.rosters.values() for step in state.steps)
    voted = {name for step in steps for name, _ in step.voters}
    seen = {engine.me.name, *engine.membership.peers, *engine.ledger.document.logs(), *voted}
    return sorted(set(engine.electorate.declared) - seen)


def removed(engine: Engine, version: roster.Version) -> list[str]:
    """Names of `--roster` whose replicas are there, and vote no more, as somebody has removed them."""
    electorate = engine.electorate
    left = roster.ever(engine.ledger.state.rosters) - set(version.voters)
    there = [voter for voter in left if voter == electorate.me or ((peer := electorate.peer(voter)) and peer.linked)]
    return sorted({name for name, _ in there} & set(electorate.declared) - set(version.names))


def _guarded(engine: Engine) -> list[str]:
    return sorted(kind for kind, spec in engine.agent.tasks.items() if spec.guard == "majority")


def _waiting(engine: Engine) -> int:
    """Open tasks that need a majority and do not run here."""
    tasks, running, guarded = engine.ledger.state.tasks, engine.executor.running, set(_guarded(engine))
    return sum(
        (state := tasks[task].task) is not None and state.kind in guarded and task not in running
        for task in engine.claims.open
    )


def roster_facts(engine: Engine) -> RosterStatus:
    """The roster as `actonce roster` shows it. Who only follows cannot tell which voters are in reach: None."""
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
    reach, told = electorate.in_reach(), not engine.follow
    rows: list[VoterRow] = [
        {
            "name": voter[0],
            "in_reach": voter in reach if told else None,
            "journal": voter[1][:8],
            "self": voter == electorate.me,
        }
        for voter in version.voters
    ]
    return {
        "version": version.number,
        "voters": rows,
        "in_reach": len(reach) if told else None,
        "majority": version.majority,
        "votes": electorate.votes,
        "never_seen": never_seen(engine),
    }


def undecided(engine: Engine, state: TaskState) -> bool:
    """Whether this task is open, needs a majority, and nobody has one for it."""
    guarded = state.task is not None and state.task.kind in _guarded(engine)
    return state.done is None and guarded and engine.majority.decided(state) is None


def waits(engine: Engine, state: TaskState) -> str | None:
    """Why an open task that needs a majority does not run yet; None when it does, or needs none."""
    if not undecided(engine, state):
        return None
    lacks = "grants of a majority" if engine.electorate.version is not None else "a roster, which is not known here yet"
    if engine.electorate.has_majority:
        return lacks
    return next(iter(minority(engine) or degraded(engine)), lacks)  # all that wait are not counted for each of them


def guard_facts(engine: Engine, task: str, state: TaskState) -> list[str]:
    """For `explain`: who granted what, and who did not, and why."""
    version = engine.electorate.version
    if state.task is None or state.task.kind not in _guarded(engine):
        return []
    asked = sorted(requests(state), reverse=True)
    if version is None or not asked:
        return []
    decided = engine.majority.decided(state)
    epoch, claimant = asked[0]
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
    wish = f"epoch {epoch} to {claimant.name}"
    if grant is not None and (grant.epoch, holder(grant)) == (epoch, claimant):
        return f"granted {wish}"
    if voter == engine.electorate.me and task in engine.voting.refused:
        return f"has not granted {wish}: {engine.voting.refused[task]}"
    if grant is not None:
        return f"has not granted {wish}: it granted epoch {grant.epoch} to {grant.claimant}"
    if not engine.follow and voter not in engine.electorate.in_reach():
        return f"has not granted {wish}: it is out of reach"
    return f"has not granted {wish} so far"

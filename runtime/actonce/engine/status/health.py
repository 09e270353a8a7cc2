"""Troubles that a person has to look into: a minority side, two replicas with one name, a clock that is far off.

Each is a sentence that names who, and says what to do. Reads the engine, changes nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from actonce.engine.engine import Engine
from actonce.features.effects.doubts import Doubts
from actonce.features.memory.service import PLACES_MAX, Memory
from actonce.features.sources.scheduler import MISSED_AFTER_S, mesh_wall
from actonce.mesh.membership import Membership
from actonce.mesh.views import Views
from actonce.model.agent import Agent
from actonce.model.schedule import slot_text
from actonce.model.sources import POLLER
from actonce.storage.ledger import Ledger
from actonce.tasks.contenders import declared
from actonce_crdt import State, stamp_wall_s

NEARLY = 0.8
"""Of what is never given back: client ids, places in memory, edits of texts. Of ids, years of restarts are left."""
RENEW = (
    "stop all replicas, `actonce journal export` on one, `actonce journal import --renew` into an empty folder, start "
    "it with --new, and the others with --join on empty folders"
)

BYTES_SHARE = 0.5
"""Of the largest document that can be handed over."""

DENIAL_S = 10.0
"""A refusal counts for so long: well over the longest pause between two attempts to dial."""


def troubles(engine: Engine) -> Iterator[str]:
    """All that is the case now."""
    if engine.membership.settled is not None:
        yield from minority(engine.membership, engine.views)
    yield from journals(engine)
    yield from names(engine.views, engine.world.now())
    yield from doubts(engine.doubts)
    yield from engine.services.endpoints.backing_off()
    yield from engine.services.endpoints.rejecting()
    yield from clocks(engine.ledger, me=engine.me.name, wall=engine.world.wall())
    yield from schedules(engine)
    yield from placements(engine.agent, engine.membership)
    yield from handlers(engine)
    yield from engine.listeners.warnings()
    yield from engine.services.polls.warnings()
    yield from late(engine.ledger.state)
    yield from ids(engine.ledger)
    yield from memory(engine.ledger.state, engine.memory)
    yield from size(engine.ledger)


def minority(membership: Membership, views: Views) -> Iterator[str]:
    """Half of the replicas that were ever live at once, or more, are gone. Not who left on purpose, who is silent for a
    moment, or whose place another one has taken, under whatever name."""
    live, silent = ({member.name for member in side} for side in (membership.view.members, membership.view.lingering))
    away = [peer for name, peer in membership.peers.items() if name not in live | silent and not peer.leaving]
    missing = max(0, views.most - len(live | silent))
    gone = sorted(peer.member.name for peer in sorted(away, key=lambda peer: -peer.gone_at)[:missing])
    known = len(live | silent) + len(gone)
    if gone and 2 * len(live) <= known:
        side = "minority side" if 2 * len(live) < known else "half of the mesh"
        yield (
            f"{side} ({len(live)} of {known} replicas): dead or cut off: {', '.join(gone)}; those of them that live do "
            "the same tasks: start them or heal the network"
        )


def journals(engine: Engine) -> Iterator[str]:
    """Our journal was damaged, or is an older copy of itself, which only the others can show."""
    if engine.damage:
        yield engine.damage
    elif engine.ledger.forgotten and not engine.begins:
        yield (
            f"the others hold {engine.ledger.forgotten} entries of this replica that its journal had lost: its disk "
            "was set back; let it rejoin as a new one: stop it, move its --data folder aside, start it with --join"
        )


def late(state: State) -> Iterator[str]:
    """What a replica brought that was away for longer than outcomes are sure to be remembered: a person decides."""
    tasks = state.late
    if tasks:
        by = ", ".join(sorted({task.author for task in tasks.values()}))
        yield (
            f"{len(tasks)} tasks came to light too late to be sure that nobody has done them (submitted at {by}, such "
            f"as {min(tasks)}): they do not run; `actonce dead retry` runs one, `actonce dead drop` lets it go"
        )


def ids(ledger: Ledger) -> Iterator[str]:
    """Every process that ever wrote is an id in the document, which no compaction takes away."""
    document = ledger.document
    known, most = document.client_count, document.limits.known_clients_max
    if known >= NEARLY * most:
        many = f"the ids of {known:,} processes, and may hold {most:,}"
        yield f"the document holds {many}; then a restarted replica is refused: {RENEW}"


def memory(state: State, service: Memory) -> Iterator[str]:
    """What `ctx.memory` uses up for ever: when it is full, taking something away does not help."""
    texts = service.texts.document
    places = len(state.cells) + len(state.tallies)
    if places >= NEARLY * PLACES_MAX:
        yield (
            f"memory has {places:,} of {PLACES_MAX:,} places, and keeps those of what is taken away; then handlers "
            f"that need another one fail: let them take away what is old, {RENEW}"
        )
    if texts.used >= NEARLY:
        yield f"the history of texts in memory takes {texts.used:.0%} of its room; then edits are refused: {RENEW}"


def size(ledger: Ledger) -> Iterator[str]:
    """A document that is too large for one update could neither be given to a replica that joins, nor read back."""
    most = ledger.document.limits.update_bytes_max
    if ledger.snapshot_bytes >= BYTES_SHARE * most:
        yield (
            f"the document has {ledger.snapshot_bytes >> 20} MiB, and may have {most >> 20}: finish or cancel "
            "open tasks, shorten `retention=` of kinds with many or large outcomes, and --forget-after, or keep large "
            "values elsewhere"
        )


def denials(views: Views, now: float) -> list[tuple[str, str]]:
    """Who refused us lately, and why."""
    return [
        (address, reason)
        for address, reason in sorted(views.denials.items())
        if now - views.denied_at.get(address, now) < DENIAL_S
    ]


def refusals(engine: Engine) -> list[str]:
    """Why a replica that has not settled is kept out, and does not begin alone either."""
    facts = [f"{address} refuses us: {reason}" for address, reason in denials(engine.views, engine.world.now())]
    if engine.membership.view.members and engine.world.now() - engine.membership.denied_at < DENIAL_S:
        facts.append(
            "does not begin alone while somebody refuses it, who may be acting; if another mesh is at that address by "
            "now, let one of the two listen elsewhere"
        )
    return facts


def names(views: Views, now: float) -> Iterator[str]:
    """Another live replica has our name, or somebody's whom we are linked with."""
    for address, reason in denials(views, now):
        if reason.startswith("name taken"):
            yield f"{address} refuses us: {reason}; stop one of the two, or give it another --name and --data"


def doubts(tracker: Doubts) -> Iterator[str]:
    """Effects that only a person can tell about."""
    asked = [doubt.key for doubt in tracker.open() if doubt.waits == "person"]
    if asked:
        more = f" and {len(asked) - 1} more" if len(asked) > 1 else ""
        yield f"nobody knows whether {asked[0]} was posted{more}: look, and say so (actonce doubts list)"


def clocks(ledger: Ledger, *, me: str, wall: float) -> Iterator[str]:
    """Stamps from a future that has not come yet: one of two clocks is wrong. Safety does not depend on clocks."""
    for author, stamp in sorted(ledger.drifted.items()):
        ahead_s = stamp_wall_s(stamp) - wall
        if ahead_s * 1000 <= ledger.clock.drift_max_ms:
            continue  # time has caught up with it
        if author == me:
            behind = f"our clock is {about(ahead_s)} behind the stamps in our own journal"
            yield f"{behind}: set it right (NTP), unless it was ahead when they were made"
        else:
            yield (
                f"stamps of {author} are {about(ahead_s)} ahead of our clock: set the clock that is wrong (NTP), and "
                "restart the replica on that host"
            )


def schedules(engine: Engine) -> Iterator[str]:
    """What is settled stays so, also slots that have yet to come, if a clock was ahead when they were settled. (If it
    could be undone, a clock that is behind would begin slots again that were done, and forgotten.)"""
    wall = mesh_wall(engine.world, engine.membership)
    for name in sorted(engine.agent.schedules) if not engine.follow else ():
        mark = engine.ledger.state.marks.get(name)
        if mark is not None and mark.slot > wall + MISSED_AFTER_S:
            yield (
                f"schedule {name!r} stands still until {slot_text(mark.slot)}: a clock was ahead when it came that "
                "far, or ours are behind: set the wrong one (NTP), and wait; under another name it begins anew"
            )


def placements(agent: Agent, membership: Membership) -> Iterator[str]:
    """A region that nobody is in; a kind that replicas place differently."""
    members = membership.in_play()
    for kind, spec in sorted(agent.tasks.items()):
        found = declared(membership, kind)
        if len(found) > 1:
            ways = " and ".join(found)
            yield f"replicas place {kind!r} as {ways}: only tasks with one owner by both run; upgrade all of them"
        region = spec.placement.region
        if region and all(member.traits.region != region for member in members):
            yield (
                f"no replica in region {region!r}, home of {kind!r}: others stand in after "
                f"{spec.stand_in_after_s:g} s; start one with --region {region}"
            )


def handlers(engine: Engine) -> Iterator[str]:
    """Open tasks of a kind that no replica in play has a handler for: after a version was rolled back, say."""
    if engine.follow:
        return
    tasks, members = engine.ledger.state.tasks, engine.membership.in_play()
    kinds = Counter(state.task.kind for state in map(tasks.__getitem__, engine.claims.open) if state.task is not None)
    for kind, count in sorted(kinds.items()):
        if not kind.startswith(POLLER) and not any(map(engine.membership.able(kind), members)):
            yield f"{count} tasks of kind {kind!r} wait: no replica in play has a handler for it; start one that has"


def about(seconds: float) -> str:
    """A duration of at least a minute, as people say it."""
    minutes = round(seconds / 60)
    return f"{minutes} minutes" if minutes < 120 else f"{round(minutes / 60)} hours"

"""Counts the points of a run, and injects a plan's faults there. It knows no types of entries.

At most one fault is in force at a time, so a majority can go on, unless it strikes the only voter of a pair.
"""

import contextvars
import random
from dataclasses import dataclass
from functools import partial
from itertools import product

from tests.simulation.search.plans import CUTS, Fault, Heal, Kind, Place, Point
from tests.simulation.search.setups import StoreOutage

from actonce.sim.process import Crash

DELIVERY_S = 0.0025
"""Just above the longest delay of a frame."""
REJOIN_S = 0.5
SLOW_STORE_S = 0.2
HEAL_AFTER_S = {Heal.EARLY: 0.15, Heal.SUCCESSOR: 2.5, Heal.REPLAY: 5.0, Heal.NEXT_TURN: 5.0, Heal.END: 5.0}
"""When a fault ends at the latest."""


@dataclass(eq=False)
class Outage:
    """A fault that is in force."""

    fault: Fault
    minority: list[str]
    heal: Heal
    turn: int
    """The turn in which it began."""


class Faults:
    def __init__(self, mesh, plan_at):
        """`plan_at` gets the number of each point, until it returns the plan that begins there."""
        self.mesh = mesh
        self.plan_at = plan_at
        self.plan = None
        self.points = []
        self.is_armed = False
        self.outage = None
        self.strikes = 0
        self.strikes_while_deferring = 0
        """Those at which a replica had updates that it had not sent to all its peers yet."""
        self.successor_points = 0
        self.points_since_heal = 0
        self.replayed_turn = None
        self.slow_until = 0.0
        """Steps take until then, so that a healed replica's entries arrive while the task is open."""

    @property
    def minority(self):
        return self.outage.minority if self.outage else ()

    def kind_at(self, name):
        return self.outage.fault.kind if name in self.minority else None

    def cut_around(self, name):
        """Return the outage, if by now it lets nothing pass between this member and the majority."""
        mesh = self.mesh
        is_minority = name in self.minority
        if mesh.setup.is_pair:  # the member that has the vote is the majority, whichever the fault has struck
            is_minority = self.outage is not None and mesh.is_up(name) and not mesh.engine(name).electorate.votes
        links = self.links_across(self.outage) if is_minority else []
        return self.outage if links and self.mesh.network.cuts.issuperset(links) else None

    def watch(self, engine):
        """Make a point of each append to the journal of this process."""
        world = engine.world
        append = world.journal.append
        clock = engine.ledger.next_clock

        def strike(fault, then):
            self.strike(world, fault, fault.reach)
            if world.dead:
                raise Crash
            then()

        def watched(rows, durable, archive=None):
            nonlocal clock
            place = Place.COPY if clock == engine.ledger.next_clock else Place.WRITE
            clock = engine.ledger.next_clock
            fault = self.pass_point(world, place) if rows or archive else None
            if fault is None:
                append(rows, durable, archive)
            elif fault.reach is None:
                strike(fault, partial(append, rows, durable, archive))
            else:
                append(rows, partial(strike, fault, durable), archive)

        world.journal.append = watched

    def pass_point(self, world, place):
        """Count a point, and return the fault that is due there, if any."""
        if not self.is_armed or world.dead:
            return None
        is_holder = world.name == self.mesh.holder or place is Place.STATEMENT
        if self.plan is None:
            self.plan = self.plan_at(len(self.points))
            self.points.append(Point(world.name, place, is_holder))
            return self.plan.first if self.plan else None
        if self.strikes != 1 or not is_holder or place is Place.COPY or world.name in self.minority:
            return None
        if self.outage is not None:
            self.successor_points += 1
            if self.plan.heal is not Heal.SUCCESSOR or self.successor_points <= self.plan.heal_after:
                return None
            self.slow_until = self.mesh.loop.time() + REJOIN_S
            self.mesh.loop.call_soon(self.end, self.outage)
        self.points_since_heal += 1
        return self.plan.second if self.points_since_heal == self.plan.second_after + 1 else None

    def strike(self, world, fault, reach=None):
        """Begin a fault. What the replica sends now still gets to `reach` peers, but their answers are cut off."""
        if not self.is_armed:
            return
        mesh = self.mesh
        name = world.name
        if fault.strikes_peer:
            name = max(set(mesh.names) - {name}, default=name)
        self.strikes += 1
        if self.strikes == 1 and self.plan.cancel:
            mesh.in_background(mesh.users.cancel(self.plan.cancel, name))
        if fault.kind is not Kind.NONE:
            sessions = (session for engine in mesh.live() for session in engine.gossip.sessions.values())
            self.strikes_while_deferring += any(session.deferred for session in sessions)
            self.begin_outage(name, fault, reach)

    def begin_outage(self, name, fault, reach):
        mesh = self.mesh
        previous = self.outage
        peers = [other for other in mesh.names if other != name]
        random.Random(fault.seed).shuffle(peers)
        companions = peers[:1] if fault.has_companion and fault.kind in CUTS else []
        heal = self.plan.heal if self.strikes == 1 or not peers else Heal.NEXT_TURN
        outage = Outage(fault, [name, *companions], heal, mesh.turn)
        self.outage = outage
        mesh.evidence.victims.update(outage.minority)
        mesh.note(f"FAULT at {' and '.join(outage.minority)}: {fault.kind}, reach {fault.reach}")
        self.strike_store(name)
        reached = peers[: reach or 0]
        for source, target in self.links_across(outage):
            if source != name or target not in reached:
                mesh.cut(source, target)
        if previous is not None:
            mesh.loop.call_soon(self.restore, previous)
        if reached:
            mesh.loop.call_later(DELIVERY_S, self.complete, outage)
        else:
            self.complete(outage)
        mesh.loop.call_later(HEAL_AFTER_S[heal], self.end, outage)

    def strike_store(self, victim):
        store = self.mesh.locks
        store.end_faults()
        match self.mesh.setup.store_outage:
            case StoreOutage.VICTIM:
                store.unreachable.add(victim)
            case StoreOutage.DOWN:
                store.down = True
            case StoreOutage.SLOW:
                store.slow_s = dict.fromkeys(self.mesh.names, SLOW_STORE_S)
                store.lost_share = 0.1
            case StoreOutage.WIPED:
                store.registers.clear()

    def links_across(self, outage):
        if outage.fault.kind is Kind.LEAVE:
            return []
        majority = [name for name in self.mesh.names if name not in outage.minority]
        return [*product(outage.minority, majority), *product(majority, outage.minority)]

    def complete(self, outage):
        if outage is not self.outage:
            return
        mesh = self.mesh
        if outage.fault.kind is Kind.LEAVE:
            mesh.in_background(mesh.leave(outage.minority[0]))
        if outage.fault.kind is Kind.SLEEP:
            mesh.pause(outage.minority[0], suspend=True)
        if outage.fault.kind is not Kind.CRASH:
            for link in self.links_across(outage):
                if link not in mesh.network.cuts:
                    mesh.cut(*link)
            return
        mesh.kill(outage.minority[0])
        for link in self.links_across(outage):  # frames that were held back die with the process
            mesh.loop.call_soon(mesh.network.drop, *link)
        mesh.loop.call_soon(mesh.heal)

    def replays_after_heal(self, world, turn):
        """A turn has made its last operation. Return whether it must now wait, so that it is replayed."""
        outage = self.outage
        if outage and outage.heal is Heal.REPLAY and world.name not in outage.minority:
            self.replayed_turn = turn
            self.mesh.loop.call_soon(self.end, outage, context=contextvars.Context())
        return turn == self.replayed_turn

    def turn_ended(self, turn):
        if self.outage and self.outage.heal is not Heal.END and turn > self.outage.turn:
            self.end(self.outage)

    def end(self, outage):
        """End this outage, if it is still in force."""
        if outage is not None and outage is self.outage:
            self.outage = None
            self.mesh.locks.end_faults()
            self.restore(outage)

    def restore(self, outage):
        mesh = self.mesh
        mesh.note(f"HEAL of {' and '.join(outage.minority)}")
        kept = self.links_across(self.outage) if self.outage else ()
        for link in sorted(mesh.network.cuts.difference(kept)):
            mesh.uncut(*link)
        name = outage.minority[0]
        if outage.fault.kind is Kind.LEAVE or not mesh.is_up(name):
            mesh.restart(name)
        elif mesh.world(name).paused:
            mesh.resume(name)

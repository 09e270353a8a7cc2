"""Plays an operator, who settles doubts truthfully and retries failed turns, on any member."""

import asyncio

from tests.simulation.search.evidence import Retry
from tests.simulation.search.setups import Quirk

from actonce.features.effects.doubts import error_of
from actonce.features.effects.lookup_controls import UNTESTED
from actonce.tasks.poison.deaths import DEATHS_MAX

LOOK_S = 0.2


class Operator:
    def __init__(self, mesh):
        self.mesh = mesh
        self.services = mesh.services
        self.users = mesh.users
        self.spared = set()
        """The turns that have caught an error. A retry would repeat that call, and rightly take a second path."""

    async def settle_doubts(self):
        """Settle the doubts that need a person, once all replicas in reach have listed them for a while.

        No other doubt gets an answer, so a task that waits for one never ends.
        """
        mesh = self.mesh
        earlier = set()
        while True:
            await asyncio.sleep(LOOK_S)
            engines = [mesh.engine(name) for name in mesh.reachable()]
            listed = set.intersection(*map(self.doubts_for_a_person, engines)) if engines else set()
            for key, _ in sorted(listed & earlier):
                if not self.services.under_way[key]:
                    await mesh.post(mesh.rng.choice(mesh.names), f"/doubts/{key}", self.answer(key))
            earlier = listed

    def doubts_for_a_person(self, engine):
        """Return the key and the state of each doubt that only a person can settle."""
        return {
            (doubt.key, repr(doubt.effect.doubt))
            for doubt in engine.doubts.open()
            if doubt.waits == "person" and self.needs_a_person(doubt, error_of(engine.ledger, doubt.key) or "")
        }

    def needs_a_person(self, doubt, cause):
        """Of a broken or untested lookup, the operator knows only what the doubt's cause says."""
        if UNTESTED in cause:
            return True
        service = next(one for name, one in self.mesh.setup.services.items() if name in doubt.effect.intent.sink)
        is_broken = service.quirk in (Quirk.FINDS_NOTHING, Quirk.FINDS_ANYTHING) and "lookup is not trusted" in cause
        has_lookup = service.can_lookup and not is_broken
        return not has_lookup and (not service.dedupes or doubt.key in self.services.declined)

    def answer(self, key):
        if key in self.services.done:
            return {"answer": "posted", "result": self.services.receipt("operator", key)}
        program = self.mesh.program
        may_skip = program.gives_up and program.numbers_attempts  # an equal post keeps its key, and so stays given up
        return {"answer": self.services.dice("operator", key).choice(("resend", "skip")) if may_skip else "resend"}

    async def review(self, key):
        """Retry a turn once if it has failed, and wait for its new result."""
        mesh = self.mesh
        if mesh.program.is_retried and key not in self.spared and not any(ok for ok, _ in mesh.evidence.results[key]):
            await asyncio.sleep(mesh.rng.choice((0, LOOK_S)))
            mesh.evidence.retries[key] = Retry(self.users.await_next_result(key), mesh.loop.time())
            await self.retry(key)
            await self.users.until_told(key)
        self.users.closed.add(key)

    def review_quarantine(self, key, done):
        """Retry a quarantined task, if the trial has killed enough processes to explain that.

        A crash and a deploy may kill three holders of one task in a row, which no replica can tell from a poison task.
        After fewer kills, the quarantine is told as the task's result, and so becomes a finding.
        """
        kills = list(self.mesh.history.of("killed"))
        if len(kills) >= DEATHS_MAX:
            self.users.retried[key].add(done.stamp)
            self.mesh.note(f"the operator retries {key}, which was quarantined")
            self.mesh.in_background(self.retry(key))

    async def retry(self, key):
        """Ask for a retry. It may count without an answer, so look whether it has before asking again."""
        mesh = self.mesh
        task = self.users.tasks[key]
        # The hooks of these programs undo nothing, but only the operator can say so.
        request = (f"/rewind/{task}", {"accept_differences": True}) if mesh.program.has_hook else (f"/retry/{task}",)
        while not await mesh.post(mesh.rng.choice(mesh.names), *request):
            mesh.faults.end(mesh.faults.outage)
            await asyncio.sleep(LOOK_S)
            await mesh.wait(lambda: not mesh.faults.outage and mesh.converged())
            done = mesh.live()[0].ledger.task(task).done
            if done is None or done.stamp not in self.users.retried[key]:
                return

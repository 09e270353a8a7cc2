"""Changes the mesh while its tasks run: its roster, or the agent's guard."""

import asyncio

from tests.runtime.harness import dice
from tests.simulation.search.setups import WITNESS

PAUSE_S_MAX = 0.6
OTHER_GUARD = {"majority": "available", "available": "majority"}


class Changes:
    def __init__(self, mesh):
        self.mesh = mesh
        self.rng = dice(mesh.seed, "changes")
        self.deployed = set()

    def guard_of(self, name):
        """Return the agent's guard in the code that this member would start now."""
        guard = self.mesh.setup.deployed_guard
        if guard is None:
            return "majority"
        return guard if name in self.deployed else OTHER_GUARD[guard]

    async def run(self):
        if self.mesh.setup.changes_roster:
            voter = self.rng.choice(self.mesh.names)
            await self.change_roster("remove", voter)
            await self.change_roster("add", voter)
        if self.mesh.setup.deployed_guard:
            workers = self.mesh.names.removesuffix(WITNESS)
            for name in self.rng.sample(workers, len(workers)):
                await self.deploy(name)

    async def pause(self):
        await asyncio.sleep(self.rng.uniform(0, PAUSE_S_MAX))

    async def change_roster(self, verb, voter):
        mesh = self.mesh
        while any((voter in engine.electorate.version.names) != (verb == "add") for engine in mesh.live()):
            await self.pause()
            await mesh.post(self.rng.choice(mesh.reachable()), "/roster", {verb: voter})

    async def deploy(self, name):
        """Restart a member on the new code, without letting its tasks finish."""
        mesh = self.mesh
        await self.pause()
        await mesh.wait(lambda: mesh.faults.outage is None and mesh.is_formed())
        self.deployed.add(name)
        mesh.note(f"DEPLOY at {name}: guard {self.guard_of(name)}")
        mesh.restart(name)

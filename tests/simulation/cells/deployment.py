"""Several simulated meshes of one agent, with their directory."""

import asyncio
import random

import anyio
from msgspec import msgpack
from tests.runtime.harness import Lab
from tests.simulation.cells.network import SimNetwork

from actonce.core.errors import ActonceError, NotSettled, raise_if_error
from actonce.core.settings import LAN
from actonce.facade.commands import Commands
from actonce.features.cells.directory import Directory
from actonce.features.cells.following import follow
from actonce.features.cells.messages import Request
from actonce.features.cells.split import Split
from actonce.server.http.api import HttpApi
from actonce.sim.locks import LockStore, SimLockService

AGENT = "kevin"
SECRET = b"a secret that all cells of the deployment share"


class SimCell(Lab):
    """The address of a replica is its name, with the port 1."""

    def __init__(self, deployment, cell, names, **options):
        super().__init__(deployment.make_agent, names, deployment.settings, deployment.seed, **options)
        self.deployment = deployment
        self.cell = cell
        self.take_slots = ""
        self.feed.posts = deployment.posts
        self.failures = deployment.failures

    def start(self, name, *, new=False):
        engine = super().start(name, new=new)
        engine.cell.address = f"{name}:1"
        engine.cell.founding.confirmation = self.take_slots
        engine.cell.calls.make_network = lambda: SimNetwork(self.deployment, name, engine.world)
        engine.cell.calls.secrets = (SECRET,)
        self.deployment.apis[engine] = HttpApi(engine, SECRET)
        if not engine.follow:
            following = asyncio.create_task(follow(self.deployment.directory(name), engine.cell))
            engine.world.on_kill.append(following.cancel)
        return engine


class Deployment:
    def __init__(self, make_agent, *, settings=LAN, seed=1):
        self.make_agent = make_agent
        self.settings = settings
        self.seed = seed
        self.nats = LockStore(random.Random(f"{seed}/nats"), slow_share=0)
        self.secrets = (SECRET,)
        """Those that sign the layout."""
        self.cells = {}
        self.posts = []
        self.failures = []
        self.progress = []
        self.apis = {}
        self.requests = []
        """Caller, replica and first line of each HTTP request."""
        self.unreachable = set()
        """The replicas that callers from outside their mesh cannot reach."""
        self.silent = set()
        """Those that take their requests, and never answer."""

    async def add(self, cell, names, **options):
        mesh = self.cells[cell] = SimCell(self, cell, names, **options)
        await mesh.form()
        return mesh

    def mesh_of(self, name):
        return next(mesh for mesh in self.cells.values() if name in mesh.nodes)

    def engine(self, name):
        return self.mesh_of(name).engine(name)

    def live(self):
        return [engine for mesh in self.cells.values() for engine in mesh.live()]

    def directory(self, client):
        return Directory(SimLockService(self.nats, client), AGENT, lambda: self.secrets)

    def splitting(self, source="home", target="two", **options):
        return Split(
            directory=self.directory("command"),
            ask=self.ask,
            source=list(self.cells[source].nodes),
            target=list(self.cells[target].nodes),
            progress=self.progress.append,
            **options,
        )

    async def split(self, source="home", target="two", **options):
        return await self.splitting(source, target, **options).run()

    async def ask(self, address, request, answer):
        request = msgpack.decode(msgpack.encode(request), type=Request)
        found = await self.call(address, lambda engine, reply: Commands(engine).split_step(request, reply))
        return msgpack.decode(msgpack.encode(found), type=answer)

    async def call(self, name, send):
        """Run `send(engine, reply)` on a replica as a request from outside would, and return the reply."""
        await anyio.sleep(0.002)
        name = name.removesuffix(":1")
        engine = self.engine(name)
        if engine.world.dead or name in self.unreachable:
            raise NotSettled(f"{name} is unreachable")
        replies = asyncio.Queue()

        def begin():
            try:
                send(engine, replies.put_nowait)
            except ActonceError as error:
                replies.put_nowait(error)

        engine.world.on_kill.append(lambda: replies.put_nowait(NotSettled(f"{name} has died")))
        engine.world.guard(begin)
        with anyio.move_on_after(10):
            return raise_if_error(await replies.get())
        raise NotSettled(f"{name} does not answer")

    def holders(self, text):
        """The replicas that have this text anywhere on their disks."""
        found = []
        for mesh in self.cells.values():
            for name, node in mesh.nodes.items():
                rows = [row.data for row in (*node.disk.rows, *node.disk.archive.rows())]
                if any(text.encode() in data for data in (*rows, *node.disk.blobs.files.values())):
                    found.append(name)
        return found

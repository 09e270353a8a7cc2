"""A mesh of voters on separate machines, for a scripted story about one handler."""

from itertools import count

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce import CallableSink
from actonce.core.ownership import owner
from actonce.core.settings import LAN
from actonce_crdt import unpack_value


class Voters(Lab):
    """Runs `handler(ctx, mesh)` as the task "job". The sink "out" keeps duplicates, and has no lookup."""

    def __init__(self, handler, names="abc", settings=LAN, roster=(), guard="majority", hook=None, seed=1):
        self.posts = []
        self.runs = []
        """The replica of each run of the handler."""
        self._handler = handler
        self._hook = hook
        self._guard = guard
        self._keys = map(str, count())
        super().__init__(self._agent, names, settings, seed, roster=roster)
        self.one_host = False

    async def publish(self, body, key):
        self.posts.append(body)
        return "sent"

    def _agent(self, world, feed):
        agent = new_agent("shop", guard=self._guard)
        agent.sink("out", CallableSink(self.publish, publish_timeout_s=1))

        @agent.task("job", retries=5)
        async def job(ctx, payload):
            self.runs.append(world.name)
            return await self._handler(ctx, self)

        if self._hook is not None:
            agent.on_failure("job")(self._hook)
        return agent

    async def open(self):
        await self.form()
        voters = self.roster or self.names
        electorates = [self.engine(name).electorate for name in voters]
        await self.sure(lambda: all(one.votes and len(one.version.voters) == len(voters) for one in electorates))
        return self

    def begin(self):
        """Submit a task that belongs to the first live replica in alphabetical order, and return its id."""
        key = next(key for key in self._keys if self._has_alphabetical_owners(f"job/{key}"))
        self.submit("a", "job", None, key)
        return f"job/{key}"

    def _has_alphabetical_owners(self, task):
        members = [engine.me for engine in self.live()]
        return all(owner(task, members[index:], lambda _: True) == first for index, first in enumerate(members))

    def ask(self, task, on="a"):
        """Ask a replica for a task's result or error, as a caller does. The list gets the answer."""
        told = []
        self.engine(on).inbox.result(task, lambda done: told.append(unpack_value(done.result)))
        return told

    async def result(self, task, on="a"):
        told = self.ask(task, on)
        await self.sure(lambda: told, 15)
        return told[0]

    async def cancel(self, task, on):
        told = []
        self.engine(on).cancelling.cancel(task, told.append)
        await self.sure(lambda: told, 15)
        return told[0]

    def doubts(self, on):
        return [doubt.key for doubt in self.engine(on).doubts.open()]

    async def rejoin(self):
        """End all cuts, and wait until the replicas have the same entries."""
        self.heal()
        await self.sure(lambda: self.all_act() and self.converged())

    def drop_links(self, name):
        """Break a replica's connections, so that it gets what it has missed in one piece."""
        for other in sorted(self.nodes.keys() - {name}):
            self.network.drop(name, other)

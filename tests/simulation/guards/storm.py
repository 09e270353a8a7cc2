"""Three replicas under every kind of partition, kills and a deploy. People send each request to all three."""

import asyncio
from collections import Counter
from dataclasses import replace

from tests.runtime.harness import LAN, Lab, dice

SETTINGS = replace(LAN, unload_after_s=2)
REQUEST_PERIOD_S = 2.0


class Storm(Lab):
    """`request(number)` is called every two seconds while the faults last."""

    def __init__(self, make_agent, seed):
        super().__init__(make_agent, "abc", SETTINGS, seed)
        self.rng = dice(seed, "storm")
        self.requests = 0
        self._unacknowledged = {}
        self._unanswered = {}

    async def blow(self, request, *, long_cut_s=60):
        """Go through all faults in a random order, heal, and wait for the work to end."""
        await self.form()
        await self.lapse(5)  # all three get their votes
        faults = [
            lambda name: self._cut(name, 5),
            lambda name: self._cut(name, long_cut_s),
            lambda name: self._cut(name, 5, both_ways=False),
            self._flap,
            self._kill,
            self._deploy,
        ]
        self.rng.shuffle(faults)
        people = asyncio.ensure_future(self._people(request))
        for fault in faults:
            await self.lapse(self.rng.uniform(2, 5))
            await fault(self.rng.choice(self.names))
        people.cancel()
        for _ in range(30):
            self._insist()
            await self.lapse(1)

    def order(self, kind, number, *, approval=None):
        """Submit until a replica acknowledges, and then say yes whenever the task waits for that."""
        self._unacknowledged[f"{kind}/{number}"] = (kind, number)
        if approval is not None:
            self._unanswered[f"{kind}/{number}"] = approval

    def miscounted(self, expected):
        """The posts that the feed has not got exactly once, with their counts."""
        counts = Counter(post.body for post in self.feed.posts)
        return {body: counts[body] for body in {*expected, *counts} if counts[body] != 1 or body not in expected}

    async def _people(self, request):
        while True:
            request(self.requests)
            self.requests += 1
            for _ in range(4):
                self._insist()
                await asyncio.sleep(REQUEST_PERIOD_S / 4)

    def _insist(self):
        for task in self.acknowledged:
            self._unacknowledged.pop(task, None)
        for engine in self.live():
            for kind, number in self._unacknowledged.values():
                self.submit(engine.me.name, kind, number, str(number))
            for task, prefix in self._unanswered.items():
                state = engine.ledger.task(task)
                for wait in state.current_wait.waits if state.done is None and state.current_wait else ():
                    if wait.name.startswith(prefix):
                        self.signal(engine.me.name, task, wait.name, True, key="click")

    async def _cut(self, name, seconds, *, both_ways=True):
        self.isolate(name, both_ways=both_ways)
        await self.lapse(seconds)
        self.heal()

    async def _flap(self, name):
        for _ in range(5):
            await self._cut(name, self.rng.uniform(0.5, 3))
            await self.lapse(self.rng.uniform(0.2, 1.5))

    async def _kill(self, name):
        self.kill(name)
        await self.lapse(4)
        self.start(name)

    async def _deploy(self, first):
        for name in sorted(self.names, key=lambda name: name != first):
            await self.leave(name)
            self.start(name)
            await self.sure(self.is_formed)

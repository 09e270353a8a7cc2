"""The faults of a pair, one after the other, under load; and what is measured at each."""

import asyncio
import signal
import time
from collections import Counter

from tests.lab.pair.stage import NAMES, STORE_NODE

from actonce.lab.bench.event_log import BEGAN, PASSED, elsewhere, under_way
from actonce.lab.bench.load import Endless
from actonce.lab.demo.relay import Relay

ALL_FAULTS = [*((fault, name) for fault in ("kill", "freeze", "cut off") for name in NAMES), ("split", NAMES)]
SOME_FAULTS = [("kill", "a"), ("freeze", "b"), ("split", NAMES)]
KIND = "decide"
"""The kind of the lab's agent that has the default guard."""
FAILOVER_LIMIT_S = 10.0
ALONE_S = 1.0
"""How long a fault lasts after the failover. A loser that still acts would double the posts of this time."""
QUIET_TURNS = 20
QUIET_TRIES = 3
"""A periodic check of the store can fall among the turns, but not each time."""
ARRIVAL_S = 0.05


class Story:
    """One run. `violations` has a sentence for whatever should not be."""

    def __init__(self, stage, rate):
        self.stage = stage
        self.facts = {"failovers": []}
        self.violations = []
        self._messages = Endless()
        self._relay = Relay(stage.replicas, self._messages, rate, KIND)

    async def run(self, faults):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._relay.run())
                await self._turns_leave_the_store_alone()
                for fault, name in faults:
                    await self._survive(fault, name)
                self._messages.stop = True
            if await self.stage.converge(len(self._messages)) != 1:
                self.violations.append("the replicas did not finish all tasks, or disagree about them")
            counts = self._posts_by_message()
            self.violations += [f"the feed got no post for {one.id}" for one in self._messages[:] if not counts[one.id]]
        finally:
            self._count_posts()

    async def _turns_leave_the_store_alone(self):
        stage = self.stage
        for _ in range(QUIET_TRIES):
            bytes_before = stage.bytes_to_store
            wanted = len(stage.feed.posts) + QUIET_TURNS
            await stage.until("some turns", lambda wanted=wanted: len(stage.feed.posts) >= wanted)
            if stage.bytes_to_store == bytes_before:
                print(f"lab: {QUIET_TURNS} turns made no request to the store", flush=True)
                return
        self.violations.append(f"each batch of {QUIET_TURNS} turns came with requests to the store")

    async def _survive(self, fault, name):
        stage = self.stage
        pids = {replica.name: replica.child.pid for replica in stage.replicas}
        await stage.until("both to work", lambda: all(under_way(stage.diary.read(), pid) for pid in pids.values()))
        struck_at = await self._strike(fault, name)
        new_work_s, winner_pid = await self._new_work(struck_at, first_number=len(self._messages))
        (loser,) = (one for one in NAMES if pids[one] != winner_pid)
        if loser not in name:
            self.violations.append(f"{fault} {name}: {name} began new work")
        running_s = await self._takeover(struck_at, pids[loser])
        await asyncio.sleep(ALONE_S)

        self._heal(fault, name)
        healed_at = time.monotonic()
        await stage.until_paired()
        paired_s = time.monotonic() - healed_at
        times = {"new_work_s": new_work_s, "running_s": running_s, "paired_s": paired_s}
        rounded = {label: None if seconds is None else round(seconds, 2) for label, seconds in times.items()}
        self.facts["failovers"].append({"fault": fault, "loser": loser, **rounded})
        print(f"lab: {fault} {name}: {rounded}", flush=True)

    async def _strike(self, fault, name):
        """Return the time of the fault."""
        stage = self.stage
        struck_at = time.monotonic()
        match fault:
            case "kill":
                await stage.named(name).child.akill()
            case "freeze":
                struck_at = await self._freeze(stage.named(name).child)
            case "cut off":
                stage.wire.partition(stage.nodes(name), [*stage.nodes(NAMES.replace(name, "")), STORE_NODE])
            case "split":
                stage.wire.partition(stage.nodes("a"), stage.nodes("b"))
        return struck_at

    async def _freeze(self, child):
        """Avoid the instant between the gate and the socket: such a post may arrive twice, as the manual says."""
        while True:
            frozen_at = time.monotonic()
            child.freeze()
            await asyncio.sleep(ARRIVAL_S)
            lines = [line for line in self.stage.diary.read() if line.pid == child.pid and line.at > frozen_at - 1]
            leaving = {line.subject.split("/")[1] for line in lines if line.what == PASSED}
            if leaving <= self._posts_by_message().keys():
                return frozen_at
            child.signal(signal.SIGCONT)
            await asyncio.sleep(ARRIVAL_S)

    def _heal(self, fault, name):
        self.stage.wire.heal()
        if fault == "kill":
            self.stage.start(self.stage.named(name))
        elif fault == "freeze":
            self.stage.named(name).child.signal(signal.SIGCONT)

    async def _new_work(self, struck_at, first_number):
        """When, and in which process, the first handler began whose message was sent after the fault."""

        def first_new_handler():
            new_tasks = {f"{KIND}/{message.id}" for message in self._messages[first_number:]}
            lines = self.stage.diary.read()
            return next((line for line in lines if line.what == BEGAN and line.subject in new_tasks), None)

        line = await self.stage.until("new work", first_new_handler, FAILOVER_LIMIT_S, interval_s=0.1)
        return line.at - struck_at, line.pid

    async def _takeover(self, struck_at, loser_pid):
        """When the last of the loser's running tasks began on the winner. None if it had just finished all."""
        diary = self.stage.diary
        orphans = under_way([line for line in diary.read() if line.at <= struck_at], loser_pid)

        def began_on_the_winner():
            return elsewhere([line for line in diary.read() if line.at > struck_at], BEGAN, loser_pid)

        def are_taken_over():
            return set(orphans) <= began_on_the_winner().keys()

        await self.stage.until(f"the takeover of {orphans}", are_taken_over, FAILOVER_LIMIT_S, interval_s=0.1)
        began = began_on_the_winner()
        return max((began[task] - struck_at for task in orphans), default=None)

    def _posts_by_message(self):
        return Counter(post.body["to"] for post in self.stage.feed.posts)

    def _count_posts(self):
        counts = self._posts_by_message()
        self.facts |= {"messages": len(self._messages), "posts": counts.total()}
        self.violations += [f"the feed got {count} posts for {one}" for one, count in counts.items() if count > 1]

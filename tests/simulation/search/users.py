"""Plays the users, who submit, approve and cancel on any member, and ask every member for each result."""

import asyncio
from collections import defaultdict

from msgspec.structs import replace
from tests.simulation.search.evidence import Answer, Cancellation, reason

from actonce_crdt import parse_ref, unpack_value

RESEND_S = 0.1


class Users:
    def __init__(self, mesh):
        self.mesh = mesh
        self.evidence = mesh.evidence
        self.tasks = {}
        """The ids of the tasks whose results are awaited, by key."""
        self.told_by = defaultdict(set)
        self.stamps = defaultdict(set)
        """By key, the stamps of the outcomes that were told."""
        self.retried = defaultdict(set)
        """The same, up to an operator's retry. A member tells these until it hears of the retry."""
        self.closed = set()
        """The keys of the tasks that have ended, and that nobody will retry."""

    async def send_task(self, kind, key, payload=None, *, only_at=None, attributes=None):
        """Submit a task until a member acknowledges it. Like a proxy, leave out those that are down or cut off."""
        mesh = self.mesh
        if only_at is None:
            self.await_result(key, f"{kind}/{key}")
        body = {"kind": kind, "key": key, "payload": payload or key}
        if attributes:
            body["attributes"] = attributes
        while True:
            for name in only_at or mesh.rng.sample(mesh.reachable(), len(mesh.reachable())):
                if answer := await mesh.post(name, "/submit", body):
                    self.await_result(key, answer["task"])  # the replica chooses the id of a local task
                    return
            await asyncio.sleep(RESEND_S)

    async def run_task(self, kind, key, payload=None):
        await self.send_task(kind, key, payload)
        await self.until_told(key)

    def request_signal(self, task, name, delay_s):
        if name not in self.evidence.answers:
            self.evidence.answers[name].append(Answer(name))
            self.mesh.in_background(self.send_signal(task, name, delay_s))

    async def send_signal(self, task, name, delay_s=0.0):
        """Send a signal until a member acknowledges it. If that one loses it, the task never ends."""
        await asyncio.sleep(delay_s)
        body = {"task": task, "name": name, "value": True if name == "approval" else name, "key": name}
        while task.partition("/")[2] not in self.closed:
            if await self.mesh.post(self.mesh.rng.choice(self.mesh.names), "/signal", body):
                return
            await asyncio.sleep(RESEND_S)

    async def cancel(self, cancel, victim):
        """Ask one member, once, to cancel the current turn."""
        mesh = self.mesh
        await asyncio.sleep(cancel.delay_s)
        key = f"turn{mesh.turn}"
        name = victim
        if not (cancel.is_at_victim and mesh.is_awake(victim)):
            name = mesh.rng.choice(mesh.reachable() or mesh.names)
        answer = await mesh.post(name, f"/cancel/turn/{key}")
        self.evidence.cancellation = Cancellation(key, name, answer and answer["state"], mesh.loop.time())

    def is_told(self, key):
        return bool(self.told_by[key]) and self.told_by[key].issuperset(self.mesh.reachable())

    async def until_told(self, key):
        await self.mesh.wait(lambda: self.is_told(key))

    def await_result(self, key, task):
        if key not in self.tasks:
            self.tasks[key] = task
            self.evidence.results[key] = []
            self.ask_everywhere(key)

    def await_next_result(self, key):
        """Return what a task's result was so far, and wait for that of its retry."""
        earlier = self.evidence.results.pop(key)
        self.retried[key] |= self.stamps.pop(key)
        self.told_by[key].clear()
        self.ask_everywhere(key)
        return earlier

    def ask_everywhere(self, key):
        for engine in self.mesh.live():
            self.ask_result(engine, key)

    def ask_results(self, engine):
        for key in self.tasks:
            self.ask_result(engine, key)

    def ask_result(self, engine, key):
        def tell(done):
            if done.how == "aside" and done.stamp not in self.retried[key]:
                self.mesh.operator.review_quarantine(key, done)
            if done.stamp in self.retried[key]:
                engine.world.call_later(RESEND_S / 2, ask)
            elif ref := parse_ref(done.result):
                engine.blobs.load(ref, lambda result: tell(replace(done, result=result)))
            else:
                self.note_result(engine.me.name, key, done)

        def ask():
            engine.inbox.result(self.tasks[key], tell)

        engine.world.guard(ask)

    def note_result(self, name, key, done):
        told = value = unpack_value(done.result)
        if isinstance(told, dict) and "invoice" in told:
            self.evidence.invoices[key] = told["invoice"]
            value = told["value"]
        result = (done.ok, value if done.ok else reason(value))
        if key not in self.mesh.program.turn_keys:
            self.closed.add(key)
        self.told_by[key].add(name)
        self.stamps[key].add(done.stamp)
        if result not in self.evidence.results[key]:
            self.evidence.results[key].append(result)
            self.mesh.note(f"{name} tells the result of {key}: {told}")

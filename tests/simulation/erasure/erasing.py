"""A simulated assistant that stores each message in every way, and the scenarios of its erasure."""

from dataclasses import replace

import anyio
from tests.agents import in_modes, new_agent
from tests.runtime.harness import Lab, broken, dice

from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.sim.feed import FeedSink
from actonce_crdt import is_erased, unpack_value

MARKER = "passport-X7741"
ADA = "chat/ada"
EMPTY = {"history": [], "count": 0, "notes": ""}


class Assistant(Lab):
    """A turn returns the memory that it found."""

    def __init__(self, names="abc", *, settings=LAN, seed=1, **options):
        roster = tuple(names) if options.get("guard") == "majority" else ()
        super().__init__(self._agent, names, settings, seed, roster=roster)
        self.options = options
        self.started = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.options.get("guard"))
        agent.sink("room", FeedSink(feed, world))

        @agent.task("chat", conversation=lambda message: message["chat"], retries=0, **self.options)
        async def chat(ctx, message):
            async def think():
                if message.get("forget"):
                    await ctx.erase_conversation()
                return text * message.get("times", 1)

            text = message["text"]
            memory = ctx.conversation
            found = {
                "history": list(memory.list("history")),
                "count": memory.counter("count").value,
                "notes": str(memory.text("notes")),
            }
            self.started.append(ctx.task)
            ctx.emit(text)
            memory["last"] = await ctx.step("think", think)
            await ctx.post("room", text)
            await ctx.spawn("child", {"text": text, "depth": 1}, delay=message.get("delay"))
            if message.get("reminds"):
                await ctx.schedule("nag", "chat", {"chat": "ada", "text": text}, every=message["reminds"])
            await anyio.sleep(message.get("work_s", 0.01))
            await world.alive()
            if message.get("takes"):
                await ctx.take_messages(limit=1)
            if message.get("waits"):
                await ctx.wait_for("go")
            if message.get("fails"):
                raise ValueError(text)
            memory.list("history").append(text)
            memory.set("said").add(text)
            memory.counter("count").add(1)
            memory.text("notes").append(text)
            return found

        @agent.on_failure("chat")
        async def apologise(ctx, failure):
            await ctx.post("room", failure.messages)

        @agent.task("child")
        async def child(ctx, order):
            if order["depth"]:
                await ctx.spawn("child", {**order, "depth": 0})
            return order["text"]

        return agent

    def send(self, name, key, text=MARKER, chat="ada", **fields):
        self.submit(name, "chat", {"chat": chat, "text": text, **fields}, str(key))

    async def say(self, name, key, text=MARKER, **fields):
        self.send(name, key, text, **fields)
        await self.sure(lambda: f"chat/{key}" in self.acknowledged)

    async def answer(self, name, key):
        await self.sure(lambda: self.task(name, key).done is not None)
        return unpack_value(self.task(name, key).done.result)

    async def ask(self, name, key, text=MARKER, **fields):
        await self.say(name, key, text, **fields)
        return await self.answer(name, key)

    def task(self, name, key):
        return self.engine(name).ledger.task(f"chat/{key}")

    async def erase(self, name="a"):
        replies = []
        Commands(self.engine(name)).erase_conversation(ADA, replies.append)
        await self.sure(lambda: bool(replies))
        return replies[0]

    def status(self, name="a"):
        return Queries(self.engine(name)).erasure(ADA)

    def export(self, name, conversation=ADA):
        return finish(Queries(self.engine(name)).export_conversation(conversation))

    def holders(self):
        """The replicas that have the marker anywhere on their disks."""
        found = []
        for name, node in self.nodes.items():
            rows = [*node.disk.rows, *node.disk.archive.rows()]
            if any(MARKER.encode() in data for data in (*(row.data for row in rows), *node.disk.blobs.files.values())):
                found.append(name)
        return found

    async def erased(self, name="a", *, but=()):
        """The disks must be clean at the moment of the report."""
        await self.sure(lambda: self.status(name) is not None and self.status(name)["pending"] == list(but))
        assert set(self.holders()).isdisjoint(self.status(name)["finished"]), "a finished replica holds the marker"

    async def check(self):
        await self.sure(lambda: not any(engine.ledger.eraser.dirty for engine in self.live()))
        assert await self.quiet(), self.story()
        await self.sure(lambda: not self.lacking_blobs())
        assert self.holders() == [], "a disk holds the marker"
        assert broken(self) == []


def after(*texts):
    return {"history": list(texts), "count": len(texts), "notes": "".join(texts)}


async def everything_goes(**options):
    lab = Assistant(**options)
    await lab.form()
    await lab.ask("a", "bob", "tea", chat="bob", times=9000)
    await lab.ask("a", 1, times=2000)
    await lab.ask("b", 2, delay=3600)
    await lab.ask("c", 3, fails=True)
    await lab.say("a", 4, waits=True)
    await lab.say("b", 5)
    lab.signal("c", "chat/4", "other", MARKER)
    await lab.lapse(12)
    bob = lab.export("b", "chat/bob")
    assert lab.holders() == ["a", "b", "c"]

    assert await lab.erase() is True
    assert await lab.ask("c", 6, "hello") == EMPTY, "a turn saw erased memory"
    await lab.erased()
    await lab.check()
    assert lab.export("b", "chat/bob") == bob
    for name in lab.names:
        lab.restart(name)
    assert await lab.whole()
    lab.acknowledged.clear()
    assert await lab.ask("b", 1, times=2000) == "its conversation was erased"
    assert await lab.ask("b", 7, "again") == after("hello")
    assert lab.started == [f"chat/{key}" for key in ("bob", 1, 2, 3, 4, 6, 7)]


async def a_running_turn_is_stopped(**options):
    lab = Assistant(**options)
    await lab.form()
    await lab.say("a", 1, work_s=1)
    await lab.sure(lambda: bool(lab.started))
    for key in range(2, 150):
        lab.send("a", key)
    await lab.say("a", 150)
    await lab.erase("b")
    assert await lab.ask("c", "new", "hello") == EMPTY
    await lab.check()
    assert lab.started == ["chat/1", "chat/new"], "an erased turn started"


async def a_handler_says_goodbye(**options):
    """Its owner dies after the step that asks, so the replay never makes the call."""
    lab = Assistant(**options)
    await lab.form()
    await lab.ask("a", 1, delay=3600)
    await lab.say("a", 2, forget=True, work_s=1, takes=True)
    await lab.say("c", "merged")
    await lab.say("b", 3, "hello")
    await lab.sure(lambda: "chat/2/#1" in set(lab.feed.keys()))
    lab.restart(lab.task("a", 2).claim.claimant[0])
    await lab.answer("a", 2)
    await lab.lapse(1)
    for name in lab.names:
        assert await lab.answer(name, 2) == await lab.answer(name, "merged") == after(MARKER), "the farewell was lost"
    assert await lab.answer("a", 3) == EMPTY, "the next turn did not start afresh"
    await lab.erased()
    await lab.check()
    assert await lab.ask("c", 4, "again") == after("hello")


async def the_request_overtakes_a_message(**options):
    lab = Assistant(interrupt=lambda message: message.get("forget"), concurrency=1, **options)
    await lab.form()
    await lab.say("a", 1, work_s=60)
    await lab.sure(lambda: bool(lab.started))
    await lab.say("b", 2)
    await lab.say("c", 3, forget=True)
    await lab.say("b", 4, "hello")
    assert await lab.answer("a", 4) == EMPTY
    await lab.erased()
    await lab.check()
    assert lab.started == ["chat/1", "chat/3", "chat/4"]


async def reminders_end(settings=LAN, **options):
    """One is queued behind the request, and the name is used again."""
    lab = Assistant(settings=replace(settings, schedule_period_min_s=1), **options)
    await lab.form()
    await lab.ask("a", 1, reminds=2)
    await lab.say("b", 2, forget=True, work_s=4)
    await lab.sure(lambda: len(lab.engine("a").ledger.tasks.turns_of(ADA)) > 1)
    await lab.erased()
    await lab.check()
    assert lab.started == ["chat/1", "chat/2"]
    await lab.ask("c", 3, "hello", reminds=2)
    await lab.sure(lambda: len(lab.started) == 4)
    assert lab.holders() == []


@in_modes(guard="available")
async def an_absent_replica_holds_unread_entries(**options):
    lab = Assistant(**options)
    await lab.form()
    await lab.ask("c", 1)
    lab.isolate("c")
    await lab.ask("c", 2, times=2000)
    await lab.say("c", 3, waits=True)
    await lab.say("c", 4)
    lab.kill("c")
    assert lab.task("a", 2).task is None
    await lab.erase()
    await lab.erased(but="c")
    assert (lab.status()["absent"], lab.holders()) == (["c"], ["c"])
    await lab.ask("a", 5, "hello")

    seen = []
    ledger = lab.engine("a").ledger
    for event in (ledger.changed, ledger.progressed):
        event.subscribe(lambda keys: seen.append(MARKER.encode() in ledger.state.canonical()))
    lab.heal()
    lab.start("c")
    await lab.erased()
    assert set(seen) == {False}, "erased content returned"
    await lab.check()
    assert await lab.ask("c", 6, "again") == after("hello")


@in_modes(guard="available")
async def the_other_side_goes_on(**options):
    """Its turns come after the erasure by every clock, and copy the old history."""
    lab = Assistant(**options)
    await lab.form()
    await lab.ask("c", 1)
    lab.isolate("c")
    await lab.erase()
    await lab.ask("a", 2, "hello")
    await lab.erased(but="c")
    assert await lab.ask("c", 3) == after(MARKER)
    lab.heal()
    await lab.erased("c")
    await lab.check()
    assert await lab.ask("c", 4, "again") == after("hello")


async def clocks_are_wrong(**options):
    lab = Assistant(**options)
    lab.force_skew("b", 3600)
    lab.force_skew("c", -3600)
    await lab.form()
    for eraser in lab.names:
        for name in lab.names:
            await lab.ask(name, f"old-{eraser}{name}")
        await lab.erase(eraser)
        for count, name in enumerate("cba"):
            assert await lab.ask(name, f"new-{eraser}{name}", "hi") == after(*["hi"] * count), "a new turn was erased"
        await lab.erased()
    await lab.check()


async def a_child_outlives_its_turn():
    lab = Assistant("a", settings=replace(EAGER_ARCHIVE, forget_after_s=60), retention=1)
    await lab.form()
    await lab.ask("a", 1, delay=3600)
    await lab.sure(lambda: lab.task("a", 1).task is None, 600)
    await lab.erase()
    await lab.erased()
    assert not lab.engine("a").claims.open


async def under_faults(seed):
    rng = dice(seed, "erasure")
    guard = rng.choice(["available", "available", "majority", "majority"])
    lab = Assistant(seed=seed, settings=rng.choice([LAN, EAGER_ARCHIVE]), guard=guard)
    lab.force_skew(rng.choice("abc"), rng.choice([0, 0, 20, -20, 3600]))
    await lab.form()
    if lab.roster:
        await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
    for name in lab.names:
        await lab.ask(name, f"bob-{name}", "tea", chat="bob", times=9000)
    eraser, victim, _ = rng.sample("abc", 3)

    async def talk(keys):
        for key in keys:
            name = rng.choice(lab.live()).me.name
            lab.send(name, key, times=rng.choice([1, 2000]), work_s=rng.uniform(0, 0.3), fails=rng.random() < 0.2)
            await lab.lapse(rng.choice([0.002, 0.05, 0.5]))

    await talk(range(4))
    fault = rng.choice([lab.kill, lab.isolate, lab.pause, lab.restart])
    fault(victim)
    await talk(range(4, 7))
    await lab.lapse(rng.choice([0, 3]))
    await lab.say(eraser, "last")
    # A message that still waits to be written would rightly count as a new one.
    for engine in lab.live():
        if engine.intake.pending_count() or (fault == lab.pause and engine.me.name == victim):
            lab.restart(engine.me.name)
    await lab.erase(eraser)
    await lab.say(eraser, "new", "hello")
    await lab.lapse(rng.uniform(0.1, 4))
    lab.heal()
    if not lab.is_up(victim):
        lab.start(victim)
    assert await lab.answer(eraser, "new") == EMPTY
    for _ in range(2):
        await lab.lapse(rng.uniform(0, 3))
        lab.restart(rng.choice("abc"))
    await lab.erased(eraser)
    await lab.check()
    assert is_erased(lab.task(victim, "last"))
    assert await lab.ask(victim, "newer", "again") == after("hello")
    assert await lab.ask(victim, "bob", "milk", chat="bob") == after("tea", "tea", "tea")

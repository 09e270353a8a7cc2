"""A scenario for each way in which a replica can be up and yet hold the others back. `planted_stalls` reuses them."""

import asyncio
from itertools import count

import anyio
from tests.agents import in_modes, new_agent
from tests.runtime.harness import broken
from tests.simulation.conversations.conversing import Chat

from actonce import Item, NotSettled, Polled
from actonce.core.ownership import Member, owner
from actonce.core.settings import LAN
from actonce.core.values.payloads import pack_payload
from actonce.facade.queries import Queries
from actonce.sim.checkers import no_long_wait
from actonce.sim.feed import FeedSink
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_conversation

THINK_S = 0.15


class Chats(Chat):
    """Many conversations. A turn makes some steps, and posts once."""

    def __init__(self, names="abc", *, settings=LAN, **options):
        super().__init__(names, settings=settings, **options)
        self.numbers = count()
        self.thoughts = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.options.get("guard"))
        agent.sink("room", FeedSink(feed, world))

        async def think(message, index):
            self.thoughts.append((message["n"], index))
            await anyio.sleep(message.get("work_s", THINK_S) / message.get("steps", 1))
            await world.alive()
            return "x" * message.get("bytes", 1) + str(message["n"])

        @agent.task("chat", **self.options)
        async def chat(ctx, message):
            self.started.append((message["n"], world.name))
            if message.get("blocks_s"):
                world.runner.block.begin()
                with anyio.CancelScope(shield=True):  # no timeout ends a call that blocks
                    await anyio.sleep(message["blocks_s"])
                world.runner.block.end()
            for index in range(message.get("steps", 1)):
                await ctx.step(f"think {index}", think, message, index)
            await ctx.post("room", message["n"])
            return world.name

        if self.extend is not None:
            self.extend(agent, world)
        return agent

    def ask(self, at="a", *, on=None, **fields):
        """Submit the first turn of a new conversation, which `on` owns if it is given. Returns its number."""
        members = [Member(name, 0) for name in self.nodes]
        number = next(n for n in self.numbers if on in (None, owner(f"chat/c{n}", members, lambda _: True).name))
        self.submit(at, "chat", {"chat": f"c{number}", "n": number, **fields}, str(number))
        return number

    async def turn_s(self, **fields):
        """The time from a submission to its outcome."""
        began = self.loop.time()
        await self.ended(self.ask(**fields))
        return self.loop.time() - began

    async def keep_asking(self, seconds, at="a", **fields):
        for _ in range(int(seconds * 2)):
            self.ask(at, **fields)
            await asyncio.sleep(0.5)

    def offer(self, at, key, kind="chat"):
        """Submit, and return a list that gets the answer, whatever it is."""
        engine = self.engine(at)
        packed = pack_payload("the payload", {"chat": "7", "n": key})
        answers = []
        terms = with_conversation(Terms(), engine.agent, kind, packed, None)
        engine.intake.submit(kind, packed, key, answers.append, terms)
        return answers

    def hang(self, name, *, journal=True):
        """Returns the function that ends the fault."""
        world = self.nodes[name].world
        parts = [world.blobs.hang, *([world.journal.hang] if journal else [])]
        for part in parts:
            part.begin()
        return lambda: [part.end() for part in parts]

    def slow(self, name, round_trip_s):
        self.network.slow_peers_s[name] = round_trip_s / 2

    def members(self, name="a"):
        return "".join(sorted(member.name for member in self.engine(name).membership.view.members))

    def view_numbers(self):
        return [engine.membership.view.number for engine in self.live()]

    def warnings(self, name="a"):
        return "\n".join(Queries(self.engine(name)).warnings())

    def is_ready(self, name):
        return Queries(self.engine(name)).is_ready()

    def assert_no_wait_above(self, limit_s):
        assert list(no_long_wait(self, limit_s)) == []


async def one_disk_hangs(*, journal=True, names="abc", guard="available"):
    mesh = Chats(names, guard=guard)
    await mesh.form()
    hung = names[0] if len(names) == 2 else "c"
    healthy = names.replace(hung, "")
    mesh.ask(healthy[0], on=hung, work_s=0.6)  # its claim is known and granted before the disk hangs
    await mesh.lapse(0.5)
    recover = mesh.hang(hung, journal=journal)
    await mesh.keep_asking(12.0, healthy[0], bytes=20_000)
    await mesh.lapse(1.0)
    if len(healthy) > 1:  # the checker needs a second replica that reads the outcomes
        mesh.assert_no_wait_above(10.0)
    assert mesh.members(healthy[0]) == healthy
    assert not mesh.engine(healthy[0]).claims.open
    assert not mesh.is_ready(hung)
    for name in names:
        assert f"replica {hung} has a hung" in mesh.warnings(name)
    assert [type(answer) for answer in mesh.offer(hung, "refused")] == [NotSettled]
    recover()
    await mesh.acting()
    await mesh.settle()
    assert all(mesh.is_ready(name) and not mesh.warnings(name) for name in names)


async def all_disks_pause(seconds):
    """Only the replica that takes the submission has anything to write, so the others' disks seem to be idle."""
    mesh = Chats()
    await mesh.form()
    await mesh.keep_asking(2.0)
    await mesh.settle()
    views = mesh.view_numbers()
    recoveries = [mesh.hang(name) for name in "abc"]
    await mesh.keep_asking(seconds)
    for recover in reversed(recoveries):
        recover()
        await mesh.lapse(0.1)
    await mesh.keep_asking(5.0)
    await mesh.settle()
    assert mesh.view_numbers() == views
    assert len(mesh.thoughts) == len(set(mesh.thoughts)) == len(mesh.feed.posts)


async def one_disk_is_very_slow():
    """It stays out while it has nothing to write, since its test commits are slow too."""
    mesh = Chats()
    await mesh.form()
    mesh.nodes["c"].disk.sync_s = (1.5, 2.0)
    await mesh.keep_asking(10.0)
    assert mesh.members() == "ab"
    views = mesh.view_numbers()
    await mesh.lapse(20.0)
    assert mesh.view_numbers() == views
    mesh.assert_no_wait_above(10.0)
    mesh.nodes["c"].disk.sync_s = (0.001, 0.002)
    await mesh.acting()
    await mesh.settle()


async def a_handler_blocks_its_loop(guard="available"):
    """Within its timeout it keeps its task. The tasks that would have waited behind it go elsewhere."""
    mesh = Chats(guard=guard)
    await mesh.form()
    views = mesh.view_numbers()
    blocker = mesh.ask(on="c", blocks_s=70.0)
    await mesh.runs(blocker, "c")
    await mesh.keep_asking(4.0, on="c")
    await mesh.lapse(4.0)
    await mesh.keep_asking(2.0, on="c")
    await mesh.lapse(2.0)
    assert list(mesh.engine("a").claims.open) == [f"chat/{blocker}"]
    assert "replica c has a blocked handler loop" in mesh.warnings()
    await mesh.lapse(10.0)
    await mesh.settle()
    assert mesh.result(blocker) == "c"
    assert len(mesh.started) == len({number for number, _ in mesh.started})
    assert mesh.view_numbers() == views
    assert not mesh.warnings()


async def a_loop_is_blocked_for_good(guard):
    mesh = Chats(timeout="70s", guard=guard)
    await mesh.form()
    innocent = mesh.ask(on="c", work_s=1.0)
    await mesh.lapse(0.5)
    mesh.nodes["c"].world.runner.block.begin()
    await mesh.lapse(65.0)
    assert mesh.members() == "abc"
    await mesh.lapse(15.0)
    assert mesh.result(innocent) != "c"
    assert not mesh.is_ready("c")
    assert "replica c has a handler loop that is blocked for longer" in mesh.warnings()
    assert broken(mesh) == []


@in_modes(guard="available")
async def near_replicas_die_after_a_step():
    """The distant one has not read the step, so it must wait for them."""
    mesh = Chats()
    await mesh.form()
    mesh.slow("c", 0.3)
    await mesh.lapse(8.0)
    number = mesh.ask(on="a", steps=2)
    await mesh.sure(lambda: (number, 1) in mesh.thoughts)
    for name in "ab":
        mesh.network.drop(name, "c")
        mesh.kill(name)
    await mesh.lapse(10.0)
    for name in "ab":
        mesh.start(name)
    await mesh.ended(number)
    await mesh.settle()
    assert mesh.thoughts.count((number, 0)) == 1


async def a_guarded_turn_on_a_minority(after_s):
    """Wherever the cut falls, c does not acknowledge it."""
    mesh = Chats(guard="majority")
    await mesh.form()
    mesh.isolate("c")
    await mesh.lapse(after_s)
    answers = mesh.offer("c", "yes")
    await mesh.lapse(3.0)
    assert [type(answer) for answer in answers] == [NotSettled]
    assert (mesh.engine("c").ledger.task("chat/yes").task is None) == (after_s > LAN.contact_window_s)
    answers = mesh.offer("a", "yes")
    await mesh.sure(lambda: answers)
    assert answers[0].task == "chat/yes"
    mesh.heal()
    await mesh.settle()


async def sources_on_a_minority():
    """Both sides poll an item, and only c hears another."""
    arrived = asyncio.Event()

    def extend(agent, world):
        @agent.source
        async def heard(ctx):
            await arrived.wait()
            if world.name == "c":
                await ctx.submit("chat", {"chat": "7", "n": "heard"}, key="heard")
            await anyio.sleep_forever()

        @agent.poll(0.2, kind="chat")
        async def polled(ctx, cursor):
            is_new = arrived.is_set() and not cursor
            return Polled([Item("polled", {"chat": "7", "n": "polled"})], 1) if is_new else Polled([], cursor)

    mesh = Chats(guard="majority", extend=extend)
    await mesh.form()
    mesh.isolate("c")
    await mesh.lapse(3.0)
    arrived.set()
    await mesh.lapse(5.0)
    assert not [task for task in mesh.engine("c").ledger.state.tasks if task.startswith("chat/")]
    mesh.heal()
    await mesh.ended("heard")
    await mesh.ended("polled")


@in_modes(guard="available")
async def near_replicas_are_lost_after_a_post():
    """A post waits for the distant replica too, which therefore never repeats it, even when it acts alone at last."""
    mesh = Chats()
    await mesh.form()
    mesh.slow("c", 0.3)
    await mesh.lapse(8.0)
    number = mesh.ask(on="a")
    await mesh.sure(lambda: mesh.feed.posts)
    for name in "ab":
        mesh.network.drop(name, "c")
        mesh.kill(name)
    await mesh.ended(number, "c")
    assert len(mesh.feed.posts) == 1

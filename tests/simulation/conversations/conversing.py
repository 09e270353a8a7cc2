"""A simulated chat agent, and a scenario for each way in which turns could get out of order.

A scenario takes the `Chat` class, or something that makes one, so that a test of a planted bug can keep the mesh.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import count

import anyio
from tests.agents import in_modes, new_agent
from tests.runtime.harness import Lab, broken
from tests.simulation.mesh import GIVEN_UP_S

from actonce import WaitTimeout
from actonce.core.ownership import Member, owner
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.memory.scopes import scope_of
from actonce.sim.feed import FeedSink
from actonce_crdt import unpack_value

HOUR_S = 3600.0


class Chat(Lab):
    """Each turn appends its number to the history, and returns the history that it found."""

    def __init__(self, names="abc", *, settings=LAN, seed=1, extend=None, **options):
        roster = tuple(names) if options.get("guard") == "majority" else ()
        super().__init__(self._agent, names, settings, seed, roster=roster)
        self.options = {"conversation": lambda message: message["chat"], "retries": 0, **options}
        self.extend = extend
        self.key = "7"
        self.broken_turns = set()
        self.started = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.options.get("guard"))
        agent.sink("room", FeedSink(feed, world))

        @agent.task("chat", **self.options)
        async def chat(ctx, message):
            self.started.append((message["n"], world.name))
            seen = list(ctx.conversation.list("history"))
            if message.get("post"):
                await ctx.post("room", message["n"])
            await anyio.sleep(message.get("work_s", 0.01))
            await world.alive()
            for _ in range(message.get("asks", 0)):
                with suppress(WaitTimeout):
                    reply = await ctx.next_message(timeout=message.get("timeout"))
                    ctx.conversation.list("history").append(f"answer {reply['n']}")
            if message.get("sleep_s"):
                await ctx.sleep(message["sleep_s"])
            if message["n"] in self.broken_turns:
                raise ValueError("this turn fails")
            ctx.conversation.list("history").append(message["n"])
            return seen

        @agent.task("busy", placement="local")
        async def busy(ctx, seconds):
            await anyio.sleep(seconds)

        if self.extend is not None:
            self.extend(agent, world)
        return agent

    async def form(self, names=None, *, ranking=None):
        """Start these replicas, or all. With `ranking`, the conversation prefers the replicas in that order."""
        if ranking is not None:
            self.key = next(str(key) for key in count() if _ranking(f"chat/{key}", self.nodes) == ranking)
        self.launch(names)
        await self.acting()
        await self.seat_voters()
        if self.roster:
            await self.sure(lambda: all(engine.electorate.votes for engine in self.live()))
        await asyncio.sleep(0.3)

    async def acting(self):
        def all_act():
            live = {engine.me for engine in self.live()}
            return all(
                engine.membership.in_play() == live and engine.membership.act_until() > engine.world.now()
                for engine in self.live()
            )

        await self.sure(all_act)

    async def lapse(self, seconds):
        """Let virtual time go by."""
        await asyncio.sleep(seconds)

    def send(self, name, number, *, terms=None, **fields):
        self.submit(name, "chat", {"chat": self.key, "n": number, **fields}, str(number), **(terms or {}))

    async def say(self, name, number, **fields):
        """Submit a turn and wait for its acknowledgement."""
        self.send(name, number, **fields)
        await self.sure(lambda: f"chat/{number}" in self.acknowledged)

    async def runs(self, number, name):
        await self.sure(lambda: (number, name) in self.started)

    async def ended(self, number, name="a"):
        await self.sure(lambda: self.engine(name).ledger.task(f"chat/{number}").done is not None)

    def result(self, number, name="a"):
        return unpack_value(self.engine(name).ledger.task(f"chat/{number}").done.result)

    def retry(self, name, number):
        self.engine(name).commands.retry(f"chat/{number}", lambda answer: None)

    def crash_unheard(self, name):
        """Kill an isolated replica, so that its last entries are on its own disk only."""
        for other in sorted(self.nodes.keys() - {name}):
            self.network.drop(name, other)
        self.kill(name)
        self.heal()

    def items(self, name="a"):
        states = self.engine(name).memory.store.scan("l", scope_of(f"chat/{self.key}") + "history")
        return [unpack_value(write.value) for _, state in states for write in state.values(0)]

    async def settle(self):
        """Wait for all work, and apply every checker."""

        def is_quiet():
            busy = [engine.ledger.tasks.open_count() or engine.intake.waits for engine in self.live()]
            return not any(busy) and self.converged()

        await self.sure(is_quiet)
        await asyncio.sleep(0.2)
        await self.sure(is_quiet)
        violations = broken(self)
        assert not violations, violations

    async def expect(self, numbers):
        """The history is this, and each turn found all that stands before it."""
        await self.settle()
        name = self.live()[0].me.name
        assert self.items(name) == numbers
        assert [self.result(number, name) for number in numbers] == [numbers[:index] for index in range(len(numbers))]


def _ranking(conversation, names):
    left = {Member(name, 1) for name in names}
    ranked = ""
    while left:
        first = owner(conversation, left, lambda member: True)
        left.remove(first)
        ranked += first.name
    return ranked


async def changing_replicas_with_wrong_clocks(make):
    chat = make()
    chat.force_skew("a", HOUR_S)
    chat.force_skew("c", -HOUR_S)
    await chat.form()
    for number in range(7):
        await chat.say("abc"[number % 3], number, work_s=0.01 if number else 1.0)
    await chat.expect(list(range(7)))
    assert len({name for _, name in chat.started}) == 1


async def owner_behind_a_slow_link(make):
    chat = make()
    await chat.form(ranking="cab")
    chat.network.slow_s[frozenset("ac")] = 0.25
    await chat.say("a", 0)
    await chat.say("c", 1)
    await chat.expect([0, 1])


async def repeat_of_a_turn_that_the_owner_has_not_read(make):
    chat = make()
    await chat.form(ranking="cab")
    chat.network.slow_s[frozenset("ac")] = 0.25
    chat.send("a", 0)
    await chat.sure(lambda: "chat/0" in chat.engine("b").claims.open)
    await chat.say("b", 0)
    await chat.say("b", 1)
    await chat.expect([0, 1])


@in_modes(guard="available")
async def submission_to_a_replica_that_is_catching_up(make):
    chat = make()
    chat.force_skew("c", -HOUR_S)
    await chat.form(ranking="abc")
    chat.kill("c")
    await chat.say("a", 0, work_s=2.0)
    await chat.say("a", 1)
    chat.start("c")
    await chat.say("c", 2)
    await chat.expect([0, 1, 2])


async def takeover(make):
    chat = make()
    await chat.form(ranking="abc")
    for number in range(3):
        await chat.say("c", number, work_s=0.5, post=True)
    await chat.runs(1, "a")
    chat.kill("a")
    await chat.expect([0, 1, 2])
    assert chat.started == [(0, "a"), (1, "a"), (1, "b"), (2, "b")]


@in_modes(guard="available")
async def new_owner_joins_during_a_turn(make):
    chat = make()
    await chat.form("ab", ranking="cab")
    await chat.say("b", 0, work_s=2.0)
    chat.start("c")
    await chat.acting()
    await chat.say("b", 1)
    await chat.expect([0, 1])
    assert chat.started == [(0, "a"), (1, "c")]


@in_modes(guard="available")
async def dead_turn_is_retried_during_another(make):
    """The operator's clock is behind, so the retried turn has the lower position."""
    chat = make()
    chat.force_skew("c", -HOUR_S)
    await chat.form(ranking="abc")
    chat.broken_turns.add(0)
    await chat.say("a", 0)
    await chat.say("a", 1, work_s=1.0)
    await chat.runs(1, "a")
    await chat.ended(0, "c")
    chat.broken_turns.clear()
    chat.retry("c", 0)
    await chat.expect([1, 0])
    assert chat.started == [(0, "a"), (1, "a"), (0, "a")]


@in_modes(guard="available")
async def delegate_has_not_read_the_previous_outcome(make):
    chat = make(settings=replace(LAN, slots=1))
    chat.force_skew("c", -HOUR_S)
    await chat.form(ranking="abc")
    chat.broken_turns.add(0)
    await chat.say("a", 0)
    await chat.ended(0, "c")
    chat.broken_turns.clear()
    chat.submit("a", "busy", 5.0, "a")
    chat.submit("c", "busy", 0.8, "c")
    chat.network.slow_s[frozenset("bc")] = 0.2
    await asyncio.sleep(0.3)
    await chat.say("a", 1, work_s=1.5)
    await chat.runs(1, "b")
    chat.retry("c", 0)
    await chat.expect([1, 0])
    assert chat.started == [(0, "a"), (1, "b"), (0, "c")]


@in_modes(guard="available")
async def owner_dies_with_a_claim_that_nobody_read(make):
    """Its turn has the lower position, and arrives while the next owner runs another."""
    chat = make()
    await chat.form(ranking="abc")
    chat.isolate("a")
    chat.send("a", 0, work_s=1.0)
    await asyncio.sleep(0.1)
    chat.crash_unheard("a")
    await chat.say("b", 1, work_s=2.0)
    await chat.runs(1, "b")
    chat.start("a")
    await chat.expect([1, 0])
    assert chat.started == [(1, "b"), (0, "a")]


@in_modes(guard="available")
async def winning_outcome_arrives_after_the_next_turn(make):
    chat = make()
    chat.force_skew("b", HOUR_S)
    await chat.form(ranking="abc")
    await chat.say("a", 0, work_s=0.3)
    for name in "ab":
        await chat.runs(0, name)
        chat.isolate(name)
        await chat.ended(0, name)
        await asyncio.sleep(0.05)
        if name == "b":
            chat.engine("c").claims.enabled = False  # or it would finish the turn a third time
        chat.crash_unheard(name)
    chat.start("a")
    await chat.say("a", 1)
    await chat.ended(1)
    chat.start("b")
    await chat.expect([0, 1])
    assert chat.engine("a").ledger.task("chat/0").done.author == "b"


@in_modes(guard="available")
async def heal_leaves_two_heads(make):
    chat = make()
    await chat.form(ranking="abc")
    chat.isolate("a")
    await asyncio.sleep(GIVEN_UP_S + 0.5)
    for name, numbers in (("a", (0, 2, 4)), ("b", (1, 3, 5))):
        for number in numbers:
            await chat.say(name, number, work_s=3.0 if number in (2, 3) else 0.01)
    await chat.runs(2, "a")
    await chat.runs(3, "b")
    chat.heal()
    await chat.acting()
    await asyncio.sleep(0.3)
    assert sum(not run.revoked for engine in chat.live() for run in engine.executor.running.values()) == 1
    await chat.settle()
    assert sorted(chat.items()) == list(range(6))
    assert chat.items()[:2] == [0, 1]
    assert chat.result(5) == chat.items()[:-1]


async def majority_in_a_long_partition(make):
    chat = make(guard="majority")
    await chat.form(ranking="abc")
    await chat.say("a", 0, post=True)
    await chat.ended(0, "b")
    chat.isolate("a")
    await asyncio.sleep(GIVEN_UP_S + 0.5)
    await chat.say("b", 1, post=True)
    await chat.ended(1, "b")
    chat.send("a", 2, post=True)
    await asyncio.sleep(2.0)
    await chat.say("b", 3, post=True)
    await chat.ended(3, "b")
    was_accepted = "chat/2" in chat.acknowledged
    chat.heal()
    await chat.acting()
    await chat.say("a", 2, post=True)
    await chat.expect([0, 1, 3, 2])
    assert not was_accepted  # a minority refuses it


async def majority_holder_is_lost(make):
    chat = make(guard="majority")
    await chat.form(ranking="abc")
    await chat.say("a", 0, work_s=4.0)
    await chat.say("a", 1)
    await chat.runs(0, "a")
    chat.isolate("a")
    await asyncio.sleep(GIVEN_UP_S + 0.2)
    chat.kill("a")
    await chat.ended(1, "b")
    chat.heal()
    chat.start("a")
    await chat.expect([0, 1])


async def archived_and_expired_predecessors(make):
    chat = make(settings=replace(EAGER_ARCHIVE, forget_after_s=1.0), retention=0.5)
    await chat.form("ab", ranking="cab")
    for number in range(3):
        await chat.say("b", number)
    await chat.sure(lambda: all("chat/0" not in engine.ledger.tasks for engine in chat.live()))
    chat.start("c")
    await chat.say("c", 3)
    await chat.ended(3, "c")
    assert chat.result(3, "c") == [0, 1, 2]
    await chat.settle()


async def _asked(chat, number):
    await chat.sure(lambda: any(post.key == f"chat/{number}/#1" for post in chat.feed.posts))


async def yes_is_queued_behind_the_turn_that_waits(make):
    """Turn 2 precedes the question, from a clock that is ahead. The answer precedes the wait, from one behind."""
    chat = make()
    chat.force_skew("b", HOUR_S)
    chat.force_skew("c", -HOUR_S)
    await chat.form(ranking="abc")
    await chat.say("a", 0, work_s=0.5)
    await chat.say("a", 1, post=True, work_s=0.5, asks=2)
    await chat.say("b", 2)
    await _asked(chat, 1)
    for number in (3, 4, 5):
        await chat.say("c", number)
    await chat.settle()
    assert chat.items() == [0, "answer 3", "answer 4", 1, 2, 5]
    assert [number for number, _ in chat.started] == [0, 1, 2, 5]
    assert chat.result(3) is None


async def _answer_after_restarts(chat):
    await chat.form(ranking="abc")
    await chat.say("a", 0, work_s=0.5)
    await chat.say("a", 1, post=True, asks=1, sleep_s=1.0)
    await chat.say("a", 2)
    for number in (3, None):
        await chat.sure(lambda: all("chat/1" in engine.claims.sleepers.asleep for engine in chat.live()))
        await asyncio.sleep(0.2)
        for name in "abc":
            chat.kill(name)
        for name in "abc":
            chat.start(name)
        if number is not None:
            await chat.say("c", number)
            await chat.ended(number)
    await chat.settle()
    assert chat.items() == [0, "answer 3", 1, 2]
    assert chat.feed.keys() == ["chat/1/#1"]


async def unloaded_turn_keeps_the_head_through_restarts(make):
    await _answer_after_restarts(make(settings=replace(EAGER_ARCHIVE, unload_after_s=0.2)))


async def unloaded_turn_under_a_majority(make):
    await _answer_after_restarts(make(settings=replace(LAN, unload_after_s=0.2), guard="majority"))


async def unloaded_turn_is_cancelled(make):
    chat = make(settings=replace(LAN, unload_after_s=0.2, slots=1), guard="majority")
    await chat.form(ranking="abc")
    await chat.say("a", 0, sleep_s=100.0)
    await chat.say("a", 1)
    await chat.sure(lambda: "chat/0" in chat.engine("b").claims.sleepers.asleep)
    chat.cancel("b", "chat/0")
    await chat.expect([1])


async def answer_comes_too_late(make):
    chat = make("ab")
    await chat.form()
    await chat.say("a", 0, post=True, asks=1, timeout=0.3, sleep_s=1.0)
    await asyncio.sleep(0.8)
    await chat.say("b", 1)
    await chat.expect([0, 1])


SCENARIOS = (
    yes_is_queued_behind_the_turn_that_waits,
    unloaded_turn_keeps_the_head_through_restarts,
    unloaded_turn_under_a_majority,
    unloaded_turn_is_cancelled,
    answer_comes_too_late,
    changing_replicas_with_wrong_clocks,
    owner_behind_a_slow_link,
    repeat_of_a_turn_that_the_owner_has_not_read,
    submission_to_a_replica_that_is_catching_up,
    takeover,
    new_owner_joins_during_a_turn,
    dead_turn_is_retried_during_another,
    delegate_has_not_read_the_previous_outcome,
    owner_dies_with_a_claim_that_nobody_read,
    winning_outcome_arrives_after_the_next_turn,
    heal_leaves_two_heads,
    majority_in_a_long_partition,
    majority_holder_is_lost,
    archived_and_expired_predecessors,
)


async def two_owners_claim_two_turns(make, first="b", second="a", gap_s=0.02):
    """For a mesh in which only the voters keep replicas apart: see `planted_conversations.only_voters`."""
    chat = make(guard="majority")
    await chat.form()
    chat.network.slow_s[frozenset("ab")] = 0.2
    chat.send(first, 0, work_s=0.5)
    await chat.lapse(gap_s)
    chat.send(second, 1, work_s=0.5)
    await chat.settle()
    earlier, later = chat.items()
    assert chat.result(later) == [earlier]

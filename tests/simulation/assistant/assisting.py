"""A simulated assistant that merges, is interrupted and apologises, and a scenario for each trap of those."""

import asyncio
from dataclasses import replace
from itertools import count

import anyio
from tests.agents import in_modes, new_agent
from tests.simulation.conversations.conversing import HOUR_S, Chat, _ranking

from actonce import Concurrency, Effect
from actonce.core.settings import LAN
from actonce.facade.commands import Commands
from actonce.facade.status.states import outcome_state
from actonce.features.streams.readers import Batch, Position
from actonce.model.concurrency import group_of
from actonce.sim.feed import FeedSink
from actonce_crdt import unpack_value

UNLOADING = replace(LAN, unload_after_s=0.2)
PER_USER = Concurrency(2, key=lambda job: job["user"])


def acting_runs(cluster, kind):
    """The runs of a kind that may send an effect right now."""
    runs = ((engine, run) for engine in cluster.live() for run in engine.executor.running.values())
    return [run for engine, run in runs if run.spec.kind == kind and run.has_begun and engine.gate.is_open(run)]


class Assistant(Chat):
    """A turn returns the numbers of its messages, after those of the failures that it has found."""

    def __init__(self, *names, **options):
        super().__init__(*names, interrupt=lambda message: message.get("stop"), **options)
        self.payments = 0
        self.most_at_once = 0
        self.jobs = []

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.options.get("guard"))
        agent.sink("room", FeedSink(feed, world))

        async def work(seconds):
            await anyio.sleep(seconds)
            await world.alive()

        async def pay():
            self.payments += 1
            await work(5.0)

        @agent.task("chat", **self.options)
        async def chat(ctx, message):
            self.started.append((message["n"], world.name))
            messages = [one for failure in await ctx.failures() for one in failure.messages] + [message]
            ctx.emit("thinking")
            if "quiet" in message:
                messages += await ctx.take_messages(quiet=message["quiet"])
            if message.get("pays"):
                await ctx.effect(Effect("pay"), pay)
            if message.get("spawns"):
                await ctx.spawn("job", {"user": 0, "work_s": 50.0}, key="job", cancel_with_parent=True)
            await work(message.get("work_s", 0.01))
            if message.get("asks"):
                messages.append(await ctx.next_message())
            if message["n"] in self.broken_turns:
                raise ValueError("this turn fails")
            return [one["n"] for one in messages]

        @agent.on_failure("chat")
        async def apologise(ctx, failure):
            await work(failure.payload.get("hook_s", 0.01))
            await ctx.post("room", [failure.cause, *(one["n"] for one in failure.messages)])

        @agent.task("job", concurrency=PER_USER)
        async def job(ctx, payload):
            users = [unpack_value(run.payload)["user"] for run in acting_runs(self, "job")]
            self.most_at_once = max(self.most_at_once, users.count(payload["user"]))
            self.jobs.append(payload["user"])
            await work(payload["work_s"])

        return agent

    def apologies(self):
        return [post.body for post in self.feed.posts]

    def ending(self, number, name="b"):
        return outcome_state(self.state(f"chat/{number}", name).done)

    def numbers_started(self):
        return [number for number, _ in self.started]

    async def has_taken(self, number, name="b"):
        await self.sure(lambda: bool(self.engine(name).ledger.state.steps_of(f"chat/{number}")))


# Taking


async def caller_of_a_taken_message_gets_the_result_and_the_stream():
    chat = Assistant()
    await chat.form(ranking="abc")
    await chat.say("b", 0, quiet=0.3, work_s=0.2)
    await chat.say("c", 1)
    early = []
    Commands(chat.engine("c")).read_stream("chat/1", Position(), early.append, allow_gaps=False)
    await chat.sure(lambda: bool(early))
    assert chat.state("chat/0").done is None
    await chat.settle()
    late = []
    Commands(chat.engine("b")).read_stream("chat/1", Position(), late.append, allow_gaps=False)
    await chat.sure(lambda: bool(late))
    for [batch] in (early, late):
        assert isinstance(batch, Batch)
        assert list(map(unpack_value, batch.events)) == ["thinking"]
    assert chat.result(0) == chat.result(1) == [0, 1]
    assert chat.numbers_started() == [0]


async def takeover_after_the_taking():
    chat = Assistant()
    await chat.form(ranking="abc")
    await chat.say("b", 0, quiet=0.2, work_s=1.0)
    await chat.say("b", 1)
    await chat.has_taken(1)
    await chat.say("b", 2)
    chat.kill("a")
    await chat.settle()
    assert [chat.result(number, "b") for number in range(3)] == [[0, 1], [0, 1], [2]]


@in_modes(guard="available")
async def taking_that_only_a_dead_replica_recorded():
    """It returns with the step and the message while its successor, which took nothing, still runs the turn."""
    chat = Assistant()
    await chat.form(ranking="abc")
    await chat.say("a", 0, quiet=0.1, work_s=3.0)
    await asyncio.sleep(0.06)
    chat.isolate("a")
    chat.send("a", 1)
    await chat.has_taken(1, "a")
    await asyncio.sleep(0.05)
    chat.crash_unheard("a")
    await chat.runs(0, "b")
    await asyncio.sleep(0.5)
    chat.start("a")
    await chat.say("b", 1)
    await chat.settle()
    assert [chat.result(0), chat.result(1)] == [[0], [1]]


async def cancellation_crosses_the_taking():
    chat = Assistant()
    await chat.form(ranking="abc")
    chat.broken_turns.add(0)
    await chat.say("a", 0, quiet=0.3, work_s=1.0)
    await chat.say("a", 1)
    chat.network.slow_s[frozenset("ac")] = 0.1
    await chat.has_taken(1, "a")
    chat.cancel("c", "chat/1")
    await chat.say("a", 2)
    await chat.settle()
    assert chat.apologies() == [["cancelled", 0, 1]]
    assert chat.result(2) == [0, 1, 2]


async def messages_never_stop_coming():
    chat = Assistant()
    await chat.form()
    for number in range(12):
        await chat.say("a", number, quiet=0.15)
        await asyncio.sleep(0.1)
    assert chat.state("chat/0").done is not None
    await chat.settle()
    assert [one for number in chat.numbers_started() for one in chat.result(number)] == list(range(12))
    assert len(chat.started) <= 3


async def taken_message_answers_no_question():
    chat = Assistant(settings=UNLOADING)
    await chat.form(ranking="abc")
    await chat.say("a", 0, quiet=0.3, asks=True)
    await chat.runs(0, "a")
    await chat.say("a", 1)
    await chat.sure(lambda: "chat/0" in chat.engine("b").claims.sleepers.asleep, 5.0)
    await chat.say("b", 2)
    await chat.settle()
    assert chat.result(0) == [0, 1, 2]


# Interrupts


async def stop_goes_ahead_of_the_queue(guard="available"):
    chat = Assistant(guard=guard)
    chat.force_skew("c", -HOUR_S)
    await chat.form(ranking="abc")
    await chat.say("a", 0, quiet=0.2, work_s=20.0)
    await chat.say("a", 1)
    await chat.has_taken(1)
    await chat.say("b", 2)
    await chat.say("c", 3, stop=True)
    await chat.settle()
    assert chat.numbers_started() == [0, 3, 2]
    assert [chat.ending(0), chat.ending(1)] == ["interrupted", "merged"]
    assert [chat.result(3), chat.result(2)] == [[0, 1, 3], [2]]
    assert chat.apologies() == [["interrupted", 0, 1]]


async def stop_under_a_majority():
    await stop_goes_ahead_of_the_queue("majority")


async def stop_is_no_answer_to_an_unloaded_question():
    chat = Assistant(settings=UNLOADING)
    await chat.form()
    await chat.say("a", 0, asks=True)
    await chat.sure(lambda: "chat/0" in chat.engine("b").claims.sleepers.asleep)
    await chat.say("b", 1, stop=True)
    await chat.settle()
    assert chat.ending(0) == "interrupted"
    assert chat.result(1) == [0, 1]


async def stop_comes_before_the_turn_has_begun():
    chat = Assistant()
    await chat.form(ranking="abc")
    chat.send("b", 0, work_s=20.0)
    await chat.say("b", 1, stop=True)
    await chat.settle()
    assert chat.numbers_started() == [1]
    assert chat.result(1) == [0, 1]


async def stop_crosses_the_claim_of_the_next_turn():
    chat = Assistant()
    await chat.form(ranking="abc")
    await chat.say("a", 0, work_s=0.5)
    await chat.say("a", 1, work_s=20.0)
    chat.network.slow_s[frozenset("ac")] = 0.1
    await chat.ended(0)
    assert chat.engine("c").turns.head(f"chat/{chat.key}") == "chat/0"
    await chat.say("c", 2, stop=True)
    await chat.settle()
    assert [chat.ending(0), chat.ending(1)] == ["done", "interrupted"]


@in_modes(on_doubt="skip")  # with any other policy, the call outlasts its handler, and has no doubt
async def stop_during_a_payment():
    chat = Assistant()
    await chat.form()
    await chat.say("a", 0, pays=True)
    await chat.sure(lambda: chat.payments)
    await chat.say("b", 1, stop=True)
    await chat.settle()
    assert (chat.payments, chat.ending(0)) == (1, "interrupted")
    assert [(doubt.key, doubt.waits) for doubt in chat.engine("b").doubts.open()] == [("chat/0/pay#0", "person")]


async def stop_reaches_a_child_across_a_takeover():
    chat = Assistant()
    await chat.form(ranking="abc")
    await chat.say("a", 0, spawns=True, work_s=20.0)
    await chat.sure(lambda: chat.jobs and chat.converged())
    chat.kill("a")
    await chat.say("b", 1, stop=True)
    await chat.sure(lambda: chat.state("job/chat/0>job", "b").done is not None, 5.0)
    await chat.settle()
    assert chat.state("job/chat/0>job", "b").done.how == "interrupted"


# Hooks


async def hook_is_taken_over_and_not_interrupted():
    chat = Assistant()
    await chat.form(ranking="abc")
    chat.broken_turns.add(0)
    await chat.say("a", 0, hook_s=1.0)
    await chat.ended(0, "b")
    await chat.say("b", 1, stop=True)
    chat.kill("a")
    await chat.ended(1, "b")
    assert chat.apologies() == [["error", 0]]
    await chat.settle()


async def _fails_unheard(chat, *, fails_again):
    await chat.form(ranking="abc")
    chat.broken_turns.add(0)
    await chat.say("a", 0, work_s=0.2)
    await asyncio.sleep(0.15)
    chat.isolate("a")
    await chat.ended(0)
    await asyncio.sleep(0.05)
    if not fails_again:
        chat.broken_turns.clear()
    chat.crash_unheard("a")
    await chat.ended(0, "b")
    chat.start("a")
    await chat.settle()


@in_modes(guard="available")
async def two_replicas_record_one_failure():
    chat = Assistant()
    await _fails_unheard(chat, fails_again=True)
    assert chat.apologies() == [["error", 0]]


@in_modes(guard="available")
async def dead_replica_returns_with_the_failure_of_a_turn_that_succeeded():
    chat = Assistant()
    await _fails_unheard(chat, fails_again=False)
    await chat.say("a", 1)
    await chat.settle()
    assert chat.apologies() == []
    assert chat.result(1) == [1]


async def deletion_waits_for_the_hook():
    chat = Assistant()
    await chat.form()
    await chat.say("a", 0, work_s=20.0, hook_s=0.5)
    replies = []
    Commands(chat.engine("b")).delete_conversation(f"chat/{chat.key}", replies.append)
    await chat.sure(lambda: bool(replies))
    assert chat.apologies() == [["cancelled", 0]]
    await chat.say("a", 1)
    await chat.settle()
    assert chat.result(1) == [1]


# Concurrency


def _user_ranking(ranking):
    return next(user for user in count() if _ranking(group_of("job", PER_USER, {"user": user}), "abc") == ranking)


async def busy_user_delays_nobody_else(guard="available"):
    """The group's owner dies in between, and returns."""
    chat = Assistant(guard=guard, settings=replace(LAN, slots=3))
    await chat.form()
    busy = _user_ranking("abc")
    for number in range(16):
        chat.submit("abc"[number % 3], "job", {"user": busy, "work_s": 0.3}, f"busy-{number}")
    await chat.sure(lambda: len(chat.acknowledged) == 16)
    chat.submit("b", "job", {"user": "other", "work_s": 0.1}, "other")
    await chat.sure(lambda: len(chat.jobs) >= 5)
    chat.kill("a")
    await chat.sure(lambda: len(chat.jobs) >= 10)
    chat.start("a")
    await chat.settle()
    assert chat.most_at_once == 2
    assert chat.jobs.index("other") <= 2


async def limit_under_a_majority():
    await busy_user_delays_nobody_else("majority")


async def dead_owner_returns_with_tickets_that_nobody_read():
    chat = Assistant()
    await chat.form()
    job = {"user": _user_ranking("abc"), "work_s": 3.0}
    keys = [key for key in map(str, range(20)) if _ranking(f"job/{key}", "abc")[0] != "a"]
    chat.isolate("a")
    for key in keys[:2]:
        chat.submit("a", "job", job, key)
    await asyncio.sleep(0.1)
    chat.crash_unheard("a")
    for key in keys[2:4]:
        chat.submit("b", "job", job, key)
    await chat.sure(lambda: len(chat.jobs) == 2)
    chat.start("a")
    await chat.settle()
    assert (len(chat.jobs), chat.most_at_once) == (4, 2)


async def turn_with_the_only_ticket_loses_the_head():
    """An earlier message arrives from a dead replica's disk, while the owner claims nothing."""
    chat = Assistant(concurrency=1)
    issuer, owner, other = _ranking("chat", "abc")
    await chat.form(ranking=owner + issuer + other)
    chat.engine(owner).claims.enabled = False
    chat.isolate(other)
    chat.send(other, 0)
    await asyncio.sleep(0.1)
    chat.crash_unheard(other)
    await chat.say(owner, 1)
    await chat.sure(lambda: chat.state("chat/1", owner).ticket is not None)
    chat.start(other)
    await chat.acting()
    chat.engine(owner).claims.enabled = True
    await chat.sure(lambda: chat.numbers_started() == [0, 1], 5.0)
    await chat.settle()


SCENARIOS = (
    stop_goes_ahead_of_the_queue,
    caller_of_a_taken_message_gets_the_result_and_the_stream,
    takeover_after_the_taking,
    taking_that_only_a_dead_replica_recorded,
    cancellation_crosses_the_taking,
    messages_never_stop_coming,
    taken_message_answers_no_question,
    stop_under_a_majority,
    stop_is_no_answer_to_an_unloaded_question,
    stop_comes_before_the_turn_has_begun,
    stop_crosses_the_claim_of_the_next_turn,
    stop_during_a_payment,
    stop_reaches_a_child_across_a_takeover,
    hook_is_taken_over_and_not_interrupted,
    two_replicas_record_one_failure,
    dead_replica_returns_with_the_failure_of_a_turn_that_succeeded,
    deletion_waits_for_the_hook,
    busy_user_delays_nobody_else,
    limit_under_a_majority,
    dead_owner_returns_with_tickets_that_nobody_read,
    turn_with_the_only_ticket_loses_the_head,
)

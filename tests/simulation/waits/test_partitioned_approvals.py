"""Without a guard, both sides of a partition may ask. A yes after the heal counts only for what was shown."""

import itertools
from dataclasses import replace
from functools import partial

import pytest
from tests.agents import new_agent
from tests.runtime.harness import LAN, Lab, run
from tests.simulation.chats.chatting import User, content

from actonce import CallableSink
from actonce.features.replay.approvals.partitions import OtherSide
from actonce_crdt import pack_value, unpack_value

pytestmark = pytest.mark.modes(guard="available")

TASKS = [f"mail/{number}" for number in range(6)]
"""Enough that each side's steps and posts win for some."""
FEW_TICKS = replace(LAN, tick_s=0.2, heartbeat_s=0.2)
UNLOADING = replace(FEW_TICKS, compact_after_entries=16, archive_after_s=0.1, unload_after_s=2)
LOADED = replace(FEW_TICKS, unload_after_s=3_600)


class Office:
    """Three replicas of an agent that drafts a mail, shows it, and sends it after a yes."""

    def __init__(self, handler, settings=UNLOADING, seed=1, **options):
        self.posts = []
        self.drafts = itertools.count(100)
        self.agent = new_agent("office", **options)
        for name in ("chat", "audit", "mail"):
            self.agent.sink(name, CallableSink(partial(self._note, name)))

        async def mail(ctx, payload):
            draft = await ctx.step("draft", self.draft)
            answer = await handler(ctx, draft)
            if answer:
                await ctx.post("mail", [ctx.task, draft])
            await ctx.sleep("1m")
            return answer

        self.agent.task("mail", retries=0)(mail)
        self._settings = settings
        self._seed = seed

    async def start(self):
        self.lab = Lab(self.agent, "abc", self._settings, self._seed)
        await self.lab.form()
        return self.lab

    async def _note(self, sink, body, key):
        # A sync sink would run in a real thread, while virtual time goes on.
        self.posts.append((sink, *body))

    async def draft(self):
        return f"Draft {next(self.drafts)}"

    def sent(self, sink, task):
        return [text for name, its, text in self.posts if (name, its) == (sink, task)]

    async def ask_on_both_sides(self):
        await self.start()
        self.lab.isolate("c")
        await self.lab.lapse(3)
        for task, name in itertools.product(TASKS, "ac"):
            self.lab.put("mail", key=task.removeprefix("mail/"), name=name)
        await self.lab.lapse(5)

    async def heal(self):
        self.lab.heal()
        await self.lab.sure(self.lab.converged)
        await self.lab.lapse(10)

    async def answer(self, value, key, name="a"):
        for task in TASKS:
            signals = self.lab.engine(name).signals
            signals.send(task=task, name="approval", value=pack_value(value), key=key, reply=lambda _: None)
        await self.lab.lapse(5)

    async def outcomes(self):
        assert await self.lab.done(200), self.lab.story()
        dones = [self.lab.engine("a").ledger.task(task).done for task in TASKS]
        return [(done.ok, unpack_value(done.result)) for done in dones]


async def in_one_post(ctx, draft):
    await ctx.post("chat", [ctx.task, draft])
    return await ctx.wait_for("approval")


async def with_an_audit_and_a_second_post(ctx, draft):
    await ctx.post("audit", [ctx.task, draft])
    await ctx.post("chat", [ctx.task, "Hello"])
    await ctx.post("chat", [ctx.task, draft])
    await ctx.post("chat", [ctx.task, "Send it?"])
    return await ctx.wait_for("approval")


async def in_equal_words(ctx, draft):
    await ctx.post("chat", [ctx.task, "Send a mail?"])
    return await ctx.wait_for("approval")


async def with_a_step_before_the_wait(ctx, draft):
    await ctx.post("chat", [ctx.task, draft])
    await ctx.now()
    return await ctx.wait_for("approval")


async def after_two_yeses(office):
    await office.ask_on_both_sides()
    await office.heal()
    await office.answer(True, "first")
    assert [office.sent("mail", task) for task in TASKS] == [[]] * len(TASKS)
    await office.answer(True, "second")
    assert await office.outcomes() == [(True, True)] * len(TASKS)


@pytest.mark.parametrize("settings", [UNLOADING, LOADED], ids=["unloaded", "loaded"])
@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_different_drafts_are_asked_once_more_and_the_last_one_is_sent(seed, settings):
    office = Office(in_one_post, settings, seed)
    run(after_two_yeses, office)
    for task in TASKS:
        first, second, last = office.sent("chat", task)
        assert first != second
        assert office.sent("mail", task) == [last]


def test_a_yes_goes_to_either_draft_if_the_other_side_is_overlooked(bug_patch):
    """A planted bug."""
    bug_patch.setattr(OtherSide, "has_sent_otherwise", lambda *args: False)
    with pytest.raises(AssertionError, match="Draft"):
        run(after_two_yeses, Office(in_one_post))


def test_only_the_differing_posts_of_the_question_and_its_last_post_are_sent_again():
    office = Office(with_an_audit_and_a_second_post)
    run(after_two_yeses, office)
    for task in TASKS:
        assert office.sent("chat", task)[6:] == [*office.sent("mail", task), "Send it?"]
        assert len(office.sent("audit", task)) == 2


@pytest.mark.parametrize(("handler", "answer"), [(in_equal_words, True), (in_one_post, False)])
def test_a_yes_to_equal_questions_and_any_no_count_at_once(handler, answer):
    async def scenario():
        await office.ask_on_both_sides()
        await office.heal()
        await office.answer(answer, "first")
        assert await office.outcomes() == [(True, answer)] * len(TASKS)

    office = Office(handler)
    run(scenario)
    for task in TASKS:
        assert (len(office.sent("chat", task)), len(office.sent("mail", task))) == (2, answer)


@pytest.mark.parametrize("side", "ac")
def test_a_yes_that_one_side_has_acted_on_stands(side):
    async def scenario():
        await office.ask_on_both_sides()
        await office.answer(True, "first", side)
        await office.heal()
        assert await office.outcomes() == [(True, True)] * len(TASKS)

    office = Office(in_one_post)
    run(scenario)
    for task in TASKS:
        assert (len(office.sent("chat", task)), len(office.sent("mail", task))) == (2, 1)


def test_a_question_that_cannot_be_sent_again_stops_the_task():
    async def scenario():
        await office.ask_on_both_sides()
        await office.heal()
        await office.answer(True, "first")
        return await office.outcomes()

    office = Office(with_a_step_before_the_wait, LOADED)
    outcomes = run(scenario)
    assert all(not ok and "the yes could be for either" in error for ok, error in outcomes)


def test_a_takeover_asks_nobody_again():
    """A post differs in every run, and the dead replica returns with a wait that nobody had read."""

    async def with_the_time(ctx, draft):
        with ctx.may_differ():
            await ctx.post("chat", [ctx.task, f"{draft} at {office.lab.loop.time()}"])
        await ctx.post("chat", [ctx.task, "Send it?"])
        if not owners:
            owners.append(office.lab.state(ctx.task).claim.claimant[0])
            office.lab.isolate(owners[0])
        return await ctx.wait_for("approval")

    async def scenario():
        lab = await office.start()
        lab.put("mail", key="0")
        await lab.sure(lambda: bool(owners))
        await lab.lapse(0.5)
        lab.kill(owners[0])
        await lab.lapse(10)
        lab.start(owners[0])
        await office.heal()
        [engine] = (engine for engine in lab.live() if engine.executor.running)
        assert engine.waits.other_side(engine.executor.running["mail/0"])
        await office.answer(True, "first")

    owners = []
    office = Office(with_the_time, LOADED, on_doubt="skip")  # the receipts die with the replica
    run(scenario)
    assert len(office.sent("mail", "mail/0")) == 1


async def in_an_event(ctx, draft):
    ctx.emit({"type": "approval", "question": f"Send {draft}?"})


async def in_the_text(ctx, draft):
    ctx.emit(f"{draft}\nSend it?")


async def in_the_text_of_a_step(ctx, draft):
    async def say():
        ctx.emit(f"{draft}\nSend it?")

    await ctx.step("say", say)


@pytest.mark.parametrize("show", [in_an_event, in_the_text, in_the_text_of_a_step])
@pytest.mark.parametrize("settings", [UNLOADING, LOADED], ids=["unloaded", "loaded"])
def test_a_chat_shows_the_draft_that_the_second_yes_sends(show, settings):
    drafts = itertools.count(100)

    async def write():
        return f"Draft {next(drafts)}"

    async def reply(ctx, message):
        draft = await ctx.step("draft", write)
        await show(ctx, draft)
        return f"Sent {draft}" if await ctx.wait_for("approval") else "Not sent"

    async def say(user, chat, text):
        body = {"model": "reply", "messages": [{"role": "user", "content": text}]}
        headers = {"x-conversation-id": chat, "idempotency-key": f"{chat} {text}"}
        return await content(await user.request("POST /v1/chat/completions", body, headers))

    async def scenario():
        agent = new_agent("office")
        agent.task("reply", retries=0)(reply)
        agent.chat("reply")
        user = User(Lab(agent, "abc", settings))
        await user.lab.form()
        user.lab.isolate("c")
        await user.lab.lapse(3)
        for chat, user.at in itertools.product("uvwxyz", "ac"):
            await say(user, chat, "write")
        user.lab.heal()
        await user.lab.lapse(10)
        for chat in "uvwxyz":
            question = await say(user, chat, "yes")
            assert "Send" in question
            answer = await say(user, chat, "Yes")
            assert answer.removeprefix("Sent ") in question

    run(scenario)

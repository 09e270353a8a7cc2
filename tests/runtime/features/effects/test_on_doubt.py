"""The option `on_doubt`, as a user meets it in a test. Judged by what a pager has received."""

import asyncio
import threading
from itertools import pairwise
from pathlib import Path

import pytest
from tests.runtime.features.effects.listing import listed, running

from actonce import (
    Agent,
    CallableSink,
    ConfigError,
    Effect,
    EffectFailed,
    SinkRefused,
    SinkUnknown,
    TaskFailed,
    idempotency_key,
)
from actonce.facade.status.reporting import explain, status
from actonce.features.effects.pauses import POLL_S_MAX
from actonce.testing import Harness, explore

each_way = pytest.mark.parametrize("via", ["post", "effect"])
ENDS = {"pause": ("in doubt", 1), "ask": ("in doubt", 1), "skip": (None, 1), "repeat": ("paged", 2)}
"""By policy: what becomes of a task whose first page has lost its answer, and how many pages arrive."""


class Pager:
    """A service that neither deduplicates nor fails, except with `errors` in turn, and then with `outage`."""

    def __init__(self, via="effect", *errors, has_lookup=False):
        self.via = via
        self.errors = list(errors)
        self.outage = None
        self.lookup = self.find if has_lookup else None
        self.is_lookup_down = False
        self.requested_at = []
        self.pages = []

    async def page(self, body, key):
        self.requested_at.append(asyncio.get_running_loop().time())
        if error := self.errors.pop(0) if self.errors else self.outage:
            raise error
        self.pages.append(key)
        return "paged"

    async def find(self, key):
        if self.is_lookup_down:
            raise ConnectionRefusedError
        return key in self.pages and "paged"

    def agent(self, of_agent="pause", of_kind=None, of_effect=None, *, is_sync=False, is_reply=False):
        agent = Agent("oncall", on_doubt=of_agent)
        agent.sink("page", CallableSink(self.page, lookup=self.lookup)).never_pauses = is_reply
        effect = Effect("page", on_doubt=of_effect, lookup=self.lookup, atomic=True)

        async def send():
            return await self.page("fire", idempotency_key())

        def in_thread(ctx, _):
            return ctx.post("page", "fire") if self.via == "post" else ctx.effect(effect, send)

        async def in_loop(ctx, _):
            page = await in_thread(ctx, _)
            await ctx.sleep(1)  # a strict test replays the handler here
            return page

        agent.task("alert", retries=0, on_doubt=of_kind)(in_thread if is_sync else in_loop)
        return agent

    def harness(self, *policies, strict=False, **options):
        agent = self.agent(*policies, **options)
        return Harness(agent, sinks=agent.sinks, strict=strict)


def doubts(bot):
    return [doubt.key for doubt in bot._replica.engine.doubts.open()]


def end_of(bot, task):
    bot.skip("1h")
    return task.result() if task.state == "done" else "in doubt" if doubts(bot) else task.state


def after_a_crash(pager, *policies, **options):
    with pager.harness(*policies, **options) as bot:
        bot.crash(at=f"during {pager.via} page")
        return end_of(bot, bot.submit("alert")), len(pager.pages)


# Which policy applies


@each_way
@pytest.mark.parametrize("is_sync", [False, True])
@pytest.mark.parametrize("policy", ENDS)
def test_a_crash_during_the_call_is_resolved_by_the_agents_policy(via, is_sync, policy):
    assert after_a_crash(Pager(via), policy, is_sync=is_sync) == ENDS[policy]


@each_way
@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize(
    ("of_agent", "of_kind"), [("skip", "pause"), ("repeat", "ask"), ("pause", "skip"), ("skip", "repeat")]
)
def test_a_lost_answer_is_resolved_by_the_kinds_policy(via, strict, of_agent, of_kind):
    pager = Pager(via)
    with pager.harness(of_agent, of_kind, strict=strict) as bot:
        bot.lose_answer(f"{via} page")
        task = bot.submit("alert")
        if (via, of_kind) == ("effect", "skip"):  # its function has raised
            assert (task.state, len(pager.pages)) == ("failed", 1)
        else:
            assert (end_of(bot, task), len(pager.pages)) == ENDS[of_kind]


@pytest.mark.parametrize(
    ("inherited", "own"), [("skip", "pause"), ("repeat", "ask"), ("repeat", "skip"), ("pause", "repeat")]
)
def test_an_effects_own_policy_wins(inherited, own):
    assert after_a_crash(Pager(), inherited, inherited, own, strict=True) == ENDS[own]


@pytest.mark.parametrize(
    ("of_agent", "of_kind", "acts_as"),
    [("pause", None, "repeat"), ("pause", "pause", "pause"), ("skip", "ask", "pause"), ("skip", None, "skip")],
)
def test_a_channels_reply_pauses_only_if_its_kind_says_so(of_agent, of_kind, acts_as):
    assert after_a_crash(Pager("post"), of_agent, of_kind, is_reply=True) == ENDS[acts_as]


@pytest.mark.parametrize(
    "declare",
    [
        lambda value: Agent("oncall", on_doubt=value),
        lambda value: Agent("oncall").task("alert", on_doubt=value)(lambda ctx, _: None),
        lambda value: Effect("page", on_doubt=value),
    ],
    ids=["agent", "kind", "effect"],
)
@pytest.mark.parametrize(
    ("value", "advice"),
    [
        ("resend", "removed in Actonce 1.0.*dedupe_window.*'repeat'"),
        ("raise", "removed in Actonce 1.0.*'skip'"),
        *((value, "use 'pause', 'skip'") for value in ("retry", "", False, ["skip"])),
    ],
)
def test_another_value_is_refused_with_advice(declare, value, advice):
    with pytest.raises(ConfigError, match=advice):
        declare(value)


def test_an_agent_must_have_a_policy():
    with pytest.raises(ConfigError, match=r"removed in Actonce 1\.0\. Remove the option"):
        Agent("oncall", on_doubt=None)


def test_a_plain_agent_does_not_succeed_without_its_post():
    pager = Pager("post", TimeoutError())
    agent = Agent("shop", sinks={"warehouse": CallableSink(pager.page)})
    agent.task("order")(lambda ctx, item: ctx.post("warehouse", item))
    with Harness(agent, sinks=agent.sinks) as bot:
        task = bot.submit("order", "tea")
        assert (end_of(bot, task), pager.pages) == ("in doubt", [])
        task.resolve("resend")
        assert (task.result(), len(pager.pages)) == ("paged", 1)


@each_way
def test_a_skip_stands_after_a_deploy_to_another_policy(via):
    pager = Pager(via, SinkUnknown("no answer"))
    with pager.harness("skip") as bot:
        task = bot.submit("alert")
        bot.deploy(pager.agent("pause"))
        assert (end_of(bot, task), len(pager.requested_at)) == (None, 1)


@each_way
@pytest.mark.parametrize(("policy", "end"), [("skip", (None, 0)), ("repeat", ("paged", 1))])
def test_a_deploy_to_another_policy_ends_a_pause(via, policy, end):
    pager = Pager(via, TimeoutError())
    with pager.harness() as bot:
        task = bot.submit("alert")
        bot.deploy(pager.agent(policy))
        assert (end_of(bot, task), len(pager.pages)) == end


# Errors mean the same under every policy


@each_way
@pytest.mark.parametrize("policy", ["pause", "skip", "repeat"])
def test_a_refused_connection_is_no_doubt(via, policy):
    pager = Pager(via, ConnectionRefusedError())
    with pager.harness(policy) as bot:
        assert (end_of(bot, bot.submit("alert")), len(pager.pages)) == ("paged", 1)


@each_way
def test_an_unknown_outcome_is_skipped_and_listed(via):
    with Pager(via, SinkUnknown("no answer")).harness("skip") as bot:
        assert end_of(bot, bot.submit("alert")) is None
        assert any("skipped in doubt" in line for line in status(bot._replica.engine)["degraded"])


@pytest.mark.parametrize("error", [TimeoutError("no answer"), LookupError("no such card")], ids=repr)
def test_skip_gives_the_error_of_a_function_to_its_handler_in_each_replay(error):
    pager = Pager("effect", error)
    agent = Agent("oncall", on_doubt="skip")

    @agent.task("alert")
    async def alert(ctx, _):
        try:
            told = await ctx.effect("page", pager.page, "fire", "ada")
        except type(error) as caught:
            told = str(caught)
        await ctx.sleep(1)
        return told

    with Harness(agent, strict=True) as bot:
        assert (end_of(bot, bot.submit("alert")), len(pager.requested_at)) == (str(error), 1)


def test_skip_lists_an_effect_whose_unclear_error_has_failed_its_task():
    pager = Pager("effect", TimeoutError("no answer"))
    with pager.harness("skip") as bot:
        task = bot.submit("alert")
        assert (task.state, doubts(bot), len(pager.requested_at)) == ("failed", [f"{task.id}/page#0"], 1)


@each_way
@pytest.mark.parametrize("policy", ["pause", "skip", "repeat"])
def test_the_lookup_is_asked_before_a_function_is_called_again_after_a_refusal(via, policy):
    class LoggingPager(Pager):
        async def page(self, body, key):
            await super().page(body, key)
            raise ConnectionRefusedError("the log is down")

    pager = LoggingPager(via, has_lookup=True)
    with pager.harness(policy) as bot:
        assert (end_of(bot, bot.submit("alert")), len(pager.pages)) == ("paged", 1)


# Lookups and outages


@each_way
@pytest.mark.parametrize("policy", ["pause", "skip", "repeat"])
def test_a_lookup_comes_before_the_policy(via, policy):
    assert after_a_crash(Pager(via, has_lookup=True), policy) == ("paged", 1)


@each_way
@pytest.mark.parametrize(
    ("policy", "end"), [("pause", ("in doubt", 1)), ("skip", ("in doubt", 1)), ("repeat", ("paged", 2))]
)
def test_only_repeat_sends_again_while_the_lookup_is_down(via, policy, end):
    pager = Pager(via, has_lookup=True)
    pager.is_lookup_down = True
    assert after_a_crash(pager, policy) == end


@each_way
@pytest.mark.parametrize("has_lookup", [False, True])
@pytest.mark.parametrize("outage", [TimeoutError(), ConnectionRefusedError()], ids=repr)
def test_repeat_outlasts_an_outage_of_an_hour(via, has_lookup, outage):
    pager = Pager(via, TimeoutError(), has_lookup=has_lookup)
    pager.outage = outage
    pager.is_lookup_down = True
    with pager.harness("repeat") as bot:
        task = bot.submit("alert")
        assert end_of(bot, task) == "in doubt"
        assert task.state != "failed"
        assert 10 < len(pager.requested_at) < 60
        assert max(later - earlier for earlier, later in pairwise(pager.requested_at)) < POLL_S_MAX + 90
        pager.outage = None
        assert (task.result(within="7m"), len(pager.pages), doubts(bot)) == ("paged", 1, [])


@each_way
def test_a_lasting_refusal_ends_the_repeats(via):
    pager = Pager(via, TimeoutError(), SinkRefused("no such person", permanent=True))
    with pager.harness("repeat") as bot:
        with pytest.raises(TaskFailed, match="no such person"):
            bot.submit("alert").result(within="1h")
        assert (len(pager.requested_at), len(doubts(bot))) == (2, 1)


@each_way
@pytest.mark.parametrize(
    ("answer", "end"), [("posted", "by hand"), ("skip", EffectFailed.__name__), ("resend", "paged")]
)
def test_an_operators_answer_ends_the_repeats(via, answer, end):
    pager = Pager(via)
    pager.outage = TimeoutError()
    with pager.harness("repeat") as bot:
        task = bot.submit("alert")
        pager.outage = None
        task.resolve(answer, result="by hand" if answer == "posted" else None)
        try:
            told = task.result(within="2s")
        except TaskFailed as error:
            told = str(error)
        bot.skip("1h")
        assert (end in told, len(pager.pages), doubts(bot)) == (True, answer == "resend", [])


def test_repeat_waits_for_a_call_that_is_only_slow():
    agent = Agent("oncall", on_doubt="repeat")
    lost, slow = Pager("effect", TimeoutError()), Pager()

    async def page_slowly():
        await slow.page("fire", "bob")
        await asyncio.sleep(20)

    @agent.task("alert")
    async def alert(ctx, _):
        await asyncio.gather(ctx.effect("bob", page_slowly), ctx.effect("ada", lost.page, "fire", "ada"))

    with Harness(agent) as bot:
        bot.submit("alert").result(within="1h")
    assert (lost.pages, slow.pages) == (["ada"], ["bob"])


# What people see


def test_status_and_explain_tell_of_the_repeats():
    pager = Pager()
    pager.outage = TimeoutError("no answer")
    with pager.harness("pause", None, "repeat") as bot:
        task = bot.submit("alert")
        engine = bot._replica.engine
        assert any(f"effect {task.id}/page#0 is in doubt" in line for line in status(engine)["degraded"])
        assert "its service, which is asked again" in explain(engine, task.id)["waits"]
        pager.outage = None
        task.result(within="1h")
        story = "\n".join(explain(engine, task.id)["story"])
        assert status(engine)["degraded"] == []
    assert all(words in story for words in ("TimeoutError: no answer", "is in doubt", "page#0: resent"))
    assert "operator" not in story


@pytest.mark.slow
@each_way
def test_explore_needs_no_operator_for_repeats_and_shows_them_to_the_scenario(via):
    pager = Pager(via)
    agent = pager.agent("repeat")
    counts = set()

    def scenario(bot):
        pager.pages.clear()
        assert bot.submit("alert").result(within="1h") == "paged"
        counts.add(len(pager.pages))

    assert explore(agent, scenario, sinks=agent.sinks).needed_operator == []
    assert counts == {1, 2}


# Real threads and processes


@pytest.mark.slow
@pytest.mark.anyio
async def test_repeat_does_not_wait_for_a_thread_that_hangs(tmp_path):
    agent = Agent("oncall")
    calls, released = [], threading.Event()

    def page():
        calls.append(idempotency_key())
        if len(calls) == 1:
            released.wait(60)
        return len(calls)

    agent.task("alert")(lambda ctx, _: ctx.effect(Effect("page", on_doubt="repeat", timeout=1), page))
    async with running(agent, tmp_path) as replica:
        try:
            assert await (await replica.submit("alert", None)).result(30) == 2
        finally:
            released.set()


def page_from_a_worker(ctx, path):
    def page():
        with Path(path).open("a") as pages:
            pages.write("!")
        if Path(path).read_text() == "!":
            raise SinkUnknown("no answer")
        return "paged"

    return ctx.effect(Effect("page", on_doubt="repeat" if "own" in ctx.task else None), page)


in_worker = Agent("oncall", on_doubt="skip")
in_worker.task("skip", executor="process")(page_from_a_worker)
in_worker.task("own", executor="process")(page_from_a_worker)
in_worker.task("pause", executor="process", on_doubt="pause")(page_from_a_worker)
in_worker.task("repeat", executor="process", on_doubt="repeat")(page_from_a_worker)


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_worker_process_follows_each_policy(tmp_path):
    async with running(in_worker, tmp_path / "data") as replica:
        for kind, policy in [("skip", "skip"), ("own", "repeat"), ("repeat", "repeat")]:
            result = await (await replica.submit(kind, str(tmp_path / kind), key=1)).result()
            assert (result, len((tmp_path / kind).read_text())) == ENDS[policy]
        await replica.submit("pause", str(tmp_path / "pause"), key=1)
        assert [row["task"] for row in await listed(replica)] == ["pause/1"]
    assert (tmp_path / "pause").read_text() == "!"

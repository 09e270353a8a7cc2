"""The text that a scheduled task returns goes to a messenger's user only if it is meant to."""

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import only, running
from tests.runtime.channels.loop_bot import make_bot
from tests.runtime.channels.talking import say, texts

from actonce import ConfigError
from actonce.engine.handler import adapter_api
from actonce.testing import Harness, explore

pytestmark = pytest.mark.slow

REPORT = "Risk 0.93: do not refund."


async def posts(ctx, channel):
    await ctx.post("bank", "review")
    return REPORT


async def tells_staff(ctx, channel):
    await channel.send(ctx, "1", "Please review.")
    return REPORT


async def makes_an_effect(ctx, channel):
    await ctx.effect("flag", lambda: None)
    return REPORT


async def spawns(ctx, channel):
    await ctx.spawn("review", None)
    return REPORT


async def only_reads(ctx, channel):
    await ctx.step("score", lambda: 0.93)
    return REPORT


async def changes_schedules(ctx, channel):
    await ctx.schedule("next", "review", None, every="1d")
    await ctx.unschedule("next")
    return REPORT


def reviewing(job, *, around=None, **options):
    agent, channel = make_bot(reminder=job, reminder_options=options, around=around)
    agent.task("review")(lambda ctx, payload: None)
    # As on Slack, a lookup with a declared lag keeps a post in doubt from being repeated.
    channel.sink.can_lookup = True
    channel.sink.lookup_lag_s = 0.0
    return agent


def warnings(caplog):
    return [message for message in caplog.messages if "send_result" in message]


@pytest.mark.parametrize("job", [posts, tells_staff, makes_an_effect, spawns])
def test_a_job_that_has_acted_sends_nothing_and_the_log_says_so_once(job, caplog):
    with Harness(reviewing(job)) as bot:
        say(bot, "remind remind")
        bot.skip(10)
        assert [task.result() for task in bot.tasks("reminder")] == [REPORT] * 2
        assert texts(bot) == ["Set. Set."]
    (warning,) = warnings(caplog)
    assert "'reminder'" in warning
    assert REPORT not in warning


@pytest.mark.parametrize(
    ("job", "send_result", "heard"),
    [
        (only_reads, "auto", [REPORT]),
        (changes_schedules, "auto", [REPORT]),
        (posts, "always", [REPORT]),
        (spawns, "always", [REPORT]),
        (only_reads, "never", []),
        (posts, "never", []),
    ],
)
def test_a_kind_can_say_where_its_result_goes(job, send_result, heard, caplog):
    with Harness(reviewing(job, send_result=send_result)) as bot:
        say(bot, "remind")
        bot.skip(10)
        assert texts(bot) == ["Set.", *heard]
    assert warnings(caplog) == []


def test_always_also_holds_for_a_schedule_that_no_tool_has_made():
    async def around(ctx, say, answer):
        await ctx.schedule("review", "reminder", "", every="1m")

    with Harness(reviewing(posts, around=around, send_result="always")) as bot:
        say(bot, "hello")
        bot.skip("90s")
        assert texts(bot) == [REPORT]


@pytest.mark.parametrize("sample", [4, pytest.param(None, marks=pytest.mark.soak)])
@pytest.mark.parametrize(("send_result", "heard"), [("auto", []), ("always", [REPORT])])
def test_no_fault_changes_what_the_user_reads(send_result, heard, sample):
    def scenario(bot):
        say(bot, "remind")
        bot.skip(10)
        assert texts(bot) == ["Set.", *heard]

    explore(reviewing(tells_staff, send_result=send_result), scenario, sample=sample)


def test_an_action_of_an_earlier_attempt_counts():
    async def job(ctx, channel):
        await ctx.post("bank", "review")
        await ctx.sleep("1m")
        return REPORT

    with Harness(reviewing(job)) as bot:
        say(bot, "remind")
        bot.skip(10)
        bot.crash()
        bot.skip("2m")
        assert (bot.tasks("reminder")[0].result(), texts(bot)) == (REPORT, ["Set."])


def reviews_in_a_thread(ctx, text):
    ctx.post("bank", "review")
    return REPORT


@only("telegram")
@pytest.mark.parametrize("executor", ["inline", "process"])
def test_the_rule_holds_for_sync_handlers_and_worker_processes(server, tmp_path, caplog, executor):
    async def around(ctx, say, answer):
        with adapter_api.answering(ctx):
            for kind in ("quiet", "loud"):
                await ctx.schedule(kind, kind, "", at=await ctx.now())

    chat = server.chat(1)
    agent, _ = make_bot(server.declare, around=around)
    agent.task("quiet", executor=executor)(reviews_in_a_thread)
    agent.task("loud", executor=executor, send_result="always")(reviews_in_a_thread)
    with running(agent, tmp_path / "a"):
        server.say(chat, "hello")
        server.poll(lambda: warnings(caplog) and server.texts(chat))
    assert server.texts(chat) == [REPORT]
    assert "'quiet'" in warnings(caplog)[0]


def test_a_declaration_that_cannot_work_is_refused():
    agent = new_agent("shop")
    with pytest.raises(ConfigError, match="use 'auto', 'always' or 'never'"):
        agent.task("review", send_result=True)
    agent.task("reply", send_result="never")(lambda ctx, message: "")
    agent.chat("reply")
    with pytest.raises(ConfigError, match="shows all its turns"):
        agent.check()

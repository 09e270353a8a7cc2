"""Ordinary programs that a replay or a retry used to stop, or to lead astray."""

import pytest
from tests.agents import new_agent
from tests.simulation.repairs.commands import load_module

from actonce import Effect, FileSink, KeyReused, NonRetryable, WaitTimeout
from actonce.testing import Harness

ROWS = [{"id": "ann", "list": "news"}, {"id": "ann", "list": "offers"}, {"id": "bob", "list": "news"}]


async def echo(value):
    return value


@pytest.mark.parametrize("call", ["spawn", "post", "effect"])
def test_a_replay_raises_a_caught_key_reused_again(call):
    agent = new_agent("mailer")
    agent.sink("mail", FileSink("unused.jsonl"))

    @agent.task("greet")
    async def greet(ctx, row):
        return row

    @agent.task("import")
    async def import_rows(ctx, _):
        skipped = []
        for row in ROWS:
            try:
                if call == "spawn":
                    await ctx.spawn("greet", row, key=row["id"])
                elif call == "post":
                    await ctx.post("mail", row, key=row["id"])
                else:
                    await ctx.effect(Effect("send", key=row["id"]), echo, row)
            except KeyReused:
                skipped.append(row)
        await ctx.sleep("1h")
        return skipped

    with Harness(agent) as bot:
        assert bot.submit("import").result(within="2h") == [ROWS[1]]


APPROVAL = """
from actonce import Agent, FileSink

agent = Agent("shop")
agent.sink("desk", FileSink("unused.jsonl"))
TEAM = {team!r}

@agent.task("refund")
async def refund(ctx, euros):
    await ctx.post("desk", dict(euros=euros, team=TEAM))
    return await ctx.wait_for("approval") and TEAM
"""


def test_an_approval_with_an_edited_constant_is_asked_again(tmp_path):
    with Harness(load_module(tmp_path, APPROVAL.format(team="sales")).agent) as bot:
        task = bot.submit("refund", 40)
        bot.deploy(load_module(tmp_path, APPROVAL.format(team="finance")).agent)
        task.signal("approval", True, key=1)
        assert [question["team"] for question in bot.posts("desk")] == ["sales", "finance"]
        task.signal("approval", True, key=2)
        assert task.result() == "finance"


def test_a_retry_does_not_wait_again_after_a_timeout_that_has_led_to_a_child():
    agent = new_agent("shop")
    bugs = ["a bug"]

    @agent.task("refund")
    async def refund(ctx, _):
        return None

    @agent.task("order")
    async def order(ctx, _):
        try:
            await ctx.wait_for("paid", timeout="1h")
        except WaitTimeout:
            await ctx.spawn("refund", None)
            if bugs:
                raise NonRetryable(bugs.pop()) from None
            return "refunded"
        return "shipped"

    with Harness(agent) as bot:
        task = bot.submit("order")
        bot.skip("2h")
        task.retry()
        assert (task.result(), len(bot.tasks("refund"))) == ("refunded", 1)

"""In every adapter, what a tool has done stands when the tool runs again."""

from uuid import uuid4

import pytest
from tests.integrations.alike.assistants import assistant, each_framework
from tests.integrations.alike.bank import Bank, assert_stopped, running

from actonce import Effect, current_context
from actonce.integrations.effects import effect

pytestmark = pytest.mark.slow


def undoing(bank):
    """Return a tool that takes its first payment back if a check fails, as it does before the crash."""

    async def work():
        await bank.pay("ann")
        if bank.paid == ["ann"]:
            try:
                raise ConnectionError
            except ConnectionError:
                await bank.pay("back")
                raise
        await bank.pay("bob")
        return "paid both"

    return work


@each_framework
def test_a_tool_that_leaves_out_its_undo_stops(framework):
    bank = Bank()
    with running(assistant(framework, undoing(bank))) as bot:
        bot.crash(at="after effect pay#2")
        assert_stopped(bot.submit("work", "Pay."), "ctx.may_differ")
    assert bank.paid == ["ann", "back"]


@each_framework
def test_a_fresh_key_in_a_tool_stops_before_it_pays_again(framework):
    paid = []

    def pay(euros):
        paid.append(euros)

    async def work():
        await current_context().effect(Effect("pay", key=uuid4()), pay, 5)
        await current_context().effect(Effect("book", key="book"), int)

    with running(assistant(framework, work)) as bot:
        bot.crash(at="before effect book")
        assert_stopped(bot.submit("work", "Pay."), "under another key")
    assert paid == [5]


def test_a_run_context_lets_only_the_input_differ():
    paid = []

    @effect
    async def pay(euros, config):
        paid.append(euros)

    async def work(_):
        if not paid:
            await pay(5, {"configurable": {}})

    with running(work) as bot:
        bot.crash(at="after effect pay")
        assert_stopped(bot.submit("work"), "this one does not")

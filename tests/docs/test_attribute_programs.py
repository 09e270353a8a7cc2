"""A cart that shows its progress, is found by its attributes, and takes calls and signals."""

import asyncio
import shlex

import pytest
from click.testing import CliRunner
from tests.docs.examples import start

from actonce import Agent, CallRefused, Client, Context, WrongState
from actonce.cli.main import commands

agent = Agent("shop")


@agent.task("cart")
async def cart(ctx: Context, budget: int) -> int:
    total = 0
    ctx.set_attributes(stage="open", total=total)
    while True:
        event, call = await ctx.first(add=ctx.next_call("add"), paid=ctx.wait_for("paid"))
        if event == "paid":
            ctx.set_attributes(stage="paid")
            return total
        if isinstance(call.value, int) and 0 < call.value <= budget - total:
            total += call.value
            ctx.set_attributes(total=total)
            await call.answer(total)
        else:
            await call.refuse(f"add 1 to {budget - total} euros")


def test_a_repeated_call_counts_once(run_agent):
    bot = run_agent(agent)
    task = bot.submit("cart", 50)
    assert task.call("add", 30, key="tea") == 30
    bot.crash()
    assert task.call("add", 30, key="tea") == 30
    with pytest.raises(CallRefused, match="add 1 to 20 euros"):
        task.call("add", 30, key="jam")

    task.signal("paid")
    assert task.result() == 30
    with pytest.raises(WrongState):
        task.call("add", 5)


@agent.task("payment")
async def payment(ctx: Context, cart_id: str) -> str:
    is_open = await ctx.signal(cart_id, "paid")
    return "accepted" if is_open else "the cart has ended"


def test_a_payment_closes_the_cart(run_agent):
    bot = run_agent(agent)
    task = bot.submit("cart", 50)
    assert bot.submit("payment", task.id).result() == "accepted"
    assert task.attributes()["stage"] == "paid"
    assert bot.submit("payment", task.id).result() == "the cart has ended"


@pytest.mark.anyio
async def test_a_client_calls_the_cart_and_finds_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with start(agent) as replica, Client(replica.address) as client:
        task = await client.submit("cart", 50, key="ada", attributes={"customer": "acme"})
        assert await task.call("add", 30, key="tea") == 30
        assert await task.attributes() == {"customer": "acme", "stage": "open", "total": 30}
        rows = await client.tasks(where={"customer": "acme", "stage": "open"})
    assert [row["task"] for row in rows] == ["cart/ada"]


@pytest.mark.anyio
async def test_the_commands_call_the_cart_and_find_it(tmp_path, monkeypatch):
    def run(line, address):
        done = CliRunner().invoke(commands, [*shlex.split(line), "--at", address])
        assert done.exit_code == 0, done.output
        return done.stdout

    monkeypatch.chdir(tmp_path)
    lines = [
        "submit cart 50 --key bob --attribute customer=acme",
        "call cart/bob add 30 --key tea",
        "tasks --where customer=acme --where stage=open",
        "explain cart/bob",
    ]
    async with start(agent) as replica:
        _, answer, listing, explanation = [await asyncio.to_thread(run, line, replica.address) for line in lines]
    assert answer == "30\n"
    assert "cart/bob" in listing
    assert "acme" in explanation

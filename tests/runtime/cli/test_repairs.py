"""`actonce dead retry` and `Handle.retry` for tasks that have acted, against a real replica."""

import asyncio
import json
import re
import shlex
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.processes import WAIT_S

from actonce import CallableSink, NonRetryable, Replica, SinkRefused, TaskFailed
from actonce.cli import dead, show
from actonce.cli.main import commands

pytestmark = pytest.mark.anyio

VENDORS = ("ann", "it's \x1b[2J bob")


@pytest.fixture
async def shop(tmp_path):
    """Two tasks that have paid and failed. Their next runs give the payment another name."""
    agent = new_agent("shop")
    shop = SimpleNamespace(paid=[], effect="pay")

    async def pay(vendor):
        shop.paid.append(vendor)

    @agent.task("invoice")
    async def invoice(ctx, vendor):
        await ctx.effect(shop.effect, pay, vendor)
        if shop.effect == "pay":
            raise NonRetryable("a bug")

    async def actonce(line, status=0):
        words = [*shlex.split(line), "--at", replica.address]
        result = await asyncio.to_thread(CliRunner().invoke, commands, words, color=True)
        assert result.exit_code == status, result.output
        return result

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        shop.actonce = actonce
        shop.tasks = [await replica.submit("invoice", vendor, key=vendor[:4]) for vendor in VENDORS]
        await errors_of(shop)
        shop.effect = "transfer"
        yield shop


async def errors_of(shop):
    errors = []
    for task in shop.tasks:
        with pytest.raises(TaskFailed) as failure:
            await task.result(WAIT_S)
        errors.append(str(failure.value))
    return errors


async def test_a_dry_run_lists_what_has_happened_and_changes_nothing(shop):
    listed = await shop.actonce("dead retry invoice/ann --dry-run")
    assert listed.stdout.splitlines() == [
        "invoice/ann has made these side effects so far:",
        """  finished: effect 'pay' (invoice/ann/pay#0), with {"args": ["ann"], "kwargs": {}}""",
    ]
    assert "may still fail" in listed.stderr
    [plan] = json.loads((await shop.actonce("dead retry invoice/ann --dry-run --json --unrelated pay")).stdout)
    assert (plan["state"], plan["stop"]) == ("unchanged", None)
    assert all("a bug" in error for error in await errors_of(shop))
    await shop.actonce("dead retry invoice/ann --same py", status=1)


async def test_the_printed_commands_can_be_pasted_into_a_shell(shop, monkeypatch):
    await shop.actonce("dead retry --all")
    await errors_of(shop)
    for module in (show, dead):
        monkeypatch.setattr(module, "on_terminal", lambda: True)
    assert "--same" not in (await shop.actonce("dead list")).stdout
    for task, choice in zip(shop.tasks, ("--same", "--unrelated"), strict=True):
        page = (await shop.actonce(f"explain {shlex.quote(task.id)}")).stdout
        [command] = re.findall(rf"^ +`actonce (.* {choice} .*)` if", page, flags=re.MULTILINE)
        listed = (await shop.actonce(f"dead retry {shlex.quote(task.id)} --dry-run")).stdout
        assert (command in listed, "\x1b" in page + listed) == (True, False)
        await shop.actonce(command)
        await task.result(WAIT_S)
    assert sorted(shop.paid) == [*VENDORS, VENDORS[1]]


@pytest.mark.parametrize("caller", ["command", "handle"])
async def test_a_name_answers_for_many_tasks(shop, caller):
    if caller == "command":
        await shop.actonce("dead retry --all --same pay --same unknown")
    for task in shop.tasks:
        if caller == "handle":
            await task.retry(same="pay")
        await task.result(WAIT_S)
    assert sorted(shop.paid) == list(VENDORS)


async def test_a_refused_post_is_corrected_as_the_error_says(tmp_path):
    fields = ["wrong"]
    shipped = []

    def ship(body, key):
        if body["field"] == "wrong":
            raise SinkRefused("no such field", permanent=True)
        shipped.append((key, body))

    agent = new_agent("shop", sinks={"carrier": CallableSink(ship)})

    @agent.task("order", retries=0)
    async def order(ctx, _):
        await ctx.post("carrier", {"field": fields[-1]})

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        shop = SimpleNamespace(tasks=[await replica.submit("order", None, key=7)])
        await errors_of(shop)
        fields.append("right")
        await shop.tasks[0].retry()
        (error,) = await errors_of(shop)
        assert "was refused with other input" in error
        assert "if that is your correction, send it with `actonce dead retry --repeat`" in error.splitlines()[0]

        words = ["dead", "retry", "order/7", "--repeat", "order/7/#1", "--yes", "--at", replica.address]
        done = await asyncio.to_thread(CliRunner().invoke, commands, words)
        assert "'order/7/#1' ('carrier') was refused, and is sent again with its new input" in done.stderr
        await shop.tasks[0].result(WAIT_S)
    assert shipped == [("shop/order/7/#1+", {"field": "right"})]

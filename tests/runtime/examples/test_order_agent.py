"""The order example: the shipment holds exactly the changes that were answered."""

import asyncio
import runpy
from pathlib import Path

import pytest

from actonce import CallRefused, Replica, SyncClient, WrongState
from actonce.lab.demo.feed import Feed
from actonce.testing import explore

EXAMPLE = Path(__file__).resolve().parents[3] / "runtime" / "examples" / "order_agent.py"
JAM = {"article": "jam", "count": 1}


@pytest.fixture
def agent(monkeypatch):
    """Its stages are so long that no failover outlasts one."""
    monkeypatch.setenv("ORDER_STAGE_S", "3600")
    return runpy.run_path(str(EXAMPLE))["agent"]


def changed_order(bot):
    order = bot.submit("order", {"tea": 2}, key=7, attributes={"customer": "acme"})
    assert order.call("change", JAM) == {"tea": 2, "jam": 1}
    with pytest.raises(CallRefused, match="from 1 to 10"):
        order.call("change", {"article": "tea", "count": 99})
    bot.skip("4h")
    with pytest.raises(WrongState):
        order.call("change", {"article": "milk", "count": 1})
    assert bot.posts("shipping") == [{"order": "order/7", "items": {"tea": 2, "jam": 1}}]
    assert order.attributes() == {"customer": "acme", "stage": "shipped", "percent": 100}


def test_only_answered_changes_are_shipped(agent, run_agent):
    changed_order(run_agent(agent, strict=True))


@pytest.mark.soak
def test_no_fault_changes_the_shipment(agent):
    assert explore(agent, changed_order).takeovers


def test_neither_a_change_nor_a_crash_holds_up_the_progress(agent, run_agent):
    bot = run_agent(agent)
    order = bot.submit("order", {"tea": 2})
    bot.skip("90m")
    order.call("change", JAM)
    bot.crash()
    assert order.attributes() == {"stage": "packing", "percent": 33}
    bot.skip("31m")
    assert order.attributes() == {"stage": "labelling", "percent": 66}


@pytest.mark.parametrize("value", [None, "jam", {"article": "jam"}, {"article": "jam", "count": "1"}])
def test_a_malformed_change_is_refused(agent, run_agent, value):
    order = run_agent(agent).submit("order", {"tea": 2})
    with pytest.raises(CallRefused):
        order.call("change", value)
    assert order.result(within="4h") == {"tea": 2}


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_customer_follows_the_order_to_its_end(tmp_path, monkeypatch, capsys):
    async with Feed() as feed:
        monkeypatch.setenv("FEED_URL", f"{feed.url}/posts")
        monkeypatch.setenv("ORDER_STAGE_S", "0.2")
        example = runpy.run_path(str(EXAMPLE))

        def shop(address):
            with SyncClient(address) as client:
                example["shop"](client)

        async with Replica(example["agent"], name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
            await asyncio.to_thread(shop, replica.address)

    lines = capsys.readouterr().out.splitlines()
    (shipment,) = (post.body for post in feed.posts)
    assert lines[-2:] == [f"Shipped: {shipment['items']}", "Too late for milk"]
    # On a loaded machine, the order may ship before the first change.
    assert lines[0] == (f"Changed: {shipment['items']}" if "jam" in shipment["items"] else "Too late for jam")

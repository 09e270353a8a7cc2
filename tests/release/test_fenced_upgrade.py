"""A pair of 0.9.0 with `guard="fenced"` is upgraded, and cut in the middle of that. It pays each order once."""

import asyncio
import threading
from collections import Counter
from contextlib import contextmanager

import pytest
from tests.release.old_release import old_release
from tests.release.program import CURRENT
from tests.release.rig import RELEASE_0_9, Rig
from tests.runtime.locks.servers import nats_server, running

from actonce.lab.processes import Proxy

pytestmark = pytest.mark.slow

PROGRAM = """
from actonce import Agent, CallableSink

agent = Agent("shop", guard="majority", replay="exact", on_doubt="pause")


def bank(body, key):
    with open("trace", "a") as file:
        file.write(body + "\\n")


agent.sink("bank", CallableSink(bank))


@agent.task("pay", guard="fenced")
async def pay(ctx, order):
    await ctx.post("bank", order)
"""
OTHER = {"a": "b", "b": "a"}
ORDERS_PER_STAGE = 8


class FencedPair(Rig):
    """Each replica reaches the other only through a proxy."""

    def __init__(self, folder, lock):
        super().__init__(fixtures=RELEASE_0_9, folder=folder)
        self.lock = lock
        self.proxies = {name: Proxy(self.address(name)) for name in OTHER}
        self.proxy_ports = {}
        self.loop = asyncio.new_event_loop()
        self.orders = []

    def copy_program(self):
        (self.folder / "agent.py").write_text(PROGRAM)

    @contextmanager
    def connected(self):
        thread = threading.Thread(target=self.loop.run_forever)
        thread.start()
        try:
            for name, proxy in self.proxies.items():
                self.proxy_ports[name] = asyncio.run_coroutine_threadsafe(proxy.start(), self.loop).result()
            yield
        finally:
            for proxy in self.proxies.values():
                asyncio.run_coroutine_threadsafe(proxy.stop(), self.loop).result()
            self.loop.call_soon_threadsafe(self.loop.stop)
            thread.join()
            self.loop.close()

    def set_cut(self, *, is_cut):
        for proxy in self.proxies.values():
            self.loop.call_soon_threadsafe(proxy.cut if is_cut else proxy.heal)

    def run(self, name, program, *, is_founder=False):
        joining = "--new" if is_founder else f"--join=127.0.0.1:{self.proxy_ports[OTHER[name]]}"
        self.start(name, f"--lock={self.lock}", joining, program=program)
        self.until(f"{name} to be ready", lambda: self.get(name, "/readyz"))

    def members(self, name):
        return (self.get(name, "/status") or {}).get("view", {}).get("members")

    def order_at_both(self, stage):
        """A replica that is cut off may refuse, but the old one takes every order."""
        orders = [f"{stage}-{number}" for number in range(ORDERS_PER_STAGE)]
        self.orders += orders
        for order in orders:
            for name in self.processes:
                self.call(name, "/submit", {"kind": "pay", "key": order, "payload": order})
        return orders

    def wait_for_payments(self, orders):
        self.until("the payments", lambda: set(orders) <= set(self.trace()))


@pytest.mark.promise("A rolling upgrade loses and doubles no action")
@pytest.mark.parametrize("first", ["a", pytest.param("b", marks=pytest.mark.soak)])
def test_a_cut_during_the_upgrade_doubles_nothing(first, tmp_path):
    last = OTHER[first]
    (tmp_path / "store").mkdir()
    with running(nats_server(tmp_path / "store")) as store, FencedPair(tmp_path, store.url) as pair, pair.connected():
        pair.run("a", old_release("0.9.0"), is_founder=True)
        pair.run("b", old_release("0.9.0"))
        pair.wait_for_payments(pair.order_at_both("before"))

        pair.stop(first)
        pair.run(first, CURRENT)
        # Once the upgraded replica is the only voter, the majority guard alone would let it act in a cut.
        pair.until("the vote", lambda: [row["name"] for row in pair.get(first, "/roster")["voters"]] == [first])
        pair.order_at_both("mixed")
        pair.set_cut(is_cut=True)
        pair.until("the cut", lambda: all(pair.members(name) == [name] for name in OTHER))
        pair.wait_for_payments(pair.order_at_both("cut"))
        pair.linger()
        assert any(f"{last} may still use the locks" in warning for warning in pair.get(first, "/status")["degraded"])
        pair.set_cut(is_cut=False)
        pair.until("the reunion", lambda: all(pair.members(name) == ["a", "b"] for name in OTHER))

        pair.stop(last)
        pair.run(last, CURRENT)
        pair.wait_for_payments(pair.orders)
        pair.until("the arming", lambda: pair.get(last, "/status")["locks"]["is_armed"])
        pair.processes[first].kill()
        pair.processes.pop(first).wait()
        pair.until("the tie-break", lambda: len(pair.get(last, "/roster")["voters"]) == 1)
        pair.wait_for_payments(pair.order_at_both("alone"))
        pair.linger()
        assert Counter(pair.trace()) == Counter(pair.orders)

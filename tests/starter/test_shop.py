"""The shop of `actonce init --web` as a real process, and the sink that posts to it."""

import contextlib
import json
import subprocess
import sys

import anyio
import httpx
import pytest
from tests.processes import WAIT_S

from actonce import SinkUnknown
from actonce.lab.processes import Child, free_port
from actonce.sinks.contract_suite import KEYS

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


class Shop(Child):
    def __init__(self, folder):
        super().__init__("the shop", folder / "shop.log")
        self._port = free_port()
        self.url = f"http://127.0.0.1:{self._port}"

    def open(self):
        self.start([sys.executable, "-m", "uvicorn", "shop:app", f"--port={self._port}"])
        self.until("its start", lambda: "running on" in self.output(), WAIT_S)

    def orders(self):
        printed = subprocess.check_output([sys.executable, "-m", "shop"], text=True, timeout=WAIT_S)
        return [json.loads(line) for line in printed.splitlines()]


@pytest.fixture
def shop(load, tmp_path):
    with contextlib.closing(Shop(tmp_path)) as shop:
        shop.open()
        yield shop


@pytest.fixture
async def sink(load, shop, monkeypatch):
    monkeypatch.setenv("SHOP_URL", shop.url)
    async with contextlib.aclosing(load("app.orders").orders_sink()) as sink:
        sink.publish_timeout_s = WAIT_S
        yield sink


def post(sink, body, key):
    return sink.publish(body, key, 1, lambda: None)


async def test_each_order_is_found_by_its_key_after_the_shop_was_killed(shop, sink):
    assert [await sink.lookup(key) for key in KEYS] == [None] * len(KEYS)
    receipts = [await post(sink, {"user": None, "item": key}, key) for key in KEYS]
    assert [receipt["body"]["item"] for receipt in receipts] == list(KEYS)

    await shop.akill()
    with pytest.raises(SinkUnknown):
        await sink.lookup(KEYS[0])
    shop.open()
    assert [await sink.lookup(key) for key in KEYS] == receipts
    assert shop.orders() == receipts


async def test_concurrent_copies_of_an_order_are_stored_once_and_bad_ones_never(shop, sink):
    receipts = []

    async def send(number):
        receipts.append(await post(sink, {"copy": number}, "reply/1/#1"))

    async with anyio.create_task_group() as group:
        for number in range(10):
            group.start_soon(send, number)
    async with httpx.AsyncClient(base_url=shop.url, timeout=WAIT_S, trust_env=False) as client:
        assert (await client.post("/orders", json={"item": "tea"})).status_code == 422
        assert (await client.post("/orders", json=[], headers={"Idempotency-Key": "list"})).status_code == 422
    assert receipts == shop.orders() * 10

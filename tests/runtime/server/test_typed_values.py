"""Typed and unusual values through a real replica: Python, HTTP and webhooks."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from uuid import UUID

import httpx
import pytest
from tests.agents import new_agent

from actonce import PayloadInvalid, Replica, TaskFailed, follow_jsonl
from actonce.core.errors import ConfigError
from actonce.facade.status.partition_report import canonical
from actonce.sim.adopt import left_out, work_of

WAIT_S = 60
agent = new_agent("shop")
agent.webhook("scans", kind="scan", id_header="X-Id")


@agent.task("scan")
async def scan(ctx, scan: Scan) -> Scan:
    return Scan(scan.data[::-1], scan.price * 2)


@agent.task("plain")
def plain(ctx, scan: Scan) -> Scan:
    return Scan(scan.data, scan.price)


@agent.task("echo")
async def echo(ctx, payload):
    return payload


@dataclass
class Scan:
    data: bytes
    price: Decimal


@pytest.fixture
async def replica(tmp_path):
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as started:
        yield started


@pytest.fixture
async def client(replica):
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=WAIT_S) as made:
        yield made


@pytest.mark.anyio
async def test_python_submits_and_gets_the_annotated_type(replica):
    given = Scan(b"\xff" * 20_000, Decimal("0.10"))
    handle = await replica.submit("plain", given, key=UUID(int=7))
    assert await replica.handle(f"plain/{UUID(int=7)}").result(WAIT_S) == await handle.result(WAIT_S) == given
    with pytest.raises(PayloadInvalid, match=r"payload\.price: this field is required"):
        await replica.submit("plain", {"data": b""}, key=1)
    assert await replica.explain("plain/1") is None


@pytest.mark.anyio
async def test_http_carries_bytes_as_base64_and_refuses_a_misfit(client):
    good = {"data": "AP8=", "price": 0.1}
    assert (await client.post("/submit", json={"kind": "scan", "payload": good, "key": 1})).json()["task"] == "scan/1"
    assert (await client.post("/hook/scans", json=good, headers={"X-Id": "2"})).status_code == 202
    outcome = await client.get(f"/result/scan/1?wait={WAIT_S}")
    assert outcome.json()["result"] == {"data": "/wA=", "price": "0.2"}
    assert (await client.get("/explain/scan/1")).json()["result"]["data"] == "/wA="

    bad = {**good, "price": "cheap"}
    for refused in (
        await client.post("/submit", json={"kind": "scan", "payload": bad}),
        await client.post("/hook/scans", json=bad, headers={"X-Id": "3"}),
    ):
        assert refused.status_code == 400
        assert ".price: invalid decimal" in refused.json()["error"]


@pytest.mark.anyio
async def test_json_comes_back_as_it_was_sent(client):
    payload = r'{"z": 20000000000000000000, "a": "cut \ud83d", "\udc00": -100000000000000000000}'
    body = f'{{"kind": "echo", "key": "1\u202fAM", "payload": {payload}}}'
    task = (await client.post("/submit", content=body, headers={"content-type": "application/json"})).json()["task"]
    assert payload in (await client.get(f"/result/{task}?wait={WAIT_S}")).text


@pytest.mark.anyio
async def test_integer_keys_stay_integers_and_are_text_in_json(replica, client):
    handle = await replica.submit("echo", {7: "a", "b": {UUID(int=7): 1}}, key=1)
    assert await handle.result(WAIT_S) == {7: "a", "b": {UUID(int=7): 1}}
    assert not (await replica.submit("echo", {"b": {UUID(int=7): 1}, 7: "a"}, key=1)).new
    assert (await client.get("/result/echo/1")).json()["result"] == {"7": "a", "b": {str(UUID(int=7)): 1}}
    assert canonical({"value": {"b": 1, 7: 2}}) == '{"value": {"7": 2, "b": 1}}'


@pytest.mark.anyio
async def test_bad_lines_of_a_file_go_to_the_dead_letters(tmp_path):
    file = tmp_path / "scans.jsonl"
    good = b'"data": "", "price": 1}'
    file.write_bytes(b'{"torn\n\xff\n{}\n{"id": 1}\n{"id": "\\ud83d", %b\n{"id": 2, %b\n' % (good, good))
    reader = new_agent("reader")
    reader.task("scan", conversation=lambda scan: str(scan.price))(scan)
    reader.poll("1s", kind="scan", name="scans")(follow_jsonl(file, id_field="id"))
    async with (
        Replica(reader, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=WAIT_S) as client,
    ):
        assert await replica.handle("scan/2").result(WAIT_S) == Scan(b"", Decimal(2))
        with pytest.raises(TaskFailed, match=r"payload\.data: this field is required"):
            await replica.handle("scan/1").result(WAIT_S)
        dead = [row["task"] for row in (await client.get("/dead")).json() if row["task"] != "scan/1"]
        items = {(await replica.explain(task))["payload"]["item"] for task in dead}
    assert items == {'{"torn', "\\xff", "{}"}


def test_the_simulator_makes_up_typed_payloads_and_checks_given_ones():
    assert [work.kind for work in work_of(agent, {})] == ["plain", "scan"]
    assert left_out(agent, {}, 10) == ["echo"]
    with pytest.raises(ConfigError, match=r"'scan' cannot be simulated: .*payload\.data: this field is required"):
        work_of(agent, {"scan": {}})

"""A typed value arrives unchanged on every path through a real replica, and untyped readers see only its plain form."""

import asyncio
import base64
from contextlib import aclosing
from dataclasses import replace
from decimal import Decimal

import httpx
import pytest
from tests.runtime.server.exact_agent import Change, Charge, Parcel, agent, is_intact, make_parcel

from actonce import LAN, Client, KeyReused, PayloadInvalid, Replica, TaskFailed
from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.anyio

WAIT_S = 60
SECRET = b"the secret of the mesh in these tests"
WORKER = pytest.param("-process", marks=pytest.mark.slow)


@pytest.fixture
async def replica(tmp_path):
    settings = replace(LAN, retry_wait_s=0.001)
    async with Replica(
        agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=settings, secret=SECRET
    ) as started:
        yield started


@pytest.fixture
async def http(replica):
    options = {"headers": {"authorization": f"Bearer {http_token(SECRET)}"}, "trust_env": False, "timeout": WAIT_S}
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", **options) as made:
        yield made


async def asks_for_a_message(replica, task):
    async with asyncio.timeout(WAIT_S), aclosing(replica.handle(task).stream()) as events:
        assert await anext(events) == "asking"


@pytest.mark.parametrize("suffix", ["", WORKER])
@pytest.mark.parametrize("size", [0, 20_000])
@pytest.mark.parametrize("sender", ["replica", "client"])
async def test_a_value_arrives_unchanged_on_every_path(replica, sender, size, suffix):
    parcel = make_parcel(size)
    async with Client(replica.address, secret=SECRET) as client:
        submit = replica.submit if sender == "replica" else client.submit
        handle = await submit(f"travel{suffix}", parcel, conversation="ada")
        await handle.signal("parcel", parcel)
        await asks_for_a_message(replica, handle.id)
        await submit(f"travel{suffix}", parcel, conversation="ada")
        assert await handle.result(WAIT_S) == []
        assert await (await submit(f"recall{suffix}", size)).result(WAIT_S)
        echoed = await submit(f"echo{suffix}", parcel)
        assert is_intact(await replica.handle(echoed.id).result(WAIT_S), size)
        assert is_intact(await client.result(echoed.id, WAIT_S, returns=Parcel), size)


@pytest.mark.parametrize("suffix", ["", WORKER])
@pytest.mark.parametrize("sender", ["replica", "client"])
async def test_a_decimal_needs_no_annotation_and_a_misspelled_field_is_refused(replica, sender, suffix):
    async with Client(replica.address, secret=SECRET) as client:
        submit = replica.submit if sender == "replica" else client.submit
        with pytest.raises(PayloadInvalid, match=r"payload\.ID: Purchase has no such field"):
            await submit(f"triple{suffix}", {"price": "12", "ID": "7"})
        handle = await submit(f"triple{suffix}", {"price": "12"})
        assert await handle.call("price", Decimal(12), timeout_s=WAIT_S) == Decimal(36)
        assert await handle.result(WAIT_S) == {"total": Decimal(36)}


async def test_untyped_readers_see_the_plain_form(replica, http):
    handle = await replica.submit("travel", make_parcel(), key=1, conversation="ada")
    await handle.signal("parcel", make_parcel())
    await asks_for_a_message(replica, handle.id)
    await replica.submit("travel", make_parcel(), conversation="ada")
    await handle.result(WAIT_S)
    explained = await http.get("/explain/travel/1")
    assert explained.json()["payload"]["change"] == {"name": "Ada", "email": None}
    timeline = await http.get("/timeline/travel/1")
    assert "ctx.next_message" in timeline.text
    hidden = [b"hunter2", *(base64.b64encode(b"hunter2"[shift:][: 6 - 3 * (shift == 2)]) for shift in range(3))]
    for answer in (explained, timeline, await http.get("/memory/parcel")):
        assert answer.status_code == 200
        assert not any(one in answer.content for one in hidden)


@pytest.mark.parametrize("size", [0, 20_000])
async def test_a_repeat_is_recognised_by_its_plain_form(replica, http, size):
    name = "x" * size
    assert (await replica.submit("update", Change(name=name), key=1)).new
    assert not (await replica.submit("update", {"email": None, "name": name}, key=1)).new
    with pytest.raises(KeyReused):
        await replica.submit("update", Change(name=name, email=""), key=1)
    for status in (202, 200):
        assert (
            await http.post("/submit", json={"kind": "charge", "payload": {"amount": 5}, "key": 1})
        ).status_code == status
    assert (await http.get(f"/result/charge/1?wait={WAIT_S}&notes=1")).json()["result"] == {"amount": 500}


async def test_a_typed_signal_is_no_repeat_of_an_equal_one(replica):
    handle = await replica.submit("travel", make_parcel(), conversation="ada")
    sent = [Change(name="Ada"), Change(name="Ada"), Change(name="Ada", email=None)]
    assert [await handle.signal("change", one) for one in sent] == [True, True, True]


async def test_a_token_neither_skips_validation_nor_reads_excluded_fields(replica, http):
    token = (await http.post("/tokens", json={"scopes": ["submit"]})).json()["token"]
    async with Client(replica.address, token=token) as client:
        handle = await client.submit("update", Change(name="Ada", hash="hunter2"))
        assert (await replica.handle(handle.id).result(WAIT_S)).hash == "hunter2"
        found = await handle.result(WAIT_S, returns=Change)
        assert (found.hash, found.model_dump(exclude_unset=True)) == ("", {"name": "Ada"})
        assert await (await client.submit("charge", {"amount": 5})).result(WAIT_S, returns=Charge) == Charge(amount=5)
        with pytest.raises(PayloadInvalid, match=r"payload\.amount: validation would change it"):
            await client.submit("charge", Charge(amount=5))
        waiting = await client.submit("update", Change(name="wait"))
        await waiting.signal("change", Change.model_construct(name=7))
        with pytest.raises(TaskFailed, match=r"value\.name: Input should be a valid string"):
            await waiting.result(WAIT_S)


@pytest.mark.parametrize("suffix", ["", WORKER])
async def test_the_error_after_an_unannotated_step_names_the_cure(replica, suffix):
    with pytest.raises(TaskFailed, match=r"no attribute 'name'\. A model arrives as a dict .* return annotation"):
        await (await replica.submit(f"forgetful{suffix}", None)).result(WAIT_S)

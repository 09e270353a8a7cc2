"""Calls and attributes on real replicas: the embedded API, both clients, and plain HTTP."""

import json

import httpx
import pytest
from tests.runtime.client.serving import InThread
from tests.runtime.server.calling import PAST_A_LIMIT, UNRULY, WAIT_S, make_agent, until_one_waits

from actonce import (
    CallRefused,
    Client,
    KeyReused,
    NoSuchTask,
    PayloadInvalid,
    PayloadTooLarge,
    Replica,
    SyncClient,
    TaskFailed,
    WrongState,
)
from actonce.core.http_protocol import http_token
from actonce.core.signal_names import ANSWER, CALL

pytestmark = pytest.mark.anyio

SECRET = b"a secret that is long enough to be used"


@pytest.fixture
async def replica(tmp_path):
    async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", secret=SECRET, new=True) as replica:
        await replica.settled()
        yield replica


@pytest.fixture(params=["Replica", "Client", "SyncClient"])
async def caller(request, replica, monkeypatch):
    monkeypatch.setattr("actonce.client.router.LAG_S", 0.0)
    async with Client(replica.address, secret=SECRET) as client:
        with SyncClient(replica.address, secret=SECRET) as blocking:
            yield {"Replica": replica, "Client": client, "SyncClient": InThread(blocking)}[request.param]


@pytest.fixture
async def http(replica):
    options = {"headers": bearer(http_token(SECRET)), "trust_env": False, "timeout": 2 * WAIT_S}
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", **options) as client:
        yield client


def bearer(token):
    return {"authorization": f"Bearer {token}"}


async def open_desk(caller, **options):
    desk = await caller.submit("desk", None, **options)
    await desk.signal("open")
    return desk


async def ask(desk, verb, value=None, key=None):
    return await desk.call("ask", [verb, value], key=key, timeout_s=WAIT_S)


async def test_a_call_is_served_once_for_its_key_even_after_a_timeout(caller):
    desk = await caller.submit("desk", None)
    with pytest.raises(TimeoutError, match="key='first'"):
        await desk.call("ask", ["count", None], key="first", timeout_s=0.01)
    await desk.signal("open")
    assert [await ask(desk, "count", key=key) for key in (None, "first", None, 7, "7")] == [2, 1, 3, 4, 4]
    with pytest.raises(KeyReused):
        await ask(desk, "echo", key="first")

    for key in ("last", "last", "too late"):
        with pytest.raises(WrongState, match=r"has ended without an answer|takes no call"):
            await ask(desk, "end", key=key)
    assert await ask(desk, "count", key="first") == 1
    assert await desk.attributes() == {"served": 5}


async def test_answers_and_reasons_arrive_whole(caller):
    desk = await open_desk(caller)
    for value in (None, UNRULY, {"raw": b"\x00\xff", "id": 2**64 - 1}, b"x" * 3_000_000):
        assert await ask(desk, "echo", value) == value
    for reason in ("", "no such page", UNRULY, "é" * 400_000):
        for _ in range(2):
            with pytest.raises(CallRefused) as caught:
                await ask(desk, "refuse", reason, key=len(reason))
            assert (len(str(caught.value)), str(caught.value) == reason) == (len(reason), True)
    assert await ask(desk, "count") == 9


async def test_an_unknown_task_has_no_attributes_and_takes_no_call(replica):
    async with Client(replica.address, secret=SECRET) as client:
        unknown = client.handle("desk/unknown")
        with pytest.raises(NoSuchTask):
            await unknown.attributes()
        with pytest.raises(NoSuchTask):
            await ask(unknown, "count")


async def test_input_past_a_limit_is_refused_with_its_name(caller):
    for limit, attributes in PAST_A_LIMIT.items():
        with pytest.raises(PayloadTooLarge, match=f"the limit is {limit}"):
            await caller.submit("desk", None, attributes=attributes)
        with pytest.raises(PayloadTooLarge, match=f"the limit is {limit}"):
            await caller.tasks(where=attributes)
    for where in ({}, None, {"customer": None}, "customer=acme"):
        with pytest.raises(PayloadInvalid):
            await caller.cancel_tasks(where=where)
    assert await caller.tasks() == []

    largest = {f"{'n' * 62}{number:02}": "é" * 128 for number in range(32)}
    desk = await caller.submit("desk", None, attributes=largest)
    assert await desk.attributes() == largest
    assert [row["task"] for row in await caller.tasks(where=dict([min(largest.items())]))] == [desk.id]


async def test_a_filter_that_is_too_long_for_a_url_is_refused_with_the_limit(replica):
    async with Client(replica.address, secret=SECRET) as client:
        with pytest.raises(PayloadInvalid, match="the limit is 12,288 characters"):
            await client.tasks(where={f"a{number}": "é" * 128 for number in range(32)})


async def test_where_selects_in_listings_and_in_bulk_actions(caller):
    for key, customer in enumerate(("acme", "acme", UNRULY)):
        attributes = {"customer": customer, "number": key}
        await caller.submit("desk", None, key=key, attributes=attributes)
        with pytest.raises(TaskFailed):
            await (await caller.submit("broken", None, key=key, attributes=attributes)).result(WAIT_S)

    async def tasks_of(rows):
        return sorted(row["task"] for row in await rows)

    assert await tasks_of(caller.tasks(where={"customer": "acme", "number": "1"})) == ["broken/1", "desk/1"]
    [row] = await caller.dead_letters(where={"customer": UNRULY})
    assert row["attributes"] == {"customer": UNRULY, "number": 2}
    assert await tasks_of(caller.drop_tasks(where={"number": 0})) == ["broken/0"]
    assert await tasks_of(caller.retry_tasks(where={"customer": "acme"})) == ["broken/1"]
    assert await tasks_of(caller.cancel_tasks(kind="desk", where={"customer": "acme"})) == ["desk/0", "desk/1"]
    assert await caller.cancel_tasks(where={"customer": "Acme"}) == []


# Plain HTTP


async def test_each_outcome_of_a_call_has_the_documented_status(replica, http):
    desk = await replica.submit("desk", None)
    documented = (await http.get("/openapi.json")).json()["paths"]["/call"]["post"]["responses"]

    async def post(key, verb, value=None, wait=WAIT_S):
        body = {"task": desk.id, "name": "ask", "key": key, "value": [verb, value], "wait": wait}
        response = await http.post("/call", json=body)
        assert str(response.status_code) in documented
        return response.status_code, response.headers.get("actonce-error"), response.json()

    assert await post("a", "count", wait=0) == (200, None, {"task": desk.id, "answered": False, "result": None})
    await desk.signal("open")
    assert await post("a", "count") == (200, None, {"task": desk.id, "answered": True, "result": 1})
    assert (await post("a", "count", wait=0))[2]["result"] == 1
    assert (await post("b", "echo", "x" * 500_000))[2]["result"] == "x" * 500_000
    assert await post("c", "refuse", UNRULY) == (409, "CallRefused", {"error": UNRULY})
    assert (await post("a", "echo"))[:2] == (422, "KeyReused")
    assert (await post("d", "end"))[:2] == (409, "WrongState")
    assert (await http.get(f"/attributes/{desk.id}")).json() == {"task": desk.id, "attributes": {"served": 4}}


async def test_a_bad_call_is_not_stored(replica, http):
    desk = await open_desk(replica)
    valid = {"task": desk.id, "name": "ask", "key": "k", "value": ["count", None], "wait": 0}
    for change in ({"key": None}, {"key": ""}, {"name": ""}, {"name": "\x02ask"}, {"wait": "soon"}, {"timeout": 1}):
        assert (await http.post("/call", json=valid | change)).status_code == 400, change
    assert await ask(desk, "count") == 1


@pytest.mark.parametrize("path", ["/submit", "/submit-with-attributes"])
async def test_the_routes_check_attributes_themselves(http, path):
    async def submit(attributes):
        return await http.post(path, json={"kind": "desk", "payload": None, "attributes": attributes})

    for limit, attributes in PAST_A_LIMIT.items():
        for response in (await submit(attributes), await http.get("/tasks", params={"where": json.dumps(attributes)})):
            assert response.status_code in (400, 413)
            assert f"the limit is {limit}" in response.json()["error"]
    for attributes in ([], "a=1", {"a b": 1}, {"a": [1]}):
        assert (await submit(attributes)).status_code == 400, attributes
    assert (await http.get("/tasks")).json() == []
    task = (await submit({"paid": True})).json()["task"]
    for route in ("attributes", "explain", "timeline"):
        assert (await http.get(f"/{route}/{task}")).json()["attributes"] == {"paid": True}


@pytest.mark.parametrize("path", ["/tasks", "/dead", "/dead/groups", "/select/tasks", "/select/cancel"])
async def test_a_filter_that_cannot_be_read_is_never_ignored(http, path):
    for where in ("", " ", "{}", "null", "[]", "a=1", '{"a": null}', '{"a": NaN}', '{"a": {}}'):
        assert (await http.get(path, params={"where": where})).status_code == 400, where


async def test_each_page_of_a_listing_keeps_the_filter(replica, http):
    for key in range(6):
        await replica.submit("desk", None, key=key, attributes={"odd": key % 2 == 1})
    found = []
    link = {"url": '/tasks?limit=1&where={"odd":true}'}
    while link:
        page = await http.get(link["url"])
        found += [row["task"] for row in page.json()]
        link = page.links.get("next")
    assert found == ["desk/5", "desk/3", "desk/1"]


async def test_the_openapi_document_describes_attributes(http):
    document = (await http.get("/openapi.json")).json()
    assert {"/attributes/{task}", "/submit-with-attributes"} <= document["paths"].keys()
    for path in ("/tasks", "/dead", "/dead/groups", "/select/{purpose}"):
        assert "where" in [parameter["name"] for parameter in document["paths"][path]["get"]["parameters"]]
    for name in ("Submission", "TaskRow", "DeadRow", "Explanation", "Timeline"):
        assert "attributes" in document["components"]["schemas"][name]["properties"]


# Access


@pytest.mark.parametrize(
    ("minting", "fields"),
    [
        ("/conversation-tokens", {"kind": "reply", "conversation": "lunch"}),
        ("/user-tokens", {"kind": "reply", "user": "ada"}),
        ("/tokens", {"scopes": ["chat"]}),
    ],
    ids=["conversation token", "user token", "scope chat"],
)
async def test_an_end_user_reaches_no_call_and_no_attribute_of_their_own_turn(replica, http, minting, fields):
    user = bearer((await http.post(minting, json=fields)).json()["token"])
    said = await http.post("/chat/reply/lunch", json={"text": "hi", "attributes": {"vip": True}}, headers=user)
    turn = replica.handle(said.json()["task"])
    assert await turn.call("approval", "private-value", key="k", timeout_s=WAIT_S) == "private-answer"

    call = {"task": turn.id, "name": "approval", "key": "k", "value": "private-value"}
    submission = {"kind": "reply", "payload": {"chat": "lunch"}, "attributes": {"vip": True}}
    for path, body in (("/call", call), ("/submit", submission), ("/submit-with-attributes", submission)):
        assert (await http.post(path, json=body, headers=user)).status_code == 403, path
    for path in (f"/attributes/{turn.id}", f"/explain/{turn.id}", f"/timeline/{turn.id}", "/tasks", "/select/tasks"):
        assert (await http.get(path, headers=user)).status_code == 403, path
    await until_one_waits(replica)
    for name in ("approval", CALL + "approval", ANSWER + "approval"):
        signal = {"task": turn.id, "name": name, "value": True, "key": "other"}
        assert (await http.post("/signal", json=signal, headers=user)).status_code == 409

    async def read(path, **query):
        return (await http.get(path, params=query, headers=user)).text

    [shown] = json.loads(await read("/chat/reply/lunch"))["turns"]
    assert (shown["task"], shown["approvals"]) == (turn.id, [])
    for path in ("/chat/reply/lunch", "/ai-sdk/reply/lunch/messages", "/chat/reply"):
        assert "private" not in await read(path)
        assert await read(path, where='{"risk": "private-attribute"}') == await read(path, where='{"risk": "other"}')
    await turn.call("approval", "end", timeout_s=WAIT_S)
    await turn.result(WAIT_S)
    assert "private" not in await read(f"/chat-stream/{turn.id}") + await read("/chat/reply/lunch")
    assert await turn.attributes() == {"risk": "private-attribute"}


async def test_a_reader_sees_attributes_and_cannot_call(replica, http):
    desk = await open_desk(replica, attributes={"customer": "acme"})
    call = {"task": desk.id, "name": "ask", "key": "k", "value": ["count", None], "wait": 0}
    for scope, status_of_call in (("read", 403), ("submit", 200)):
        token = bearer((await http.post("/tokens", json={"scopes": [scope]})).json()["token"])
        assert (await http.get(f"/attributes/{desk.id}", headers=token)).json()["attributes"]["customer"] == "acme"
        assert (await http.post("/call", json=call, headers=token)).status_code == status_of_call

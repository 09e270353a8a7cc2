"""Webhooks as their senders send them: signatures, ids, headers, handshakes, and several senders of one kind."""

import hmac
import json
import logging
import time
from urllib.parse import urlencode

import httpx
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.core.signature_vectors import VECTORS
from tests.runtime.harness import Lab, run
from tests.runtime.server.cloud_events import EVENT, STRUCTURED
from tests.runtime.server.http_api import JSON, LOCAL, SECRET

from actonce import ConfigError, Replica
from actonce.cli.main import commands
from actonce.core.http_protocol import hook_token, http_token
from actonce.server.http.api import HttpApi
from actonce.server.http.webhooks import EventRefused, read_event
from actonce_crdt import unpack_value
from actonce_transports import HttpRequest

FORM = {"content-type": "application/x-www-form-urlencoded"}
SIGNING = "a signing secret"


def make_agent(**hooks):
    agent = new_agent("kevin")
    for path, options in hooks.items():
        agent.webhook(path, kind="event", **options)

    @agent.task("event")
    async def event(ctx, payload):
        return payload

    return agent


def hook(**options):
    return make_agent(hook=options).webhooks["hook"]


def mac(data, secret=SIGNING):
    return hmac.digest(secret.encode(), data, "sha256").hex()


def github(body, delivery="d-1", secret=SIGNING):
    signature = f"sha256={mac(body, secret)}"
    return {**JSON, "x-hub-signature-256": signature, "x-github-delivery": delivery, "x-github-event": "issues"}


def slack(body, wall_s):
    timestamp = str(int(wall_s))
    signature = "v0=" + mac(f"v0:{timestamp}:".encode() + body)
    return {**JSON, "x-slack-request-timestamp": timestamp, "x-slack-signature": signature}


async def send(lab, path, body, headers, *, secret=None, name="a"):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    request = HttpRequest("POST", f"/hook/{path}", {}, {**LOCAL, **headers}, data, secret is None)
    response = await HttpApi(lab.engine(name), secret)(request)
    return response.status, json.loads(response.body or b"null")


def payloads(lab):
    return {task: unpack_value(state.task.payload) for task, state in lab.engine("a").ledger.state.tasks.items()}


def test_a_signed_webhook_needs_its_signature_and_no_token():
    async def scenario():
        lab = Lab(make_agent(hub={"signature": "github", "secret": SIGNING, "headers": ["X-GitHub-Event", "X-Absent"]}))
        engine = await lab.form()
        body = b'{ "action" : "opened" }'
        clock = engine.ledger.next_clock
        admin = {"authorization": f"Bearer {http_token(SECRET)}"}
        for headers in (github(body, secret="another"), github(b"{}"), {**JSON, **admin, "x-github-delivery": "d-1"}):
            for secret in (SECRET, None):
                assert (await send(lab, "hub", body, headers, secret=secret))[0] == 401
        assert engine.ledger.next_clock == clock
        assert await send(lab, "hub", body, github(body), secret=SECRET) == (202, {"task": "event/d-1", "new": True})
        assert await send(lab, "hub", body, github(body), secret=SECRET) == (200, {"task": "event/d-1", "new": False})
        assert payloads(lab) == {"event/d-1": {"headers": {"X-GitHub-Event": "issues"}, "body": {"action": "opened"}}}

    run(scenario)


def test_the_conversation_of_a_signed_event_may_depend_on_its_headers():
    def conversation(delivery):
        return f"{delivery['headers']['X-GitHub-Event']}-{delivery['body']['number']}"

    async def scenario():
        options = {"signature": "github", "secret": SIGNING, "headers": "X-GitHub-Event", "conversation": conversation}
        agent = new_agent("kevin")
        agent.webhook("hub", kind="event", **options)
        keys = []

        @agent.task("event")
        async def event(ctx, payload):
            keys.append(ctx.conversation.key)

        lab = Lab(agent)
        await lab.form()
        body = b'{"number": 7}'
        assert [(await send(lab, "hub", body, github(body)))[0] for _ in range(2)] == [202, 200]
        await lab.sure(lambda: bool(keys))
        assert keys == ["issues-7"]

    run(scenario)


def test_slack_gets_its_challenge_back_and_an_empty_200_for_an_event():
    async def scenario():
        lab = Lab(make_agent(slack={"signature": "slack", "secret": SIGNING}))
        await lab.form()
        now = lab.world().wall()
        challenge = b'{"type": "url_verification", "challenge": "3eZbrw1a"}'
        event = b'{"type": "event_callback", "event_id": "Ev1"}'
        assert await send(lab, "slack", challenge, slack(challenge, now)) == (200, {"challenge": "3eZbrw1a"})
        assert (await send(lab, "slack", challenge, slack(event, now)))[0] == 401
        assert (await send(lab, "slack", event, slack(event, now - 400)))[0] == 401
        form = {"content-type": "application/x-www-form-urlencoded", "content-length": "19"}
        assert await send(lab, "slack", b"ssl_check=1&token=a", form) == (200, None)
        assert (await send(lab, "slack", b"command=buy&token=a", form))[0] == 401
        assert payloads(lab) == {}
        for _ in range(2):
            assert await send(lab, "slack", event, slack(event, now)) == (200, None)
        assert list(payloads(lab)) == ["event/Ev1"]

    run(scenario)


@pytest.mark.parametrize(
    ("scheme", "headers", "body", "key"),
    [
        ("stripe", JSON, b'{"id": "evt_1"}', "evt_1"),
        ("standard", {**JSON, "webhook-id": "msg_1"}, b"{}", "msg_1"),
        ("standard", {**JSON, "svix-id": "msg_1", "svix-signature": "v1,x"}, b"{}", "msg_1"),
        ("telegram", JSON, b'{"update_id": 0}', "0"),
        ("slack", FORM, VECTORS["slack"][2], "398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"),
        ("slack", FORM, urlencode({"payload": '{"trigger_id": "1.2"}'}).encode(), "1.2"),
    ],
)
def test_each_sender_has_its_own_id(scheme, headers, body, key):
    assert read_event(hook(signature=scheme, secret=VECTORS[scheme][0]), headers, body)[0] == key


def test_only_a_signed_webhook_takes_a_form():
    headers = {**FORM, "x-github-delivery": "d-1"}
    body = urlencode({"payload": '{"title": "café"}'}).encode()
    assert read_event(hook(signature="github", secret=SIGNING), headers, body) == ("d-1", {"title": "café"})
    with pytest.raises(EventRefused, match="send Content-Type: application/json"):
        read_event(hook(id_header="X-GitHub-Delivery"), headers, body)


def test_an_id_in_the_body():
    def key(id_field, event):
        return read_event(hook(id_field=id_field), JSON, json.dumps(event).encode())[0]

    assert key("event.id", {"event": {"id": 7}}) == "7"
    assert key("entry.0.id", {"entry": [{"id": "a"}]}) == "a"
    assert key(["a", "b"], {"a": "x|y", "b": "z"}) != key(["a", "b"], {"a": "x", "b": "y|z"})
    for event in ({}, [], {"id": None}, {"id": ""}, {"id": True}, {"id": {"a": 1}}, {"id": "a\nb"}):
        with pytest.raises(EventRefused, match="the field id, which names the event, is missing"):
            key("id", event)


@pytest.mark.parametrize(
    "options",
    [
        {"id_header": "X-Id", "id_field": "id"},
        {"id_field": "a..b"},
        {"id_field": []},
        {"secret": SIGNING},
        {"signature": "github"},
        {"headers": ["Authorization"]},
        {"headers": ["X Event"]},
    ],
)
def test_options_that_cannot_work_are_refused(options):
    with pytest.raises(ConfigError):
        hook(**options)


PLAIN = {"id_header": "X-Id"}
SEVEN = {**JSON, "x-id": "7"}


@pytest.mark.parametrize(
    ("options", "body", "headers", "key"), [(PLAIN, {}, SEVEN, "7"), ({}, EVENT, STRUCTURED, "/shop|A-1")]
)
def test_two_senders_of_one_kind_may_use_one_id(options, body, headers, key):
    async def scenario():
        lab = Lab(make_agent(north=options, south=options))
        await lab.form()
        for status in (202, 200):
            for path in ("north", "south"):
                answer = {"task": f"event/{path}:{key}", "new": status == 202}
                assert await send(lab, path, body, headers) == (status, answer)

    run(scenario)


@pytest.mark.parametrize("text", ["north", "north" * 10_000], ids=["inline", "blob"])
def test_a_delivery_from_before_keys_had_a_path_is_still_a_duplicate(text):
    async def scenario():
        agent = make_agent(north=PLAIN)
        lab = Lab(agent)
        await lab.form()
        assert await send(lab, "north", {"a": text}, SEVEN) == (202, {"task": "event/7", "new": True})
        agent.webhook("south", kind="event", **PLAIN)
        assert await send(lab, "north", {"a": text}, SEVEN) == (200, {"task": "event/7", "new": False})
        assert await send(lab, "south", {"a": "south"}, SEVEN) == (202, {"task": "event/south:7", "new": True})
        del agent.webhooks["north"]
        assert await send(lab, "south", {"a": "south"}, SEVEN) == (200, {"task": "event/south:7", "new": False})

    run(scenario)


def test_a_replica_that_is_catching_up_does_not_take_a_bare_key_for_free():
    async def scenario():
        lab = Lab(make_agent(north=PLAIN, south=PLAIN), "ab")
        lab.start("a", new=True)
        await lab.sure(lambda: lab.engine("a").membership.settled is not None)
        await lab.outcome("event", {"n": 1}, key="7")
        lab.start("b")
        assert await send(lab, "north", {"n": 1}, SEVEN, name="b") == (200, {"task": "event/7", "new": False})

    run(scenario)


@pytest.mark.anyio
async def test_senders_reach_a_real_replica_that_has_a_secret(tmp_path, caplog):
    caplog.set_level(logging.DEBUG, "actonce")
    agent = make_agent(events={}, slack={"signature": "slack", "secret": SIGNING})
    token = hook_token(SECRET, "events")
    replica = Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, secret=SECRET)
    async with replica, httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=60) as client:
        asked = {"WebHook-Request-Origin": "sender.example", "WebHook-Request-Rate": "120"}
        consent = (await client.options("/hook/events", headers=asked)).headers
        assert (consent["webhook-allowed-origin"], consent["webhook-allowed-rate"]) == ("sender.example", "*")
        assert "POST" in consent["allow"]
        assert (await client.options("/hook/unknown", headers=asked)).status_code == 401

        async def deliver(path, access_token):
            query = {"access_token": access_token}
            return await client.post(path, params=query, headers=STRUCTURED, content=json.dumps(EVENT))

        accepted = await deliver("/hook/events", token)
        assert (accepted.status_code, accepted.headers["cache-control"]) == (202, "private")
        for path, wrong in (("/hook/events", "é"), ("/hook/events", http_token(SECRET)), ("/submit", token)):
            assert (await deliver(path, wrong)).status_code == 401

        body = b'{"event_id": "Ev1"}'
        assert (await client.post("/hook/slack", headers=slack(body, 0), content=body)).status_code == 401
        assert (await client.post("/hook/slack", headers=slack(body, time.time()), content=body)).status_code == 200
        assert await replica.handle("event/Ev1").result(60) == {"event_id": "Ev1"}
    assert not any(token in record.getMessage() for record in caplog.records if record.name.startswith("actonce"))


def test_the_command_puts_the_token_into_the_url(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    result = CliRunner().invoke(commands, ["hook", "a", "--in-url", "--secret-file", str(tmp_path / "secret")])
    assert result.output == f"http://127.0.0.1:7420/hook/a?access_token={hook_token(SECRET, 'a')}\n"

"""A conversation token opens its conversation, and reads and changes nothing else, on any route of the table."""

import asyncio
import json
from dataclasses import replace

import pytest
from tests.fuzz.targets.routes import request
from tests.runtime.features.tokens.shop import (
    HAS_AG_UI,
    LISTS_OF_KINDS,
    OWNER,
    PAGE,
    PRIVATE,
    SECRET,
    SITE,
    Shop,
    about_conversation,
    about_task,
    ag_ui_run,
    completion,
    route_of,
    signal,
    to_every_route,
)
from tests.runtime.harness import run

from actonce import ConfigError
from actonce.core.auth.conversation_tokens import Grant, sign
from actonce.core.auth.tokens import token_id
from actonce.core.http_protocol import http_token
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.server.http.api import TABLE
from actonce.server.http.chats.conversation import UNDISCLOSED
from actonce.server.http.origins import Origins
from actonce.server.http.reach import UNAVAILABLE
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest

NEIGHBOURS = [("reply", "bob"), ("reply", "ada/x"), ("reply", "ad"), ("reply", "Ada"), ("staff", "ada")]


def test_every_route_that_opts_in_has_a_request_here_that_the_right_token_may_make():
    async def scenario():
        shop = await Shop.opened("ab")
        token = await shop.mint(await shop.backend())
        seeds = [*about_task(await shop.say("ask")), *about_conversation("reply", "ada"), *LISTS_OF_KINDS]
        opened = {route for route in TABLE.routes if route.reach is not None}
        assert set(map(route_of, seeds)) == opened - {route_of(request("GET /chat/reply"))}  # which is for users
        for seed in seeds:
            status, text = await shop.ask(seed, token, PAGE, at="b")
            assert status in (200, 202) or (status == 501 and not HAS_AG_UI), (seed, text)
            assert "staff" not in text
        turns = (await shop.get("GET /chat/reply/ada", token=token))["turns"]
        assert [turn["state"] for turn in turns] == ["stopped", "done", "done", "done", "done"]

    run(scenario)


@pytest.mark.parametrize("secrets", [(SECRET,), ()])
def test_every_other_route_is_closed(secrets):
    async def scenario():
        shop = await Shop.opened()
        shop.secrets = secrets
        token = await shop.mint(await shop.backend("admin"))
        names = (await shop.say("fail"), await shop.say("ask", "reply/bob"), "reply/ada", "reply/bob", "plain")
        written = await shop.written()
        for seed in to_every_route(*names):
            for headers in ({}, PAGE):
                if route_of(seed).is_open:
                    assert await shop.ask(seed, token, headers) == await shop.ask(seed, "", loopback=False), seed
                elif route_of(seed).reach is None:
                    assert (await shop.ask(seed, token, headers))[0] == 403, seed
        assert await shop.written() == written

    run(scenario)


@pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["resident", "archived"])
def test_other_conversations_and_tasks_cannot_be_told_from_absent_ones(settings):
    async def scenario():
        shop = await Shop.opened(settings=settings)
        token = await shop.mint()
        own = await shop.say("hello")
        tasks = [await shop.say(text, "/".join(one)) for one in NEIGHBOURS for text in (PRIVATE, "fail", "ask")]
        no_turn = {"kind": "reply", "key": "ada", "payload": {"chat": "ada", "text": "ask"}}
        tasks.append((await shop.get("POST /submit", no_turn))["task"])
        await shop.sure(lambda: settings is LAN or own not in shop.engine("a").ledger.state.tasks)
        written = await shop.written()
        absent = [await shop.ask(seed, token) for seed in (*about_task("no/task"), *about_conversation("no", "body"))]
        assert {status for status, _ in absent} == {403}
        for task, neighbour in zip(tasks, NEIGHBOURS * len(tasks), strict=False):
            seeds = (*about_task(task), *about_conversation(*neighbour))
            assert [await shop.ask(seed, token) for seed in seeds] == absent
        assert (await shop.ask(request("GET /v1/models/staff"), token))[0] == 404
        assert "hello" in (await shop.ask(request(f"GET /chat-stream/{own}"), token))[1]
        assert await shop.written() == written

    run(scenario)


def test_an_expired_revoked_or_altered_token_opens_no_route():
    async def scenario():
        shop = await Shop.opened()
        backend = await shop.backend()
        _, claims, mac = (await shop.mint()).split(".")
        now_ms = int(shop.world().wall() * 1000)
        tokens = [
            await shop.mint(expires_in=1),
            await shop.mint(await shop.backend(expires_in=1)),
            await shop.mint(backend),
            f"actonce.{claims}",
            f"actonce.{claims}.",
            f"actonce.{claims}.{mac}é",
            f"actonce.{claims}.{(await shop.mint(conversation='bob')).split('.')[2]}",
            sign(Grant("reply", "ada", now_ms + 600_000, ""), []),
            sign(Grant("reply", "ada", now_ms + 600_000, ""), [b"another mesh"]),
            sign(Grant("reply", "ada", now_ms + 600_000, "unknown"), [SECRET]),
            sign(Grant("reply", "ada", now_ms + 25 * 3600_000, ""), [SECRET]),
            sign(Grant("reply", "ada", 0, ""), [SECRET]),
        ]
        await shop.get(f"DELETE /tokens/{token_id(backend)}")
        task = await shop.say("ask")
        written = await shop.written()
        for seed in (*to_every_route(task, "plain"), *about_task(task), *about_conversation("reply", "ada")):
            for token in tokens:
                if route_of(seed).is_open:
                    assert await shop.ask(seed, token) == await shop.ask(seed, ""), seed
                else:
                    assert (await shop.ask(seed, token))[0] == 401, (seed, token)
        good = await shop.mint()
        for index, character in enumerate(good):
            assert await shop.status_for(good[:index] + "AB"[character == "A"] + good[index + 1 :]) == 401
        assert await shop.status_for(good) == 200
        assert await shop.written() == written

    run(scenario)


def test_keys_and_fields_of_its_own_requests_reach_no_further():
    async def scenario():
        shop = await Shop.opened()
        token = await shop.mint()
        foreign = await shop.say("ask", "reply/bob", key="m-1")
        before = await shop.last_turn("reply/bob")
        options = {"chat": "bob", "conversation": "bob", "kind": "staff", "after": [foreign], "payload": {"text": "x"}}
        for key in ("m-1", foreign, foreign.partition("/")[2]):
            sent = await shop.get("POST /chat/reply/ada", {"text": key, "key": key, **options}, token)
            assert sent["new"]
            assert (await shop.last_turn())["answer"] == key
        if HAS_AG_UI:
            _, events = await shop.ask(ag_ui_run("reply", "bob"), OWNER)
            [interrupt] = json.loads(events.rpartition("data: ")[2])["outcome"]["interrupts"]
            resume = [{"interruptId": interrupt["id"], "status": "resolved", "payload": True}]
            _, events = await shop.ask(ag_ui_run("reply", "ada", resume=resume), token)
            assert "this conversation has no turn" in events
        assert await shop.last_turn("reply/bob") == before

    run(scenario)


def test_it_sees_no_error_that_is_meant_for_operators():
    async def scenario():
        shop = await Shop.opened(settings=replace(LAN, open_tasks_max=1))
        token = await shop.mint()
        seeds = [request(f"GET /chat-stream/{await shop.say('fail')}"), request("GET /chat/reply/ada")]
        seeds += [completion("fail", user="ada", stream=stream) for stream in (False, True)]
        seeds += [ag_ui_run("reply", "ada")] if HAS_AG_UI else []
        for bearer in (token, OWNER, await shop.backend("submit"), await shop.backend("chat")):
            for seed in seeds:
                _, text = await shop.ask(seed, bearer)
                assert (UNDISCLOSED in text, PRIVATE in text) == (True, False)
        await shop.get("POST /control", {"mode": "pause"})
        await shop.say("hello", "reply/bob")
        refusal = await shop.respond(request("POST /chat/reply/ada", {"text": "hello"}), token)
        assert (refusal.status, json.loads(refusal.body)["error"]) == (429, UNAVAILABLE)
        assert "retry-after" in refusal.headers

    run(scenario)


def test_it_answers_each_open_approval_once_with_yes_or_no():
    async def scenario():
        shop = await Shop.opened()
        token = await shop.mint()
        task = await shop.say("ask")
        key = (await shop.last_turn())["approvals"][0]["key"]
        for seed, status in (
            (signal(task, value={"approved": True, "override_args": {}}), 400),
            (signal(task, "approval:later"), 409),
            (signal(task, key="made up"), 409),
            (signal(task, key=[]), 409),
            (signal(task, key=key), 202),
            (signal(task, key=key), 200),
            (signal(task, key=key, value=False), 422),
            (signal(task, value=False), 202),
            (signal(task, key=key), 200),
        ):
            assert (await shop.ask(seed, token))[0] == status, seed
            await shop.lapse(0.3)
        assert (await shop.last_turn())["answer"] == "[true, false]"

        task = await shop.say("hurry")
        timed_out = (await shop.last_turn())["approvals"][0]["key"]
        await shop.lapse(3)
        assert (await shop.ask(signal(task, key=timed_out), token))[0] == 409

    run(scenario)


@pytest.mark.parametrize(("kind", "text", "name"), [("reply", "pay", "paid"), ("staff", "ask", "approval")])
def test_it_sends_no_signal_that_somebody_else_owes(kind, text, name):
    async def scenario():
        shop = await Shop.opened()
        seed = signal(await shop.say(text, f"{kind}/ada"), name)
        assert (await shop.ask(seed, await shop.mint(kind=kind)))[0] == 409
        assert (await shop.ask(seed, OWNER))[0] == 202

    run(scenario)


@pytest.mark.parametrize("others", [(), ("read",)])
def test_the_scope_chat_has_the_rights_of_end_users_and_no_more(others):
    async def scenario():
        shop = await Shop.opened()
        backend = (await shop.get("POST /tokens", {"scopes": ["chat", *others]}))["token"]
        submission = {"kind": "internal", "payload": {"text": "ask"}, "conversation": "ada"}
        internal = (await shop.get("POST /submit", submission))["task"]
        own = await shop.say("ask", token=backend)
        unpaid = await shop.say("pay", "reply/bob", backend)
        for seed, status in (
            (request("POST /submit", submission), 403),
            (request("POST /chat/internal/ada", {"text": "hello"}), 404),
            (request(f"GET /chat-stream/{internal}"), 404),
            (signal(internal), 403),
            (request(f"POST /cancel/{internal}", {}), 403),
            (signal(await shop.say("ask", "staff/ada", backend)), 409),
            (signal(unpaid, "paid"), 409),
            (signal(own, value={"approved": True}), 400),
            (signal(own), 202),
            (request(f"POST /cancel/{unpaid}", {}), 200),
        ):
            assert (await shop.ask(seed, backend))[0] == status, seed
        assert await shop.status_for(await shop.mint(backend)) == 200

    run(scenario)


@pytest.mark.parametrize("ending", ["expired", "was revoked"])
def test_its_end_ends_streams_and_waits_but_not_the_turn(ending):
    async def scenario():
        shop = await Shop.opened("ab")
        backend = await shop.backend()
        token = await shop.mint(backend, expires_in=2 if ending == "expired" else "1d")
        key = {"idempotency-key": "m-1"}
        task = await shop.say("pay", token=token, key="m-1")
        wait = asyncio.create_task(shop.ask(completion("pay", headers=key), token, at="b"))
        plain = await shop.respond(request(f"GET /chat-stream/{task}"), token, at="b")
        chunks = await shop.respond(completion("pay", headers=key, stream=True), token, at="b")
        assert b"the bank" in await anext(plain.stream)
        if ending != "expired":
            await shop.get(f"DELETE /tokens/{token_id(backend)}")
        status, text = await wait
        assert (status, ending in text) == (401, True)
        await shop.ask(signal(task, "paid", PRIVATE), OWNER)
        assert [part async for part in plain.stream] == []
        [last] = [part async for part in chunks.stream]
        assert ending in json.loads(last.removeprefix(b"data: "))["error"]["message"]
        assert (await shop.last_turn())["answer"] == PRIVATE
        assert not shop.engine("b").tokens._watchers

    run(scenario)


def test_a_replica_that_missed_the_revocation_does_not_accept_it():
    async def scenario():
        shop = await Shop.opened("abc")
        backend = await shop.backend()
        revoked, kept = await shop.mint(backend), await shop.mint()
        await shop.lapse(1)
        shop.kill("c")
        await shop.sure(shop.is_formed)
        await shop.get(f"DELETE /tokens/{token_id(backend)}")
        shop.start("c")
        assert await shop.status_for(revoked, at="c") == 503
        assert await shop.whole()
        assert [await shop.status_for(token, at="c") for token in (revoked, kept)] == [401, 200]

    run(scenario)


def test_a_rotation_keeps_what_was_minted_during_it_unless_by_the_old_secret():
    async def scenario():
        shop = await Shop.opened()
        backend = await shop.backend()
        tokens = [await shop.mint(backend)]
        shop.secrets = (SECRET, b"new")
        tokens += [await shop.mint(issuer) for issuer in (OWNER, backend, http_token(b"new"))]
        assert [await shop.status_for(token) for token in tokens] == [200, 200, 200, 200]
        shop.secrets = (SECRET,)
        assert [await shop.status_for(token) for token in tokens] == [200, 200, 200, 401]
        shop.secrets = (b"new",)
        assert [await shop.status_for(token) for token in tokens] == [401, 401, 200, 200]

    run(scenario)


def test_minting_writes_nothing_and_checks_its_terms():
    async def scenario():
        shop = await Shop.opened()
        written = await shop.written()
        for fields, status in (
            ({"expires_in": "24h"}, 200),
            *(({"expires_in": bad}, 400) for bad in ("24h1s", 0, -1, "never", True, [], 10**400)),
            *(({"conversation": bad}, 400) for bad in ("", None, "a\n", "x" * 201, "\ud800")),
            ({"expires": "1m"}, 400),
            ({"kind": "internal"}, 404),
        ):
            seed = request("POST /conversation-tokens", {"kind": "reply", "conversation": "ada", **fields})
            assert (await shop.ask(seed, OWNER))[0] == status, fields
        for key in (7, "zoë/1.2", '"' * 200):
            assert (await shop.get(f"GET /chat/reply/{key}", token=await shop.mint(conversation=key)))["turns"] == []
        assert await shop.written() == written

    run(scenario)


def test_an_allowed_page_can_read_every_answer_and_no_other_page_any():
    async def scenario():
        shop = await Shop.opened()
        token = await shop.mint()
        asked = "authorization,content-type,idempotency-key,x-stainless-os"
        asking = {"access-control-request-method": "POST", "access-control-request-headers": asked}
        preflight = request("OPTIONS /v1/chat/completions", headers=asking)
        consent = (await shop.respond(preflight, "", PAGE)).headers
        assert consent["access-control-allow-headers"].split(", ") == asked.split(",")
        for seed, bearer, status in (
            (preflight, "", 204),
            (completion("hello", stream=True), token, 200),
            (completion("hello"), token[:-1], 401),
            (completion("x" * HTTP_BODY_BYTES_MAX), token, 413),
            (completion("hello", headers={"transfer-encoding": "chunked"}), token, 413),
            (request("GET /chat/reply/bob"), token, 403),
        ):
            response = await shop.respond(seed, bearer, PAGE)
            assert (response.status, response.headers["access-control-allow-origin"]) == (status, SITE)
            assert "access-control-allow-credentials" not in response.headers
            for origin in ("null", f"{SITE}.other.example", f"{SITE}:8443", "http://app.example"):
                response = await shop.respond(seed, bearer, PAGE | {"origin": origin})
                assert response.status in (401, 403)
                assert response.headers["vary"] == "origin"
                assert not any(name.startswith("access-control") for name in response.headers)

    run(scenario)


@pytest.mark.parametrize("secrets", [(SECRET,), ()])
def test_an_allowed_page_gets_nothing_without_a_conversation_token(secrets):
    async def scenario():
        shop = await Shop.opened()
        shop.secrets = secrets
        tokens = ("", OWNER, await shop.backend("admin"))
        written = await shop.written()
        for seed in to_every_route("plain"):
            if not route_of(seed).is_open:
                assert {(await shop.ask(seed, token, PAGE))[0] for token in tokens} == {401}, seed
        assert await shop.written() == written

    run(scenario)


def test_a_mesh_without_a_secret_still_refuses_other_hosts_and_rebound_names():
    async def scenario():
        shop = await Shop.opened()
        shop.secrets = ()
        token = await shop.mint("")
        assert await shop.status_for(token, PAGE) == 200
        assert await shop.status_for(token, PAGE, loopback=False) == 403
        assert await shop.status_for(token, PAGE | {"host": "rebound.example:7420"}) == 403
        assert await shop.status_for(token, {"host": "app.example", "origin": SITE}) == 403

    run(scenario)


@pytest.mark.parametrize(
    ("given", "sent", "is_allowed"),
    [
        ("HTTPS://App.Example:443/", SITE, True),
        ("http://[::1]:5173", "http://[::1]:5173", True),
        ("capacitor://localhost", "capacitor://localhost", True),
        ("*", SITE, True),
        ("*", "null", False),
        ("*", "http://127.0.0.1:7420", False),  # the dashboard keeps its own tokens
    ],
)
def test_origins_match_as_browsers_write_them(given, sent, is_allowed):
    asked = HttpRequest("GET", "/", {}, {"origin": sent, "host": "127.0.0.1:7420"}, b"", True)
    assert Origins([given], has_secret=True).allows(asked) is is_allowed


@pytest.mark.parametrize(
    "given", ["*", "null", "", "app.example", f"{SITE}/chat", "https://*.example", f"{SITE}:70000"]
)
def test_an_unusable_origin_is_refused(given):
    with pytest.raises(ConfigError, match="origin"):
        Origins([given])

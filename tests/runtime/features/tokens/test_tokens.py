"""Scoped tokens on simulated replicas: what each scope opens, and that a revocation sticks."""

import asyncio
import json
from contextlib import aclosing
from dataclasses import replace

import pytest
from tests.fuzz.mesh import make_agent
from tests.fuzz.targets.routes import REQUESTS, request
from tests.runtime.harness import Lab, run

from actonce.core.auth.tokens import token_digest, token_id
from actonce.core.http_protocol import http_token
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.queries import Queries
from actonce.features.tokens import service
from actonce.server.http.api import HttpApi
from actonce_crdt import State, Token
from actonce_transports import HttpRequest

SECRET = b"the secret of the mesh"
OWNER = http_token(SECRET)
WRITES = [seed for seed in REQUESTS if seed[0] not in ("GET", "OPTIONS")]
SIGNED = "/hook/telegram"
OPEN = (SIGNED, "/healthz", "/readyz", "/ui", "/openapi.json")
"""These need no token."""


class Mesh(Lab):
    secret = SECRET

    @classmethod
    async def formed(cls, names="a", settings=LAN, **options):
        mesh = cls(make_agent(), names, settings, **options)
        await mesh.form()
        return mesh

    def http_request(self, seed, token, **headers):
        method, path, query, given, body = seed
        bearer = {"authorization": f"Bearer {token}"} if token else {}
        given = {name: text for name, text in given.items() if name not in ("authorization", "origin", "host")}
        return HttpRequest(method, path, query, {"host": "127.0.0.1:7420", **given, **bearer, **headers}, body, True)

    def api(self, name="a"):
        return HttpApi(self.engine(name), self.secret)

    async def ask(self, line, body=None, *, token=OWNER, at="a"):
        response = await self.api(at)(self.http_request(request(line, body), token))
        return response.status, json.loads(response.body)

    async def create(self, *scopes, at="a", **fields):
        status, answer = await self.ask("POST /tokens", {"scopes": scopes, **fields}, at=at)
        assert status == 201, answer
        return answer["token"]

    async def revoke(self, token, at="a"):
        assert (await self.ask(f"DELETE /tokens/{token_id(token)}", at=at))[1]["state"] == "revoked"

    async def verdict(self, token, at="a"):
        """ "ok", or why the token is refused."""
        _, answer = await self.ask("GET /roster", token=token, at=at)
        return answer.get("error", "ok")

    def admitted(self, token):
        """The routes that pass the check of the request head."""
        guard = self.api().access.refuse_head
        seeds = [seed for seed in REQUESTS if seed[0] != "OPTIONS" and not seed[1].startswith(OPEN)]
        passed = [seed[:2] for seed in seeds if guard(self.http_request(seed, token)) is None]
        return {f"{method} {path if path.startswith('/hook') else path.split('/')[1]}" for method, path in passed}


@pytest.mark.parametrize("secret", [SECRET, None])
def test_each_scope_opens_its_routes_and_no_others(secret):
    async def scenario():
        mesh = await Mesh.formed()
        mesh.secret = secret
        everything = mesh.admitted(OWNER)
        reads = {route for route in everything if route.startswith("GET")} - {"GET tokens"}
        chats = {"POST signal", "GET whoami", "POST conversation-tokens", "DELETE conversation-tokens"}
        chats |= {"GET chats", "GET chat", "POST chat", "GET chat-stream", "GET v1", "POST v1", "POST ag-ui"}
        chats |= {"GET ai-sdk", "POST ai-sdk", "GET chat-reminders"}
        chats |= {"POST user-tokens", "DELETE user-tokens", "POST chat-title", "DELETE chat"}
        submits = chats | {"POST submit", "GET result", "GET stream"}
        submits |= {"POST submit-with-attributes", "POST call", "GET attributes"}
        assert len(everything) > 30
        assert mesh.admitted(await mesh.create("admin")) == everything
        assert mesh.admitted(await mesh.create("read")) == reads
        assert mesh.admitted(await mesh.create("submit")) == submits
        assert mesh.admitted(await mesh.create("chat")) == chats | {"POST cancel"}
        assert mesh.admitted(await mesh.create("read", "submit")) == reads | submits
        assert mesh.admitted(await mesh.create("hook:plain")) == {"POST /hook/plain", "GET whoami"}

    run(scenario)


@pytest.mark.parametrize("secret", [SECRET, None])
def test_a_read_token_and_a_foreign_page_change_nothing(secret):
    foreign = (
        {"origin": "https://other.example"},
        {"origin": "http://127.0.0.1:8000"},
        {"origin": "null"},
        {"sec-fetch-site": "cross-site"},
        {"sec-fetch-site": "same-site", "origin": "http://127.0.0.1:8000"},
    )

    async def scenario():
        mesh = await Mesh.formed()
        mesh.secret = secret
        reader = await mesh.create("read")
        written = mesh.engine("a").ledger.next_clock
        for seed in WRITES:
            attempts = [mesh.http_request(seed, OWNER, **headers) for headers in foreign]
            attempts += [mesh.http_request(seed, reader)] if seed[1] != SIGNED else []
            for attempt in attempts:
                assert (await mesh.api()(attempt)).status == 403, attempt
        await mesh.lapse(0.5)
        assert mesh.engine("a").ledger.next_clock == written

    run(scenario)


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://127.0.0.1:7420"},
        {"origin": "https://agent.example", "sec-fetch-site": "same-origin"},
        {"origin": "http://agent.example", "x-forwarded-host": "agent.example"},
        {"origin": "eventgrid.azure.net"},
    ],
)
def test_the_replicas_own_pages_and_cloudevents_senders_may_write(headers):
    async def scenario():
        mesh = await Mesh.formed()
        submission = mesh.http_request(request("POST /submit", {"kind": "echo"}), OWNER, **headers)
        assert (await mesh.api()(submission)).status == 202

    run(scenario)


def test_refusals_give_their_reason():
    async def scenario():
        mesh = await Mesh.formed()
        brief = await mesh.create("read", expires_in="2s")
        await mesh.lapse(0.01)  # the listing orders by milliseconds
        revoked = await mesh.create("read")
        await mesh.revoke(revoked)
        assert await mesh.verdict(brief) == "ok"
        await mesh.lapse(2.1)
        assert "expired at 2023-11-14T22:13:2" in await mesh.verdict(brief)
        assert await mesh.verdict(revoked) == f"the token {token_id(revoked)} was revoked"
        assert "is unknown here" in await mesh.verdict(revoked + "0")
        assert "needs the scope read; the token has submit" in await mesh.verdict(await mesh.create("submit"))
        assert [row["state"] for row in (await mesh.ask("GET /tokens"))[1]] == ["active", "revoked", "expired"]
        assert (await mesh.ask("GET /readyz", token=revoked))[1] == {"ready": True}

    run(scenario)


def test_only_a_webhook_token_may_be_in_a_url():
    async def scenario():
        mesh = await Mesh.formed()
        event = {"event": {"id": 1}, "tags": ["a"]}
        for scope, status in (("hook:plain", 202), ("hook:events", 403), ("admin", 403)):
            token = await mesh.create(scope)
            assert (await mesh.ask(f"POST /hook/plain?access_token={token}", event, token=""))[0] == status
        assert (await mesh.ask(f"GET /status?access_token={token}", token=""))[0] == 401

    run(scenario)


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ({"scopes": []}, 400),
        ({"scopes": "read"}, 400),
        ({"scopes": ["write"]}, 400),
        ({"scopes": ["hook:unknown"]}, 404),
        ({"scopes": ["read"], "expires": "1d"}, 400),
        ({"scopes": ["read"], "expires_in": 0}, 400),
        ({"scopes": ["read"], "expires_at": 0}, 400),
        ({"scopes": ["read"], "expires_at": "2020-01-01T00:00:00Z"}, 400),
        ({"scopes": ["read"], "expires_in": "1d", "expires_at": 2e9}, 400),
        ({"scopes": ["read"], "name": "a\x1b[2J"}, 400),
        ({"scopes": ["read"], "name": "a" * 101}, 400),
    ],
)
def test_a_bad_request_creates_nothing(body, status):
    async def scenario():
        mesh = await Mesh.formed()
        assert (await mesh.ask("POST /tokens", body))[0] == status
        assert await mesh.ask("GET /tokens") == (200, [])

    run(scenario)


def test_the_number_of_tokens_is_bounded(monkeypatch):
    monkeypatch.setattr(service, "ACTIVE_MAX", 1)
    monkeypatch.setattr(service, "KEPT_MAX", 1)

    async def scenario():
        mesh = await Mesh.formed()
        first = await mesh.create("read")
        assert "1 active tokens" in (await mesh.ask("POST /tokens", {"scopes": ["read"]}))[1]["error"]
        await mesh.revoke(first)
        assert "give this one an expiry" in (await mesh.ask("POST /tokens", {"scopes": ["read"]}))[1]["error"]
        await mesh.create("read", expires_in="1d")

    run(scenario)


def test_neither_the_token_nor_its_digest_can_be_read():
    async def scenario():
        mesh = await Mesh.formed()
        token = await mesh.create("admin")
        key = token_id(token)
        digest = token_digest(token)
        assert Queries(mesh.engine("a")).token_digest(key) == digest
        assert token[-32:].encode() not in mesh.engine("a").ledger.document.diff({})
        for path in (f"/explain/{key}", f"/memory/{key}", f"/memory/{key}?history=1", f"/tokens/{key}"):
            assert (await mesh.ask(f"GET {path}", token=token))[0] == 404
        fields = {"id", "name", "scopes", "state", "created", "created_by", "expires"}
        assert (await mesh.ask("GET /tokens", token=token))[1][0].keys() == fields
        assert (await mesh.ask("GET /whoami", token=token))[1]["token"].keys() == fields

    run(scenario)


def test_all_members_obey_at_once_and_under_a_new_secret():
    async def scenario():
        mesh = await Mesh.formed("abc")
        mesh.network.slow_peers_s["c"] = 0.05
        token = await mesh.create("read")
        assert [await mesh.verdict(token, name) for name in "abc"] == ["ok"] * 3
        mesh.secret = b"another secret"
        assert await mesh.verdict(token) == "ok"
        mesh.secret = SECRET
        await mesh.revoke(token, at="b")
        assert all(["was revoked" in await mesh.verdict(token, name) for name in "abc"])

    run(scenario)


def test_a_revocation_wins_whatever_its_stamp():
    granted = Token("k", 9, "b", "", False, b"digest", "", ("read",), "", 1, 0, False)
    revoked = Token("k", 1, "a", "", False, b"digest", "", ("read",), "", 1, 0, True)
    entries = [((1, 0), granted), ((2, 0), revoked)]
    assert State.fold(entries).tokens == State.fold(reversed(entries)).tokens == {"k": revoked}


def test_a_replica_that_missed_a_revocation_admits_nobody_until_it_has_caught_up():
    async def scenario():
        mesh = await Mesh.formed("abc")
        token = await mesh.create("read")
        await mesh.lapse(0.5)
        mesh.kill("c")
        await mesh.revoke(token)
        mesh.start("c")
        assert (await mesh.ask("GET /memory", token=token, at="c"))[0] == 503
        assert (await mesh.api("c")(mesh.http_request(request("GET /metrics"), token))).status == 200
        await mesh.sure(Queries(mesh.engine("c")).has_caught_up)
        assert "was revoked" in await mesh.verdict(token, "c")

    run(scenario)


def test_compaction_and_restarts_forget_only_tokens_that_expired_long_ago():
    async def scenario():
        mesh = await Mesh.formed("ab", replace(EAGER_ARCHIVE, forget_after_s=4.0))
        kept = await mesh.create("read")
        revoked = await mesh.create("read")
        revoked_early = await mesh.create("read", expires_in="1d")
        expired = await mesh.create("read", expires_in="1s")
        await mesh.revoke(revoked, at="b")
        await mesh.revoke(revoked_early, at="b")
        await mesh.sure(lambda: all(token_id(expired) not in one.ledger.state.tokens for one in mesh.live()))
        passes = [engine.compactor.passes for engine in mesh.live()]
        await mesh.sure(lambda: all(one.compactor.passes > n for one, n in zip(mesh.live(), passes, strict=True)))
        await mesh.lapse(1)
        for name in "ab":
            mesh.kill(name)
        mesh.wipe("b")
        for name in "ab":
            mesh.start(name)
        await mesh.sure(lambda: all(Queries(engine).has_caught_up() for engine in mesh.live()))
        for name in "ab":
            assert await mesh.verdict(kept, name) == "ok"
            assert "was revoked" in await mesh.verdict(revoked, name)
            assert "was revoked" in await mesh.verdict(revoked_early, name)
            assert "is unknown here" in await mesh.verdict(expired, name)

    run(scenario)


def test_a_forgotten_token_stays_refused_when_an_old_copy_returns_and_the_clock_is_set_back(monkeypatch):
    async def scenario():
        mesh = await Mesh.formed("a", replace(EAGER_ARCHIVE, forget_after_s=4.0))
        token = await mesh.create("read", expires_in="1s")
        ledger = mesh.engine("a").ledger
        granted = ledger.state.tokens[token_id(token)]
        await mesh.revoke(token)
        await mesh.sure(lambda: granted.key not in ledger.state.tokens)
        ledger.write(granted)
        monkeypatch.setattr(Queries, "wall", lambda self: granted.created_ms / 1000)
        assert ledger.state.tokens[granted.key] == granted
        assert "expired long ago" in await mesh.verdict(token)

    run(scenario)


@pytest.mark.parametrize("ending", ["was revoked", "expired"])
def test_the_end_of_a_token_ends_its_long_polls_and_streams(ending):
    async def scenario():
        mesh = await Mesh.formed("ab")
        token = await mesh.create("submit", expires_in="2s" if ending == "expired" else "1d")
        assert (await mesh.ask("POST /submit", {"kind": "chat", "key": "k"}, token=token))[0] == 202
        poll = asyncio.create_task(mesh.ask("GET /result/chat/k?wait=60", token=token))
        response = await mesh.api()(mesh.http_request(request("GET /stream/chat/k"), token))
        async with aclosing(response.stream) as parts, asyncio.timeout(5):
            assert b"thinking" in await anext(parts)
            if ending != "expired":
                await mesh.revoke(token, at="b")
            assert [part async for part in parts] == []
            status, answer = await poll
        assert (status, ending in answer["error"]) == (401, True)
        assert not mesh.engine("a").tokens._watchers

    run(scenario)

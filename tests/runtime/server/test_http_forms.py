"""A real replica takes requests and addresses as common tools and people write them."""

from datetime import timedelta

import httpx
import pytest
from tests.agents import new_agent
from tests.runtime.server.embedded import sees

from actonce import Client, Replica
from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.anyio
SECRET = b"a secret of the mesh"


def replica(folder, name="a", **options):
    agent = new_agent("pond")

    @agent.task("echo")
    async def echo(ctx, payload):
        return payload

    agent.webhook("in", kind="echo", id_header="X-Id")
    listen = "http://127.0.0.1:0/"
    return Replica(agent, name=name, data=folder / name, listen=listen, new="join" not in options, **options)


async def test_requests(tmp_path):
    headers = {"Authorization": f"bearer  {http_token(SECRET)}", "Content-Type": "Application/JSON; charset=utf8"}
    async with (
        replica(tmp_path, secret=SECRET) as a,
        httpx.AsyncClient(base_url=f"http://{a.address}", headers=headers, trust_env=False, timeout=60) as http,
    ):
        for path in ("/healthz", "/schedules"):
            head = await http.head(path)
            assert (head.status_code, head.content) == (200, b"")
            assert int(head.headers["content-length"]) > 0
        assert (await http.head("/status", headers={"Authorization": "bearer wrong"})).status_code == 401
        assert (await http.head("/submit")).status_code == (await http.get("/submit")).status_code
        assert (await http.post("/hook/in", content=b"{}", headers={"X-Id": "event"})).status_code == 202
        for key, terms in enumerate([{"delay": "0"}, {"delay": "PT0.01S"}, {"not_before": "2020-01-01 09:00 UTC"}]):
            await http.post("/submit", json={"kind": "echo", "payload": key, "key": str(key), **terms})
            assert (await http.get(f"/result/echo/{key}?wait=1m")).json()["result"] == key
        assert (await http.head("/stream/echo/0")).headers["content-type"].startswith("text/event-stream")
        async with Client(f"http://{a.address}/", secret=SECRET, timeout_s="1m") as client:
            assert await client.result("echo/2", timedelta(minutes=1)) == 2
        assert len((await http.get("/tasks?since=2020-01-01T09:00:00+01:00")).json()) == 4
        assert await a.handle("echo/0").result(timedelta(minutes=1)) == 0
        assert (await http.post("/control", json={"mode": "pause", "timeout_s": "30s"})).status_code == 200
        await a.control("run", timeout_s="30s")


async def test_a_replica_joins_by_url_but_never_in_clear_where_tls_was_asked_for(tmp_path):
    async with replica(tmp_path) as a:
        async with replica(tmp_path, "c", join=[f"wss://{a.address}"]) as c:
            await sees(c, lambda engine: "broke off the TLS handshake" in "".join(engine.link_router.unanswered()))
        async with replica(tmp_path, "b", join=[f"ws://{a.address}/"]) as b:
            handle = await a.submit("echo", 1)
            assert await b.handle(handle.id).result("1m") == 1


async def test_a_ttl_beyond_all_time_keeps_the_value(tmp_path):
    agent = new_agent("pond")

    @agent.task("keep")
    async def keep(ctx, payload):
        ctx.memory.put("by task", 1, ttl=1e308)

    async with (
        Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as a,
        httpx.AsyncClient(base_url=f"http://{a.address}", trust_env=False, timeout=60) as http,
    ):
        await (await a.submit("keep", None)).result(60)
        assert (await http.post("/memory/by hand", json={"value": 1, "ttl": 1e308})).status_code == 200
        assert [(await http.get(f"/memory/{name}")).json()["value"] for name in ("by task", "by hand")] == [1, 1]

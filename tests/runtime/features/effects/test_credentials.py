"""Credentials in an effect's arguments, and keys in an address, reach the service, and neither the disk nor the log."""

import json
from dataclasses import dataclass, replace
from functools import partial

import httpx
import pytest
from tests.agents import new_agent

from actonce import LAN, CallableSink, JsonLogFormatter, Replica, TaskFailed
from actonce.features.effects.descriptions import describe_call
from actonce.features.steps.errors import pack_error, rebuild_error
from actonce_crdt import unpack_value

KEY = "0f9a8b7c6d5e4f3a2b1c0d9e8f7a6b5c"
URL = f"https://rates.example/v6/{KEY}/latest"
MASKED_URL = "https://rates.example/v6/***/latest"
HIDDEN = "[hidden]"


@dataclass
class Account:
    name: str
    password: str


def charge(euros, api_key=None, *rest, **options):
    return "payment-1"


def read_rate(**response):
    httpx.Response(500, request=httpx.Request("GET", URL), **response).raise_for_status()


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ({"api_key": KEY, "max_tokens": 5, "author": "Ada"}, {"api_key": HIDDEN, "max_tokens": 5, "author": "Ada"}),
        ({"headers": {"X-Api-Key": KEY, "Accept": "*/*"}}, {"headers": {"X-Api-Key": HIDDEN, "Accept": "*/*"}}),
        ({"headers": [("Authorization", KEY)]}, {"headers": [["Authorization", HIDDEN]]}),
        ({"auth": ("ada", KEY), "login": f"Bearer {KEY}"}, {"auth": HIDDEN, "login": HIDDEN}),
        ({"accounts": [Account("ada", KEY)]}, {"accounts": [{"name": "ada", "password": HIDDEN}]}),
        ({"url": URL, "words": ["token", "ring"]}, {"url": MASKED_URL, "words": ["token", "ring"]}),
        ({"text": f"{URL} " + "a" * 2000}, {"text": f"{MASKED_URL} ".ljust(256, "a") + "..."}),
    ],
)
def test_a_description_hides_credentials_and_keeps_the_rest(given, shown):
    assert unpack_value(describe_call(charge, (40,), given)) == {"args": [40], "kwargs": shown}


def test_a_positional_argument_is_known_by_its_parameter():
    assert unpack_value(describe_call(charge, (40, KEY, "more"), {}))["args"] == [40, HIDDEN, "more"]
    assert unpack_value(describe_call(partial(charge, 40), (KEY,), {}))["args"] == [HIDDEN]


def test_a_replay_still_gets_the_links_in_a_services_answer():
    link = "https://pay.example/c/a1B2c3D4e5F6g7H8i9J0k1L2"
    with pytest.raises(httpx.HTTPStatusError) as raised:
        read_rate(json={"pay": link}, headers={"location": link})
    response = rebuild_error(pack_error(raised.value), __name__).error.response
    assert response.json()["pay"] == response.headers["location"] == link


@pytest.mark.anyio
async def test_the_service_gets_the_keys_and_nobody_else_does(tmp_path, caplog, monkeypatch):
    agent = new_agent("shop")
    received, posts = [], []
    agent.sink("staff", CallableSink(lambda body, key: posts.append(body)))

    async def pay_with(euros, api_key, headers):
        received.append((api_key, headers))

    @agent.task("pay", retries=1)
    async def pay(ctx, euros):
        await ctx.effect("charge", pay_with, euros, KEY, headers={"Authorization": f"Bearer {KEY}"})
        try:
            await ctx.step("rate", read_rate)
        except httpx.HTTPStatusError as error:  # the retry replays this post, and must give it the same text
            await ctx.post("staff", {"error": str(error).splitlines()[0], "token": "for the service"})
        await ctx.step("rate again", read_rate)

    monkeypatch.setattr(caplog.handler, "formatter", JsonLogFormatter())  # later tests get the same handler
    settings = replace(LAN, retry_wait_s=0.001)
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=settings) as replica:
        with pytest.raises(TaskFailed, match="HTTPStatusError"):
            await (await replica.submit("pay", 40, key=1)).result(60)
        async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as http:
            reports = [(await http.get(path)).json() for path in ("/posts", "/explain/pay/1")]

    assert received == [(KEY, {"Authorization": f"Bearer {KEY}"})]
    error = f"Server error '500 Internal Server Error' for url '{MASKED_URL}'"
    assert posts == [{"error": error, "token": "for the service"}]
    assert MASKED_URL in caplog.text
    assert KEY not in json.dumps(reports) + caplog.text
    assert not [file for file in tmp_path.rglob("*") if file.is_file() and KEY.encode() in file.read_bytes()]

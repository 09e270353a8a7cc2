"""Keys in URLs stay out of stored errors and of the log."""

import urllib.error
from dataclasses import replace

import httpx
import pytest
from tests.agents import new_agent
from tests.runtime.server.embedded import sees

from actonce import LAN, CallableSink, Effect, Replica, SinkRefused, TaskFailed
from actonce.core.url_keys import mask_path_keys, mask_url_keys
from actonce.features.steps.errors import pack_error, rebuild_error

KEY = "made-up-key-0123456789"
PATH_KEY = "0f9a8b7c6d5e4f3a2b1c0d9e"
URL = f"https://example.org/forecast?city=Bern&api_key={KEY}"


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        (f"for url '{URL}'\nmore", "for url 'https://example.org/forecast?city=Bern&api_key=***'\nmore"),
        (f"with url: /a?appid=abc&page=2&k={KEY} (Caused by", "with url: /a?appid=***&page=2&k=*** (Caused by"),
        (f"https://example.org/?{KEY} failed", "https://example.org/?*** failed"),
        (f"https://example.org/#access_token={KEY}", "https://example.org/#access_token=***"),
        (f'"/a?b=1\\u0026sig={KEY}" /a?b=1&amp;sig={KEY}', '"/a?b=1\\u0026sig=***" /a?b=1&amp;sig=***'),
        ("postgres://ada:p@ss@db:5432/shop", "postgres://***@db:5432/shop"),
        (f"https://api.telegram.org/bot12:{KEY}/getMe", "https://api.telegram.org/bot12:***/getMe"),
        (f"https://hooks.slack.com/services/T1/B2/{KEY}", "https://hooks.slack.com/services/***"),
        (f"https://discord.com/api/webhooks/12/{KEY}", "https://discord.com/api/webhooks/12/***"),
        ("Why? a=1 & b=2, mail ada@example.org, see https://example.org/a/b#c", None),
    ],
)
def test_keys_are_masked_and_the_rest_stays(text, masked):
    assert mask_url_keys(text) == mask_url_keys(masked or text) == (masked or text)


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        (f"for url 'https://example.org/v6/{PATH_KEY}/latest'", "for url 'https://example.org/v6/***/latest'"),
        (f"https://example.org:8443/hook/key_{PATH_KEY}.json?a=1", "https://example.org:8443/hook/***.json?a=1"),
        (f"exceeded with url: /v6/{PATH_KEY} (Caused by", "exceeded with url: /v6/*** (Caused by"),
        ("https://example.org/orders/123e4567-e89b-12d3-a456-426614174000/lines/12345678901234567890", None),
        ("https://example.org/blog/internationalization-in-2030-and-after", None),
        (f"task order/{PATH_KEY}/#1 in /var/lib/{PATH_KEY}", None),
    ],
)
def test_keys_in_a_path_are_masked_and_the_rest_stays(text, masked):
    assert mask_path_keys(text) == mask_path_keys(masked or text) == (masked or text)


def status_error():
    request = httpx.Request("GET", URL)
    try:
        httpx.Response(302, headers={"location": URL}, text=f"moved to {URL}", request=request).raise_for_status()
    except httpx.HTTPStatusError as error:
        return error


@pytest.mark.parametrize(
    "error",
    [status_error(), urllib.error.HTTPError(URL, 503, "busy", {}, None), ExceptionGroup(URL, [OSError(2, "no", URL)])],
)
def test_a_recorded_error_has_no_key_and_is_caught_as_before(error):
    packed = pack_error(error)
    assert KEY.encode() not in packed
    rebuilt = rebuild_error(packed, __name__)
    assert isinstance(rebuilt.error, type(error))
    assert str(rebuilt.error) == mask_url_keys(str(error))


@pytest.mark.anyio
async def test_no_key_reaches_the_disk_or_the_log(tmp_path, caplog):
    agent = new_agent("weather")

    def fail(*args):
        raise status_error()

    def refuse(body, key):
        raise SinkRefused(URL, permanent=True)

    agent.sink("feed", CallableSink(refuse))

    @agent.task("ask", retries=1)
    async def ask(ctx, way):
        try:
            if way == "post":
                await ctx.post("feed", 1)
            elif way == "step":
                await ctx.step("forecast", fail)
            else:
                await ctx.effect(Effect("forecast", on_doubt=way), fail)
        finally:
            await ctx.step("after", lambda: None)

    settings = replace(LAN, retry_wait_s=0.001)
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True, settings=settings) as replica:
        for way in ("step", "skip", "post"):
            with pytest.raises(TaskFailed, match=r"api_key=\*\*\*"):
                await (await replica.submit("ask", way)).result(60)
        paused = (await replica.submit("ask", "pause")).id
        await sees(replica, lambda engine: any(one.key.startswith(paused) for one in engine.doubts.open()))
        async with httpx.AsyncClient(trust_env=False) as http:
            doubts = (await http.get(f"http://{replica.address}/doubts")).json()
        assert paused in [doubt["task"] for doubt in doubts]
        assert all("api_key=***" in doubt["error"] for doubt in doubts)
    assert not [file for file in tmp_path.rglob("*") if file.is_file() and KEY.encode() in file.read_bytes()]
    assert KEY not in caplog.text

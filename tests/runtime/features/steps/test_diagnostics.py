"""Inputs, durations, token usage and tracebacks, as the HTTP API shows them."""

import pytest
from tests.agents import new_agent
from tests.runtime.features.steps.diagnosing import PROMPT, events, fail, started
from tests.runtime.features.steps.observed_agent import KINDS

from actonce import LAN
from actonce.core.settings import EAGER_ARCHIVE
from actonce.features.steps import api
from actonce.features.steps.diagnostics import TRACEBACK_ATTEMPTS_MAX, TRACEBACK_BYTES_MAX

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("kind", [*KINDS[:2], *(pytest.param(kind, marks=pytest.mark.slow) for kind in KINDS[2:])])
async def test_each_call_shows_its_input_once_and_each_failure_its_traceback(tmp_path, kind):
    async with started(tmp_path) as (replica, http):
        task = await fail(replica, kind)
        found = await events(http, task)
        explained = (await http.get(f"/explain/{task}")).json()
    ask, model, search, *failures = found
    assert (ask["type"], ask["input"]) == ("step", {"messages": [PROMPT], "api_key": "[hidden]"})
    assert ask["usage"] == {"input_tokens": 7, "output_tokens": 3}
    assert (model["type"], model["input"], model["usage"]) == ("call", f"all about {PROMPT}", {"input_tokens": 5})
    assert search["duration_s"] >= model["duration_s"]
    assert [one["type"] for one in failures] == ["call", "call", "error", "call", "call", "outcome"]
    for one in failures:
        assert "in refuse\n    raise ConnectionError" in one["traceback"]
        assert "steps/api.py" not in one["traceback"]
        assert one.get("input") == ({"text": PROMPT} if one["type"] == "call" else None)
    assert explained["traceback"] == failures[-1]["traceback"]
    assert "s3cr3ts3cr3t" not in str(found)


async def test_they_outlast_a_restart_reach_other_replicas_and_are_erased(tmp_path):
    async with started(tmp_path) as (replica, http):
        task = await fail(replica, "async")
        before = await events(http, task)
    async with (
        started(tmp_path) as (replica, _),
        started(tmp_path, name="b", join=[replica.address], record_inputs=False) as (_, http),
    ):
        await http.get(f"/result/{task}?wait=60")
        assert await events(http, task) == before
        assert f"all about {PROMPT}" in (await http.get("/exports/async/ada")).text
        (await http.post("/erasures/async/ada", json={})).raise_for_status()
        while (await http.get("/erasures/async/ada")).json()["pending"]:
            pass
        assert [one["name"] for one in await events(http, task)] == ["erased"]
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and PROMPT.encode() in path.read_bytes()]


async def test_the_archive_keeps_them(tmp_path):
    async with started(tmp_path, preset=EAGER_ARCHIVE) as (replica, http):
        task = await fail(replica, "async")
        while (await http.get("/status")).json()["archive"]["tasks"] < 3:
            await http.get(f"/result/{(await replica.submit('sync', 'more entries')).id}?wait=60")
        found = await events(http, task)
    assert found[0]["input"]["messages"] == [PROMPT]
    assert ["traceback" in one for one in found] == [False] * 3 + [True] * 6


async def test_by_default_no_input_is_read_and_only_tracebacks_are_kept(tmp_path, monkeypatch):
    monkeypatch.delattr(api, "capture")
    async with started(tmp_path, record_inputs=LAN.record_inputs) as (replica, http):
        found = await events(http, await fail(replica, "async"))
    assert [one["type"] for one in found] == ["step", "step", "error", "outcome"]
    assert "in refuse" in found[-1]["traceback"]
    assert PROMPT not in str(found)


async def test_tracebacks_are_limited_and_no_run_inherits_a_note(tmp_path):
    stubborn = new_agent("stubborn")
    inherited = []

    @stubborn.task("retry", retries=TRACEBACK_ATTEMPTS_MAX + 2)
    async def retry(ctx, text):
        inherited.extend(ctx._run.steps)
        with ctx.observe("model", text):
            raise ValueError(text * 1_000)

    async with started(tmp_path, stubborn) as (replica, http):
        found = await events(http, await fail(replica, "retry"))
    kept = ["traceback" in one for one in found if one["type"] != "call"]
    assert kept == [True] * TRACEBACK_ATTEMPTS_MAX + [False, False, True]
    assert max(one.get("traceback_bytes", 0) for one in found) <= TRACEBACK_BYTES_MAX
    assert inherited == []

"""A poll whose service asks for a pause is not called before its end."""

import asyncio

import httpx
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import Item, Polled, SinkRefused
from actonce.facade.status.health import troubles


def answer(status, headers):
    request = httpx.Request("GET", "http://127.0.0.1/mails")
    return httpx.HTTPStatusError("refused", request=request, response=httpx.Response(status, headers=headers))


async def fail_once(error):
    agent = new_agent("reader")
    agent.task("mail")(lambda ctx, mail: None)
    calls = []

    @agent.poll("1s", kind="mail")
    async def inbox(ctx, cursor):
        calls.append(asyncio.get_running_loop().time())
        if len(calls) == 1:
            raise error
        return Polled([Item(1, "hello")], 1)

    lab = Lab(agent)
    await lab.form()
    await lab.sure(lambda: calls)
    return lab, calls


async def pause_after(error):
    lab, calls = await fail_once(error)
    await lab.sure(lambda: len(calls) == 3, 100)
    assert lab.knows_outcome("mail/1")
    assert calls[2] - calls[1] == pytest.approx(1, abs=0.1)
    return calls[1] - calls[0]


@pytest.mark.parametrize(
    ("error", "pause_s"),
    [
        (answer(429, {"Retry-After": "70"}), 70),
        (answer(503, {"Date": "Mon, 07 Jan 2030 08:00:00 GMT", "Retry-After": "Mon, 07 Jan 2030 08:00:09 GMT"}), 9),
        (SinkRefused("a channel's limit", retry_after_s=5), 5),
        (answer(429, {"Retry-After": "0"}), 0.25),
        (answer(429, {"Retry-After": "soon"}), 0.25),
        (answer(500, {}), 0.25),
    ],
)
def test_the_next_call_waits_for_the_service_or_the_backoff(error, pause_s):
    assert pause_s <= run(pause_after, error) < pause_s + 0.5


def test_a_poll_that_ignores_the_header_is_caught(bug_patch):
    bug_patch.setattr("actonce.features.sources.poll_runner.outage_wait_s", lambda *_: None)
    assert run(pause_after, answer(429, {"Retry-After": "5"})) < 5


def test_status_names_the_pause():
    async def scenario():
        lab, _ = await fail_once(answer(429, {"Retry-After": "600"}))
        await asyncio.sleep(1)
        return " ".join(troubles(lab.engine("a")))

    assert "the service asked for a pause of 600 s" in run(scenario)

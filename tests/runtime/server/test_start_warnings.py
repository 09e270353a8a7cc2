"""What a replica says at its start about sink settings that cannot help."""

import logging
import math
from unittest.mock import AsyncMock, Mock

import pytest
from tests.agents import new_agent

from actonce import Agent, CallableSink, Failover, FileSink, HttpSink, Replica
from actonce.server.start_warnings import start_warnings

URL = "https://shop.example/orders"


async def logged_at_start(agent, folder, caplog, **options):
    with caplog.at_level(logging.WARNING, "actonce"):
        async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True, **options) as replica:
            await replica.settled()
    return caplog.messages


def warnings_about(sink):
    agent = new_agent("shop")
    agent.sink("orders", sink)
    return list(start_warnings(agent))


@pytest.mark.anyio
@pytest.mark.parametrize("is_witness", [False, True])
async def test_a_plain_agent_starts_without_a_warning(is_witness, tmp_path, caplog):
    assert await logged_at_start(Agent("shop"), tmp_path, caplog, witness=is_witness) == []


def test_a_key_in_the_path_of_a_lookup_is_named_without_the_url():
    sink = HttpSink(URL, lookup_url=URL + "/secret/{key}")
    for declared in (sink, Failover(HttpSink(URL), sink)):
        (warning,) = warnings_about(declared)
        assert warning.startswith("sink 'orders' has {key} in the path")
        assert "secret" not in warning


@pytest.mark.parametrize(
    ("sink", "needed"),
    [
        (HttpSink(URL, dedupe_window_s=25), "25 s"),
        (HttpSink(URL, dedupe_window_s=15, dedupe_concurrent=True), "15 s"),
        (CallableSink(AsyncMock(), dedupe_window_s="2m"), "125 s"),
    ],
)
def test_a_short_window_is_named_with_the_time_that_it_needs(sink, needed):
    (warning,) = warnings_about(sink)
    assert f"dedupe_window_s must exceed {needed}" in warning


@pytest.mark.parametrize(
    "sink",
    [
        HttpSink(URL),
        HttpSink(URL, lookup_url=URL + "?key={key}"),
        HttpSink(URL, lookup_url=URL + "/{key}", short_key=True),
        HttpSink(URL, dedupe_window_s=26),
        HttpSink(URL, dedupe_window_s=16, dedupe_concurrent=True),
        HttpSink(URL, dedupe_window_s=math.inf),
        FileSink("orders.jsonl"),
        Mock(),
        Mock(dedupe_window_s=60, publish_timeout_s=None),
    ],
)
def test_other_sinks_get_no_warning(sink):
    assert warnings_about(sink) == []

"""Replicas in this process that join through a real NATS server."""

import json
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.nats_cluster import WAIT_S, NatsCluster
from tests.runtime.jetstream.streams import eventually

from actonce import LAPTOP, ConfigError, Replica

SECRET = b"a secret of thirty-two bytes ..."
PATIENT = replace(LAPTOP, submit_timeout_s=WAIT_S)


@pytest.fixture
def anyio_backend():
    return "asyncio"


def echo_agent():
    agent = new_agent("kevin.bot")
    agent.task("echo")(lambda ctx, payload: payload)
    return agent


@pytest.mark.slow
@pytest.mark.anyio
async def test_identical_replicas_found_one_mesh_through_the_broker(tmp_path, caplog):
    caplog.set_level("INFO")
    with NatsCluster(tmp_path, config="max_payload: 65536, authorization { user: me, password: sesame }") as server:
        options = {"join": [server.url("", credentials="me:sesame")], "listen": "127.0.0.1:0", "secret": SECRET}

        def replica(name, **more):
            return Replica(echo_agent(), name=name, data=tmp_path / name, settings=PATIENT, **options, **more)

        async with AsyncExitStack() as stack:
            members = [await stack.enter_async_context(replica(name, bootstrap_expect=3)) for name in ("a.1", "b", "c")]
            follower = await stack.enter_async_context(replica("f", follow=True))

            async def is_whole():
                statuses = [await member.status() for member in members]
                return all(len(one["view"]["members"]) == 3 and not one["degraded"] for one in statuses)

            await eventually(is_whole)
            large = "x" * 300_000
            handle = await members[0].submit("echo", large, key="large")
            for member in members:
                assert await member.handle(handle.id).result(WAIT_S) == large
            await eventually(lambda: follower.explain(handle.id))
            assert members[0].join_addresses == (server.url("kevin_bot"),)
            assert "sesame" not in json.dumps(await members[0].status()) + caplog.text + repr(members[0]._setup)


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        ({"join": ["nats://me:sesame@broker.example/mesh"]}, "there is no secret"),
        ({"join": ["nats://me:sesame@127.0.0.1:0/mesh"]}, "not HOST or HOST:PORT"),
        ({"join": ["nats://me:sesame@127.0.0.1/one", "nats://127.0.0.1/other"]}, "one broker"),
        ({"join": ["nats://me:sesame@127.0.0.1/mesh"], "advertise": "127.0.0.1:1"}, "reached through NATS"),
        ({"join": "nats://me:sesame@127.0.0.1/mesh"}, "give a list"),
    ],
)
def test_options_that_cannot_work(options, complaint, tmp_path):
    with pytest.raises(ConfigError, match=complaint) as caught:
        Replica(echo_agent(), name="a", data=tmp_path, **options)
    assert "sesame" not in str(caught.value)

"""The ordinary ways to run `Agent(name)`, and what a pair says when it has lost its voter."""

import asyncio
import json
import os
from contextlib import AsyncExitStack

import httpx
import pytest
from tests.agents import new_agent
from tests.nats_cluster import NatsCluster
from tests.processes import SOURCES, WAIT_S, Process, Replicas
from tests.runtime.server.embedded import sees

from actonce import CallableSink, ConfigError, NotSettled, Replica
from actonce.core.http_protocol import http_token
from actonce.lab.processes import free_port

WAYS_ON = ("a tie-breaker with --lock", "start a third replica", "`actonce witness`", 'guard="available"')
REFUSAL = "--new cannot go with --join"

BOT = """
from actonce import Agent

agent = Agent("shop")

@agent.task("pay")
async def pay(ctx, amount):
    return amount

@agent.task("reply")
async def reply(ctx, text):
    return text

agent.chat("reply")
"""

CHAT_REQUESTS = {
    "/chat/reply/ada": {"text": "hello"},
    "/v1/chat/completions": {"model": "reply", "user": "ada", "messages": [{"role": "user", "content": "hello"}]},
    "/ag-ui/reply": {"threadId": "ada", "runId": "1", "messages": [{"id": "1", "role": "user", "content": "hello"}]},
    "/ai-sdk/reply": {
        "id": "ada",
        "trigger": "submit-message",
        "messages": [{"id": "1", "role": "user", "parts": [{"type": "text", "text": "hello"}]}],
    },
}


def make_shop(paid):
    agent = new_agent("shop")
    agent.sink("bank", CallableSink(lambda body, key: paid.append(body)))

    @agent.task("pay")
    async def pay(ctx, amount):
        await ctx.post("bank", amount)
        return amount

    return agent


def replica(agent, folder, name, **options):
    return Replica(agent, name=name, data=folder / name, listen="127.0.0.1:0", **options)


async def pay(one, amount):
    return await (await one.submit("pay", amount, key=amount)).result(WAIT_S)


def names_the_ways_on(text):
    return all(way in text for way in WAYS_ON)


def files_in(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.anyio
async def test_an_embedded_replica_acts_alone_also_after_a_restart(tmp_path, caplog):
    paid = []
    async with replica(make_shop(paid), tmp_path, "a", new=True) as alone:
        assert await pay(alone, 1) == 1
    async with replica(make_shop(paid), tmp_path, "a") as alone:
        assert [await pay(alone, 1), await pay(alone, 2)] == [1, 2]
    assert paid == [1, 2]
    assert not [record.message for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.anyio
async def test_a_follower_gets_no_vote_and_is_not_missed(tmp_path, caplog):
    paid = []
    agent = make_shop(paid)
    async with replica(agent, tmp_path, "member", new=True) as member:
        async with replica(agent, tmp_path, "follower", follow=True, join=[member.address]) as follower:
            await pay(member, 1)
            assert await follower.handle("pay/1").result(WAIT_S) == 1
            assert await member.inspect(lambda engine: engine.electorate.version.names) == ("member",)
        await pay(member, 2)
    assert paid == [1, 2]
    assert not any(map(names_the_ways_on, caplog.messages))


@pytest.mark.slow
@pytest.mark.anyio
async def test_three_replicas_meet_at_a_broker_and_go_on_without_the_first(tmp_path):
    paid = []
    agent = make_shop(paid)
    with NatsCluster(tmp_path) as nats:
        join = [nats.url("mesh")]
        async with asyncio.timeout(WAIT_S), AsyncExitStack() as stack:
            async with replica(agent, tmp_path, "a", new=True, join=join) as first:
                others = [await stack.enter_async_context(replica(agent, tmp_path, name, join=join)) for name in "bc"]
                await pay(first, 1)
                await sees(first, lambda engine: len(engine.electorate.version.voters) == 3)
            for amount, other in enumerate(others, start=2):
                await pay(other, amount)
    assert paid == [1, 2, 3]


@pytest.mark.anyio
async def test_a_replica_refuses_new_with_a_peer_and_keeps_its_data(tmp_path):
    paid = []
    agent = make_shop(paid)
    async with replica(agent, tmp_path, "a", new=True) as first:
        await pay(first, 1)
    files = files_in(tmp_path)
    peer = f"127.0.0.1:{free_port()}"
    for name, join in [("a", [peer]), ("b", [peer]), ("b", [f"nats://127.0.0.1:{free_port()}/mesh", peer])]:
        with pytest.raises(ConfigError, match=REFUSAL):
            replica(agent, tmp_path, name, new=True, join=join)
    assert files_in(tmp_path) == files
    async with replica(agent, tmp_path, "a") as first:
        assert await pay(first, 1) == 1
    assert paid == [1]


@pytest.mark.slow
def test_the_command_refuses_new_with_a_peer_and_keeps_its_data(tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    payment = {"kind": "pay", "key": "1", "payload": 5}
    run = ["run", "bot.py:agent", "--name", "a", "--data=a", "--listen=127.0.0.1:0"]
    peer = f"127.0.0.1:{free_port()}"
    with Replicas(tmp_path) as replicas:
        replicas.run([*run, "--new"])
        assert httpx.post(f"http://{replicas.addresses['a']}/submit", json=payment, timeout=WAIT_S).json()["new"]
        replicas.kill("a")
        files = files_in(tmp_path / "a")
        for options, variables in [
            (["--new", f"--join={peer}"], {}),
            (["--new"], {"ACTONCE_JOIN": peer}),
            ([f"--join={peer}"], {"ACTONCE_NEW": "1"}),
            (["--data=empty"], {"ACTONCE_NEW": "true", "ACTONCE_JOIN": peer}),
        ]:
            environment = os.environ | {"PYTHONPATH": os.pathsep.join(SOURCES)} | variables
            with Process(tmp_path, *run, *options, environment=environment) as refused:
                status, _, error = refused.ended()
            assert (status, error.startswith(f"actonce: {REFUSAL}")) == (1, True), error
            assert "--bootstrap-expect" in error
        assert files_in(tmp_path / "a") == files
        assert not (tmp_path / "empty").exists()

        replicas.run(run)
        assert not httpx.post(f"http://{replicas.addresses['a']}/submit", json=payment, timeout=WAIT_S).json()["new"]


def await_line_with_the_ways_on(process, fact):
    assert names_the_ways_on(json.loads(process.line(fact))["fact"])


@pytest.mark.slow
def test_a_pair_warns_and_its_backup_names_the_ways_on_when_the_voter_is_killed(tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    secret = "the secret that both replicas of this test share"
    (tmp_path / "secret").write_text(secret)
    (tmp_path / "secret").chmod(0o600)
    with Replicas(tmp_path, ACTONCE_SECRET_FILE="secret") as replicas:
        replicas.start("a")
        replicas.start("b")
        for process in replicas.processes.values():
            await_line_with_the_ways_on(process, "only a votes")
        address = f"http://{replicas.addresses['b']}"
        headers = {"authorization": f"Bearer {http_token(secret.encode())}"}
        with httpx.Client(base_url=address, headers=headers, timeout=WAIT_S) as backend:
            token = backend.post("/conversation-tokens", json={"kind": "reply", "conversation": "ada"}).json()["token"]
            replicas.kill("a")

            # The first request is usually under way when the backup notices the loss, and the others come later.
            requests = [*CHAT_REQUESTS.items(), *CHAT_REQUESTS.items(), ("/submit", {"kind": "pay", "key": "1"})]
            for path, body in requests:
                refusal = backend.post(path, json=body)
                assert refusal.status_code == 503, (path, refusal.text)
                assert names_the_ways_on(refusal.text.replace('\\"', '"')), (path, refusal.text)
            for path, body in CHAT_REQUESTS.items():
                refusal = backend.post(path, json=body, headers={"authorization": f"Bearer {token}"})
                assert refusal.status_code == 503, (path, refusal.text)
                assert "voter" not in refusal.text
                assert "actonce" not in refusal.text

        await_line_with_the_ways_on(replicas.processes["b"], "minority side")
        with Process(tmp_path, "status", f"--at={replicas.addresses['b']}", "--secret-file=secret") as status:
            _, shown, _ = status.ended()
        assert names_the_ways_on(" ".join(shown.split()))


@pytest.mark.slow
@pytest.mark.anyio
async def test_an_embedded_backup_names_the_ways_on_when_the_voter_is_killed(tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    with Replicas(tmp_path) as replicas:
        replicas.start("a")
        async with replica(make_shop([]), tmp_path, "b", join=[replicas.addresses["a"]]) as backup:
            await backup.settled()
            await pay(backup, 1)
            replicas.kill("a")
            with pytest.raises(NotSettled) as submission:
                await backup.submit("pay", 2, key=2)
            with pytest.raises(NotSettled) as command:
                await backup.handle("pay/1").cancel()
    assert names_the_ways_on(str(submission.value))
    assert names_the_ways_on(str(command.value))

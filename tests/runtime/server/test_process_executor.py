"""Handlers with `executor="process"`, in real worker processes."""

import asyncio
import math
import signal
import socket
import subprocess
import sys
from dataclasses import replace
from decimal import Decimal
from pathlib import Path

import httpx
import pytest
from tests.agents import new_agent
from tests.release.program import CURRENT
from tests.release.rig import Rig
from tests.runtime.harness import Lab, run
from tests.runtime.server import process_agent
from tests.runtime.server.embedded import sees
from tests.runtime.server.process_agent import Price, agent, posts
from tests.runtime.server.workers import WAIT_S, hanging, start

from actonce import CallRefused, ConfigError, Context, SinkRefused, Spend, SyncContext, TaskFailed
from actonce.server.process import attempt
from actonce.server.process.link import Callback
from actonce.server.process.messages import Function, Invoke
from actonce.server.process.quota import WorkerSpend

PRICE = Price(Decimal("1.50"))
SCRIPT = """
import asyncio, dataclasses
from actonce import Agent, Replica

agent = Agent("kevin")

@dataclasses.dataclass
class Size:
    count: int

@agent.task("size", executor="process", retries=0)
def size(ctx, depth) -> Size:
    return Size(ctx.gather(ctx.spawn("size", 0))[0].count + 1 if depth else 0)

async def main():
    async with Replica(agent, name="a", data="data", listen="127.0.0.1:0", new=True) as replica:
        print(await (await replica.submit("size", 1)).result())

if GUARD:
    asyncio.run(main())
"""


async def result(replica, kind, payload=None, **terms):
    return await (await replica.submit(kind, payload, **terms)).result(WAIT_S)


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_whole_context_behaves_as_it_does_inline(tmp_path):
    async def outcome(kind):
        handle = await replica.submit(kind, PRICE, key="1")
        await handle.signal("price", PRICE)
        found = await handle.result(WAIT_S)
        prefix = f"kevin/{handle.id}/"
        sent = [(key.removeprefix(prefix), body) for key, body in posts if key.startswith(prefix)]
        assert sent
        return found, sent, (await replica.recall(f"{handle.id}.list"))["value"]

    async with start(tmp_path) as replica:
        for kind in ("everything", "everything-sync"):
            assert await outcome(kind) == await outcome(f"{kind}-inline")
        assert await result(replica, "double", PRICE) == Price(Decimal("3.00"))

        turn = await replica.submit("chat", PRICE)
        async with asyncio.timeout(WAIT_S):
            assert await anext(aiter(turn.stream())) == "listening"
        await replica.submit("chat", Price(Decimal(2)))
        assert await turn.result(WAIT_S) == ["one", repr(Price(Decimal(2)))]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["haggle", "haggle-inline"])
async def test_attributes_calls_signals_and_first_work_as_they_do_inline(tmp_path, kind):
    async with start(tmp_path) as replica, asyncio.timeout(WAIT_S):
        handle = await replica.submit(kind, None)
        assert await handle.call("ask", "2") == {"amount": Decimal(2)}
        await handle.signal("offer", PRICE)
        [row] = await replica.tasks(where={"parent": handle.id})
        child = replica.handle(row["task"])
        with pytest.raises(CallRefused, match="too low"):
            await child.call("ask")
        assert await child.attributes() == {"parent": handle.id, "offer": "1"}
        assert await child.call("ask", b"bytes") == b"bytes"
        assert await handle.result() == [["ask", "IncomingCall('ask', '2')"], ["offer", repr(PRICE)], ["sold", [True]]]
        assert await handle.attributes() == {"stage": "gathering"}


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_message_that_wins_a_race_has_its_type_in_a_worker(tmp_path):
    async with start(tmp_path) as replica, asyncio.timeout(WAIT_S):
        handle = await replica.submit("auction", PRICE)
        assert await anext(aiter(handle.stream())) == "listening"
        await replica.submit("auction", PRICE)
        assert await handle.result() == repr(("bid", PRICE))


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_worker_tells_which_of_its_waits_need_a_value(tmp_path):
    async with start(tmp_path) as replica, asyncio.timeout(WAIT_S):
        handle = await replica.submit("bargains", None)
        async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as client:
            while len((await client.get(f"/explain/{handle.id}")).json()["waiting_for"]) < 2:
                pass
            assert (await client.get(f"/timeline/{handle.id}")).json()["needs_value"] == ["price"]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["skips", "skips-inline"])
async def test_a_rerun_passes_a_skippable_block_and_takes_a_patch(tmp_path, kind):
    async with start(tmp_path) as replica:
        handle = await replica.submit(kind, None)
        await handle.signal("go", "yes")
        assert await handle.result(WAIT_S) == ["yes", True]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["merge", "merge-inline"])
async def test_taken_messages_and_failures_arrive_typed(tmp_path, kind):
    prices = [Price(Decimal(number)) for number in range(3)]
    async with start(tmp_path) as replica, asyncio.timeout(WAIT_S):
        await replica.submit(kind, prices[0], key="1")
        with pytest.raises(TaskFailed, match=f"merged into {kind}/1"):
            await result(replica, kind, prices[1])
        hook = replica.handle(f"failure:{kind}/{kind}/1>0")
        assert await anext(aiter(hook.stream())) == "listening"
        await replica.submit(kind, prices[2])
        assert await hook.result() == [f"ValueError: {[prices[1:2], 'cancelled']!r}", repr(prices)]
        assert await result(replica, kind, PRICE) == repr([("error", prices[:2])])


@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["partial", "partial-inline"])
async def test_a_replay_gets_the_result_of_a_step_that_caught_its_cancellation(tmp_path, kind):
    async with start(tmp_path) as replica:
        assert await result(replica, kind) == [["partial", "cancelled"], {"de": 19}]


@pytest.mark.anyio
async def test_digests_of_a_context_are_those_that_release_0_2_0_recorded(tmp_path):
    async with start(tmp_path) as replica:
        assert await result(replica, "digests") == ["9a8ebea4c041b59602191eec", "0b7b98c0d4100bda56b2a669"]
        assert await result(replica, "digests-inline") == ["d4e5ab9f6fb8e4164cb58d5d", "c7ad9e779a1a845433c08950"]


@pytest.mark.anyio
async def test_a_worker_is_reused_and_its_output_reaches_the_replica(tmp_path, capsys, caplog):
    async with start(tmp_path) as replica:
        worker = await result(replica, "pid", key="1")
        assert await result(replica, "pid") == worker
    assert not Path(f"/proc/{worker}").exists()  # noqa: ASYNC240
    assert capsys.readouterr().out == "printed by a worker\n" * 2
    assert ("bot", "logged by pid/1") in [(record.name, record.getMessage()) for record in caplog.records]


@pytest.mark.slow
@pytest.mark.anyio
async def test_errors_keep_their_class_traceback_and_retry_rules(tmp_path, caplog):
    async with start(tmp_path) as replica:
        assert await result(replica, "replay", str(tmp_path), key="1") == [7, 2]
        with pytest.raises(TaskFailed, match="no use"):
            await result(replica, "hopeless", str(tmp_path / "hopeless"))
    calls = {name: len((tmp_path / name).read_text()) for name in ("declined", "a", "b", "last", "hopeless")}
    assert calls == {"declined": 1, "a": 1, "b": 1, "last": 2, "hopeless": 1}
    assert [body for key, body in posts if key.startswith("kevin/replay/1/")] == ["once"]
    assert "in last\n    raise Declined(8)" in caplog.text
    assert "in _attempt" not in caplog.text


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_crash_is_a_failed_attempt_and_leaves_its_effect_in_doubt(tmp_path, capsys, caplog):
    async with start(tmp_path) as replica:
        assert await result(replica, "crash", str(tmp_path), key="1") == 1
        assert "was killed by SIGSEGV" in "".join((await replica.explain("crash/1"))["story"])
        await replica.submit("crash-in-effect", str(tmp_path / "charged"), key="1")
        await sees(replica, lambda engine: engine.pauses.due_in_s("crash-in-effect/1") == math.inf)
        assert "crash-in-effect/1 was making a side effect when the worker process exited with status 3" in caplog.text
    assert (tmp_path / "step").read_text() == (tmp_path / "charged").read_text() == "x"
    assert "Segmentation fault" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_timeout_a_cancellation_and_a_halt_kill_the_worker_and_its_children(tmp_path):
    async with start(tmp_path) as replica:
        async with hanging(replica, "hang-briefly") as handle:
            with pytest.raises(TaskFailed, match="timed out after 3 s"):
                await handle.result()
        async with hanging(replica, "hang") as handle:
            await handle.cancel()
        async with hanging(replica, "hang"):
            await replica.control("halt")


@pytest.mark.slow
@pytest.mark.cold_starts
def test_a_worker_ends_with_a_lost_claim_and_with_its_killed_replica(tmp_path):
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "agent.py").write_text(Path(process_agent.__file__).read_text())
    with Rig(fixtures=tmp_path / "source", folder=tmp_path) as rig, socket.create_server(("127.0.0.1", 0)) as server:

        def next_worker():
            connection, _ = server.accept()
            connection.settimeout(WAIT_S)
            assert connection.recv(1) == b"!"
            return connection

        server.settimeout(WAIT_S)
        rig.start("a", "--new", "--process-workers=1")
        rig.until("a", lambda: (rig.get("a", "/status") or {}).get("acting"))
        rig.submit("hang/1", server.getsockname()[1])
        with next_worker() as first:
            rig.start("b", "--priority=9", join="a")
            rig.until("b's vote", lambda: [voter["name"] for voter in rig.get("a", "/roster")["voters"]] == ["b"])
            rig.wait_for_route("/readyz")
            rig.until("b", lambda: rig.get("b", "/explain/hang%2F1") and rig.get("b", "/status")["acting"])
            rig.processes["a"].send_signal(signal.SIGSTOP)
            with next_worker() as second:
                rig.processes["a"].send_signal(signal.SIGCONT)
                assert first.recv(1) == b""
                rig.kill()
                assert second.recv(1) == b""


@pytest.mark.slow
@pytest.mark.anyio
async def test_handlers_that_wait_for_each_other_share_one_worker(tmp_path):
    async with start(tmp_path, process_workers=1, slots=2) as replica:
        assert len(await result(replica, "tree", 2, key="1")) == 7
        assert "failed attempt" not in "".join((await replica.explain("tree/1"))["story"])


@pytest.mark.slow
@pytest.mark.anyio
async def test_handlers_that_gather_inside_a_step_do_not_deadlock_the_pool(tmp_path, monkeypatch):
    monkeypatch.setattr(attempt, "BRANCH_QUIET_S", 0.5)
    async with start(tmp_path, process_workers=1, slots=2) as replica:
        assert await result(replica, "tree-in-step", 2) == 2
        assert await result(replica, "tree-with-permit", 2) == 2


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_task_that_a_handler_leaves_behind_continues_in_the_idle_worker(tmp_path):
    connections = asyncio.Queue()
    server = await asyncio.start_server(lambda *streams: connections.put_nowait(streams), "127.0.0.1", 0)
    async with start(tmp_path) as replica, server, asyncio.timeout(WAIT_S):
        await result(replica, "leave-behind", server.sockets[0].getsockname()[1])
        reader, writer = await connections.get()
        writer.write(b"!")
        assert await reader.read() == b"!"
        writer.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("guard", "expected"), [('__name__ == "__main__"', "Size(count=1)"), ("True", "start the replica under")]
)
def test_a_script_that_embeds_a_replica(tmp_path, guard, expected):
    (tmp_path / "app.py").write_text(SCRIPT.replace("GUARD", guard))
    command = [sys.executable, "app.py"]
    done = subprocess.run(command, cwd=tmp_path, env=CURRENT.environment(), capture_output=True, timeout=WAIT_S)
    assert expected in (done.stdout or done.stderr).decode(), done.stderr.decode()


@pytest.mark.anyio
async def test_a_handler_that_no_worker_could_import_is_refused_at_the_start(tmp_path):
    local = new_agent("kevin")
    local.every("1h", name="tidy", executor="process")(lambda ctx, payload: None)
    with pytest.raises(ConfigError, match="top level of a Python file"):
        await start(tmp_path, local).__aenter__()
    with pytest.raises(ConfigError, match="use 'inline' or 'process'"):
        local.task("other", executor="thread")


def test_an_effect_is_not_called_after_the_gate_has_closed():
    calls = []
    callback = Callback(fn=lambda: calls.append(1), pack=bytes)
    invoke = Invoke(
        request=1, number=1, function=Function.MAIN, args=(), step="", effect_key="k", until=math.inf, trace=None
    )
    callback.call(invoke)
    with pytest.raises(SinkRefused):
        callback.call(replace(invoke, until=0.0))
    assert calls == [1]


def test_every_call_of_a_context_has_its_counterparts():
    def public(cls):
        return {name for name in vars(cls) if not name.startswith("_")}

    assert public(Context) == public(SyncContext)
    assert public(Spend) == public(WorkerSpend)


def test_the_simulator_calls_the_handler_itself():
    async def scenario():
        lab = Lab(agent, "a")
        await lab.form()
        lab.put("tree", 0, key="1")
        await lab.sure(lambda: lab.engine("a").ledger.task("tree/1").done is not None)
        assert lab.engine("a").ledger.task("tree/1").done.ok

    run(scenario)


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_called_function_and_a_returned_coroutine_fail_the_task_at_once(tmp_path):
    async with start(tmp_path) as replica:
        for method in ("step", "effect"):
            with pytest.raises(TaskFailed, match="it has already run"):
                await result(replica, "calls-the-function", {"method": method, "path": str(tmp_path / method)})
            assert (tmp_path / method).read_text() == "x"
        with pytest.raises(TaskFailed, match="add `await`"):
            await result(replica, "returns-a-coroutine")

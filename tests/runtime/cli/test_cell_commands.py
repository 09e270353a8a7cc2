"""`actonce cells split`, and the commands that must cover all cells."""

import json
import socket
from functools import partial

import anyio
import pytest
from msgspec import msgpack
from tests.agents import new_agent
from tests.processes import Process
from tests.real_cells import SECRET, RealCells, moving
from tests.runtime.cli.cell_commands import actonce

from actonce import Effect, NonRetryable, SinkUnknown
from actonce.cli import splitting
from actonce.cli.client import Client, Refused
from actonce.client.exchange import Exchange, Request
from actonce.client.network import AsyncNetwork
from actonce.core.cells import slot_of
from actonce.core.errors import NotSettled, WrongState
from actonce.core.http_protocol import MSGPACK
from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce.features.cells.messages import Inspect, Report
from actonce.features.cells.split import Progress, Split

ASKS_MAX = 2_000
MOVES = moving("")
STAYS = next(key for key in "abcdefgh" if slot_of(key) < 120)


def make_agent(_):
    agent = new_agent("shop")

    @agent.task("ship")
    async def ship(ctx, payload):
        raise NonRetryable("out of stock")

    @agent.task("measure")
    async def measure(ctx, payload):
        await ctx.wait_for("go")
        return len(payload)

    async def transfer():
        raise SinkUnknown("no answer")

    @agent.task("pay")
    async def pay(ctx, payload):
        return await ctx.effect(Effect("bank", on_doubt="ask"), transfer)

    return agent


@pytest.fixture
def cells(tmp_path, monkeypatch):
    (tmp_path / "secret").write_bytes(SECRET)
    with RealCells(make_agent, tmp_path) as cells:
        monkeypatch.setenv("ACTONCE_SECRET_FILE", str(tmp_path / "secret"))
        monkeypatch.setenv("ACTONCE_AT", cells.home.address)
        yield cells


def listed(line):
    return [(row["cell"], row.get("effect") or row["task"]) for row in json.loads(actonce(f"{line} --json"))]


@pytest.mark.slow
def test_after_a_split_the_commands_cover_both_cells(cells, tmp_path):
    large = bytes(PAYLOAD_BYTES_MAX - 5)
    measuring = cells.call(cells.home.submit, "measure", large, key=MOVES)
    actonce(f"submit ship 1 --key {MOVES} --wait 60", status=1)
    output = actonce(f"cells split --to {cells.two.address} --require-tls")
    assert all(text in output for text in ("32.0 MiB", "frozen", "switched", "cell two serves 128 of 256 slots"))
    assert "copying" not in actonce(f"cells split --to {cells.two.address}")

    actonce(f"submit ship 1 --key {STAYS} --wait 60", status=1)
    dead = [("home", f"ship/{STAYS}"), ("two", f"ship/{MOVES}")]
    assert listed("dead list") == listed("tasks --kind ship") == dead
    assert listed("tasks --limit 1") == dead[:1]
    assert f"ship/{STAYS}" not in actonce("dead list --cell two")
    assert "no cell 'six'" in actonce("tasks --cell six", status=1)
    assert "cell two: up, 128 hash slots, 1 unfinished, 1 dead, members two" in actonce("status")
    assert "only one of several cells" in actonce("report")
    assert actonce("dead drop --all").count("was dropped") == 2

    (tmp_path / "bot.py").write_text('from actonce import Agent\nagent = Agent("shop")\n')
    with Process(tmp_path, "check", "bot.py:agent") as check:
        status, findings, errors = check.ended()
    assert (status, f"measure/{MOVES}" in findings) == (1, True), errors
    actonce(f"signal measure/{MOVES} go")
    assert cells.call(measuring.result, 60) == len(large)

    paying = cells.call(cells.home.submit, "pay", None, key=MOVES)
    doubts = next(rows for _ in range(ASKS_MAX) if (rows := listed("doubts list")))
    assert listed("posts") == doubts
    assert "0 cells list" in actonce("doubts resolve pay/none --posted", status=1)
    actonce(f"doubts resolve {doubts[0][1]} --posted --result null")
    assert cells.call(paying.result, 60) is None

    paying = cells.call(cells.home.submit, "pay", None, key=moving("", "again-{}".format))
    ((cell, effect),) = next(rows for _ in range(ASKS_MAX) if (rows := listed("doubts list")))
    actonce(f"doubts resolve {effect} --posted --result 7")
    assert (cell, cells.call(paying.result, 60)) == ("two", 7)


@pytest.mark.slow
def test_a_split_is_refused_with_the_reason_and_can_be_aborted(cells, tmp_path, monkeypatch):
    split = f"cells split --to {cells.two.address}"
    (tmp_path / "other").write_bytes(SECRET.upper())
    assert "secret" in actonce(f"{split} --secret-file {tmp_path / 'other'}", status=1)
    assert "--to" in actonce("cells split", status=2)
    assert "--to a:b" in actonce("cells split --to a:b", status=1)
    assert "no split is under way" in actonce("cells split --abort", status=1)
    assert "has not been split" in actonce("dead drop --all --cell home", status=1)
    garbage = Request(method="POST", path="/cells/split", body=msgpack.encode({"data": b"?"}), content_type=MSGPACK)
    with pytest.raises(Refused, match="no step of a split"):
        Client(cells.home.address, tmp_path / "secret").send(garbage)

    async def fail(*_):
        raise WrongState("interrupted")

    monkeypatch.setattr(Split, "_finish_copy", fail)
    assert "interrupted" in actonce(split, status=1)
    assert "cell two: up (copying), 0 hash slots" in actonce("status")
    actonce("cells split --abort")
    assert [(one["name"], one["slots"]) for one in json.loads(actonce("status --json"))["cells"]] == [("home", 256)]


def test_an_invalid_or_silent_address_may_be_tried_again(monkeypatch):
    monkeypatch.setattr(splitting, "INSPECT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for address in ("no address", f"127.0.0.1:{silent.getsockname()[1]}"):
            with pytest.raises(NotSettled):
                anyio.run(partial(splitting.ask, Exchange(AsyncNetwork(), None), address, Inspect(), Report))


def test_progress_omits_repeats_and_keeps_the_last_count(monkeypatch):
    monkeypatch.setattr(anyio, "current_time", lambda: 0.0)
    lines = []
    show = splitting.ProgressLines(lines.append)
    for event in ("waiting a", "waiting a", "copying 1", "copying 2", "copying 3", "frozen b"):
        show(Progress(*event.split()))
    assert [line.split()[-1] for line in lines] == ["a", "1", "3", "b"]

"""`actonce simulate` for agents of users: what it leaves out, seeds that repeat, handlers not deterministic."""

from __future__ import annotations

import json
import re
import shlex
import signal
import socket
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from actonce.cli import simulate
from actonce.cli.main import commands
from actonce.cli.stopping import INTERRUPTED
from actonce.sim.batch import Order, run_batch

AGENT = """
import os
from actonce import Agent, CallableSink, Context

agent = Agent("bot")

async def publish(body, key):
    raise AssertionError("a simulation reaches no sink of the user")

agent.sink("room", CallableSink(publish))

@agent.task("reply", example={"text": "hello"})
async def reply(ctx: Context, message: dict) -> None:
    await ctx.post("room", {"text": message["text"]})

@agent.task("forgotten")
async def forgotten(ctx: Context, message: dict) -> None:
    await ctx.post("room", "never")

@agent.task("dice")
async def dice(ctx: Context, message: dict) -> None:
    await ctx.post("room", os.urandom(4).hex())
"""
REPLY = """
import asyncio, os, socket
from actonce import Agent, Context

agent = Agent("bot")

@agent.task("reply", example={"text": "hello"})
async def reply(ctx: Context, message: dict) -> None:
"""
"""An agent whose handler is yet to be written."""
SHORT = ("--seconds", "2", "--tasks", "6")


def simulated(folder: Path, *arguments: str, agent: str = AGENT) -> tuple[int, str]:
    (folder / "bot.py").write_text(agent)
    done = CliRunner().invoke(commands, ["simulate", f"{folder / 'bot.py'}:agent", *SHORT, *arguments])
    return done.exit_code, done.stdout


def facts(output: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(output)
    return found


@pytest.mark.slow
def test_kinds_without_an_example_are_named_as_left_out(tmp_path: Path) -> None:
    status, output = simulated(tmp_path, "--seeds", "3", "--json")
    found = facts(output)
    assert (status, found["violations"], found["left_out"]) == (0, 0, ["dice", "forgotten"])
    assert found["posts"] > 0
    status, output = simulated(tmp_path, "--seeds", "1", "--payload", "forgotten={}")
    assert status == 0
    assert "not submitted      dice: give @agent.task(..., example=...)" in output


@pytest.mark.slow
def test_a_schedule_that_is_not_due_is_not_blamed_on_a_missing_example(tmp_path: Path) -> None:
    agent = AGENT + '\n@agent.cron("@yearly")\nasync def review(ctx, slot): ...\n'
    status, output = simulated(tmp_path, "--seeds", "1", agent=agent)
    assert status == 0
    assert "not due            cron:review: " in output
    assert "not submitted      dice, forgotten: " in output


@pytest.mark.soak
def test_a_schedule_that_does_not_come_due_is_left_out_and_can_be_given_a_slot(tmp_path: Path) -> None:
    daily = REPLY.replace('task("reply", example={"text": "hello"})', 'cron("0 8 * * *")') + "    pass\n"
    assert simulated(tmp_path, "--seeds", "1", agent=daily) == (1, "")
    both = daily + "\n@agent.every('1s')\nasync def often(ctx: Context, slot: dict) -> None:\n    pass\n"
    slot = 'cron:reply={"slot": "2026-11-21T08:00:00Z"}'
    for options, left_out in (((), ["cron:reply"]), (("--payload", slot), [])):
        status, output = simulated(tmp_path, "--seeds", "1", "--json", *options, agent=both)
        assert (status, facts(output)["left_out"]) == (0, left_out)


@pytest.mark.slow
def test_a_handler_that_is_not_deterministic_is_named(tmp_path: Path) -> None:
    status, output = simulated(tmp_path, "--seeds", "2", "--payload", "dice={}", "--only", "none", "--json")
    found = facts(output)
    assert (status, found["violations"]) == (1, 0)
    assert any("look at the handler of 'dice'" in text for text in found["nondeterministic"].values())


@pytest.mark.soak
@pytest.mark.parametrize("seeds", [1, 2])
def test_handlers_may_print_and_that_is_shown_for_a_single_seed(
    seeds: int, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    loud = REPLY + "    print(message)\n    print('.', end='')"
    status, output = simulated(tmp_path, "--seeds", str(seeds), "--only", "none", "--json", agent=loud)
    found = facts(output)
    assert (status, found["seeds"]) == (0, seeds)
    assert capfd.readouterr().err.count("{'text': 'hello'}\n.") == (found["tasks"] if seeds == 1 else 0)


@pytest.mark.slow
def test_each_simulated_process_has_a_module_of_its_own(tmp_path: Path) -> None:
    """A process that is killed holds its lock for ever; types are found by the name of their module, when needed."""
    busy = (
        "from __future__ import annotations\nimport asyncio, msgspec\n"
        "class Part(msgspec.Struct):\n    text: str\n"
        "class Whole(msgspec.Struct):\n    parts: list[Part]\n"
        f"LOCK = asyncio.Lock()\n{REPLY}"
        "    async with LOCK:\n        await asyncio.sleep(0.2)\n"
        "    whole = msgspec.convert({'parts': [message]}, Whole)\n"
        "    assert isinstance(whole.parts[0], Part)\n"
    )
    plan = '[["Crash", {"at": 1, "replica": "a", "for_s": 0}], ["Crash", {"at": 1.5, "replica": "b", "for_s": 0}]]'
    status, output = simulated(tmp_path, "--tasks", "20", "--seeds", "2", "--plan", plan, "--json", agent=busy)
    found = facts(output)
    assert (status, found["violations"], found["sometimes"].get("failed reply", 0)) == (0, 0, 0)


@pytest.mark.slow
def test_a_file_that_adds_to_an_agent_of_another_module_runs_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(sys.modules, "its_neighbour", raising=False)
    (tmp_path / "its_neighbour.py").write_text("from actonce import Agent\nagent = Agent('bot')\n")
    adds = REPLY.replace('agent = Agent("bot")', "from its_neighbour import agent") + "    pass\n"
    status, output = simulated(tmp_path, "--seeds", "1", "--json", agent=adds)
    found = facts(output)
    assert (status, found["violations"], found["unproved"]) == (0, 0, [])


@pytest.mark.slow
def test_what_connected_as_it_was_imported_reaches_nobody_any_more(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        connects = f"WIRE = socket.create_connection({server.getsockname()}).detach()\nagent ="
        sends = REPLY.replace("agent =", connects) + "    os.write(WIRE, b'a real order')"
        status, output = simulated(tmp_path, "--seeds", "1", "--jobs", "2", "--json", agent=sends)
    found = facts(output)
    assert (status, found["unproved"]) == (1, ["reply"])
    assert "BrokenPipeError" in found["errors"]["reply"]


@pytest.mark.slow
def test_seeds_without_a_result_are_an_error(tmp_path: Path) -> None:
    assert simulated(tmp_path, "--seeds", "2", agent=REPLY + "    os._exit(0)") == (1, "")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("os.system('true')", "no other programs in a simulation"),
        ("await asyncio.create_subprocess_exec('true')", "no other programs in a simulation"),
        ("await asyncio.to_thread(print)", "threads are not deterministic"),
        ("socket.create_connection(('127.0.0.1', 9))", "no network in a simulation"),
        ("await asyncio.open_connection('model.example', 443)", "no network in a simulation"),
    ],
)
def test_a_kind_of_which_every_task_fails_is_an_error(call: str, error: str, tmp_path: Path) -> None:
    status, output = simulated(tmp_path, "--seeds", "1", "--json", agent=f"{REPLY}    {call}")
    found = facts(output)
    assert (status, found["violations"], found["unproved"]) == (1, 0, ["reply"])
    assert error in found["errors"]["reply"]


@pytest.mark.soak
@pytest.mark.parametrize("defined", ["async def", "def"])
def test_a_handler_that_sleeps_in_real_time_does_not_hold_up_all(defined: str, tmp_path: Path) -> None:
    """As clients of language models do between their attempts, none of which can succeed here."""
    sleeps = REPLY.replace("async def", defined) + "    import time\n    time.sleep(3600)"
    status, output = simulated(tmp_path, "--seeds", "1", "--json", agent=sleeps)
    found = facts(output)
    assert (status, found["violations"], found["unproved"]) == (0, 0, [])


@pytest.mark.slow
def test_what_was_refused_is_told_whatever_a_handler_makes_of_it(tmp_path: Path) -> None:
    """Clients of language models call it `Connection error`, and many a handler posts an apology."""
    swallows = f"{REPLY}    try:\n        os.system('true')\n    except Exception:\n        pass"
    status, output = simulated(tmp_path, "--seeds", "1", "--only", "none", agent=swallows)
    assert status == 0
    assert re.search(r"refused programs +[1-9]\d*: a simulation has none", output)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("options", "body", "why"),
    [
        ("", "await asyncio.sleep(60)", "its handler runs on "),
        ("retries=20, ", 'raise ValueError("planted")', "ValueError: planted"),
    ],
)
def test_who_needs_longer_than_the_mesh_is_told_why_it_is_not_done(
    options: str, body: str, why: str, tmp_path: Path
) -> None:
    slow = REPLY.replace("example=", f"{options}example=") + f"    {body}"
    status, output = simulated(tmp_path, "--seeds", "1", "--only", "none", agent=slow)
    assert status == 1
    assert re.search(f"without an outcome on a: .*{why}", output)
    assert "--patience 10m" in output


@pytest.mark.soak
def test_handlers_that_take_long_can_be_waited_for(tmp_path: Path) -> None:
    slow = REPLY + "    await asyncio.sleep(60)"
    status, output = simulated(tmp_path, "--seeds", "1", "--only", "none", "--patience", "2m", "--json", agent=slow)
    assert (status, facts(output)["violations"]) == (0, 0)


@pytest.mark.slow
def test_the_same_seed_is_the_same_history(tmp_path: Path) -> None:
    def trace(seed: str) -> object:
        return facts(simulated(tmp_path, "--first", seed, "--seeds", "1", "--only", "crash", "--json")[1])["trace"]

    assert trace("7") == trace("7") != trace("8")


@pytest.mark.parametrize(
    "fault",
    [
        '["Crash", {"at": 1, "replica": "d", "for_s": 1}]',
        '["Partition", {"at": 1, "side": ["a", "d"], "for_s": 1}]',
        '["CutLink", {"at": 1, "source": "a", "target": "d", "for_s": 1}]',
        '["Order", {"at": 1, "replica": "a", "mode": "stop", "target": "replica:d", "for_s": 1}]',
    ],
)
def test_a_plan_for_a_replica_that_is_not_there_is_refused(tmp_path: Path, fault: str) -> None:
    (tmp_path / "bot.py").write_text(AGENT)
    done = CliRunner().invoke(commands, ["simulate", f"{tmp_path / 'bot.py'}:agent", *SHORT, "--plan", f"[{fault}]"])
    assert (done.exit_code, done.stderr) == (1, "actonce: the plan names 'd'; the replicas of seed 1 are a, b, c\n")


@pytest.mark.slow
def test_ctrl_c_shows_what_was_found_by_then(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(summary: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(simulate, "run_batch", lambda order, seeds, jobs, _: run_batch(order, seeds, jobs, interrupted))
    status, output = simulated(tmp_path, "--seeds", "1000", "--json")
    assert (status, facts(output)["seeds"]) == (INTERRUPTED, 1)


@pytest.mark.slow
def test_workers_leave_ctrl_c_to_the_command(tmp_path: Path) -> None:
    """It goes to all processes of a terminal."""
    (tmp_path / "bot.py").write_text(AGENT)
    order = Order(f"{tmp_path / 'bot.py'}:agent", seconds=2.0, tasks=6)
    text = json.dumps({"order": asdict(order), "seeds": list(range(1, 100)), "prints": False})
    command = [sys.executable, "-m", "actonce.sim.batch"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as worker:
        assert worker.stdin is not None
        assert worker.stdout is not None
        worker.stdin.write(text)
        worker.stdin.close()
        worker.stdout.readline()
        worker.send_signal(signal.SIGINT)
        assert [json.loads(worker.stdout.readline())["seed"] for _ in range(20)] == list(range(2, 22))
        worker.kill()


def test_the_command_that_repeats_a_seed_can_be_pasted(monkeypatch: pytest.MonkeyPatch) -> None:
    words = ["actonce", "simulate", "bot.py:agent", "--payload", 'a={"text": "it\'s"}', '--payload=b={"text": "x"}']
    monkeypatch.setattr(sys, "argv", [*words, "--seeds", "9", "--first=3"])
    assert shlex.split(simulate.repeat_command()) == words

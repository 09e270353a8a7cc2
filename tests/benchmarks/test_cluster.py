"""The comparison with Restate's cluster: its counts, its checks, and that no rival starts with a network."""

import socket
import subprocess
import sys

import pytest
from benchmarks.rivals.servers import Missing
from benchmarks.turns.cluster import faults, speed, systems
from benchmarks.turns.cluster.faults import Load, Turn
from benchmarks.turns.cluster.workload import DEDUPLICATING, KEYED_POSTS, PLAIN, STEP_LOG, expected_answer
from benchmarks.turns.servers import Restate, Temporal
from benchmarks.turns.systems import ROOT

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.turns.workload import POSTS, make_payload
from actonce.lab.wire import Wire

GUARDED = systems.SYSTEMS[0]


def test_doubled_and_missing_posts_are_counted_for_each_sink(tmp_path):
    (tmp_path / POSTS).write_text("warm\nwarm\nonce\nthrice\nthrice\nthrice\n")
    (tmp_path / KEYED_POSTS).write_text("resent 1\nresent 1\nrekeyed 2\nrekeyed 3\n")
    (tmp_path / STEP_LOG).write_text("once/plan\nonce/tool\nonce/plan\n")
    turns = [
        Turn("once", PLAIN, 0, 1),
        Turn("thrice", PLAIN, 9, 13),
        Turn("lost", PLAIN, 11, 12),
        Turn("resent", DEDUPLICATING, 8, 15),
        Turn("rekeyed", DEDUPLICATING, 12, 19),
    ]
    assert faults.summarize(tmp_path, turns, fault_at=10) == {
        "turns": 5,
        "new_s": 7,
        "plain_s": 3,
        "plain_doubled": 2,
        "plain_missing": 1,
        "deduplicating_s": 5,
        "deduplicating_doubled": 1,
        "deduplicating_missing": 0,
        "repeated_steps": 1,
    }


@pytest.mark.anyio
async def test_a_wrong_answer_after_a_refusal_fails_the_run(tmp_path):
    responses = [(503, "later"), (200, "wrong")]

    class Mistaken(systems.Cluster):
        async def request(self, wire, payload, limit_s):
            return responses.pop(0)

    with pytest.raises(WorkerFailed, match="turn t0 got the wrong answer 'wrong'"):
        await Mistaken(tmp_path, GUARDED).run_turn([Wire(0)], make_payload("t0"))


@pytest.mark.anyio
async def test_single_turns_go_to_all_nodes_alike(tmp_path):
    asked = []

    class Answering(systems.Cluster):
        async def request(self, wire, payload, limit_s):
            asked.append(wire.port)
            return 200, expected_answer(payload)

    cluster = Answering(tmp_path, GUARDED)
    cluster.client_ports = [1, 2, 3]
    await cluster.drive(turns=6, in_flight=1, prefix="l")
    assert asked == [1, 2, 3, 1, 2, 3]


@pytest.mark.soak
def test_one_deployment_gives_the_figures_of_both_loads_and_of_single_turns():
    lines = speed.compare([GUARDED], runs=1, say=print, size=speed.Size(turns=5, single_turns=3, crowd_turns=5))
    assert lines[0].startswith("|  | turns/s, 24 in flight | turns/s, 200 in flight | single turn, p50 (ms) |")
    name, *figures = lines[2].strip("| ").split(" | ")
    assert name == GUARDED.name
    assert [float(figure.replace(",", "")) > 0 for figure in figures] == [True] * len(speed.FIGURES)


@pytest.mark.parametrize("server", [Restate, Temporal])
def test_a_server_is_not_run_where_it_could_reach_the_network(server, tmp_path, monkeypatch):
    program = tmp_path / server.program
    program.write_text('#!/bin/sh\n: > "$0.ran"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(1, "lo"), (2, "eth0")])
    for run in (server.version, server(tmp_path, durable=True).start):
        with pytest.raises(Missing, match="only in a network namespace that has only loopback"):
            run()
    assert not program.with_suffix(".ran").exists()


def test_an_isolated_process_has_loopback_and_nothing_else():
    program = """
import socket
from benchmarks.loopback import isolate, is_isolated
isolate()
with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
    print(is_isolated(), socket.if_nameindex())
"""
    said = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    if said.startswith("False"):
        pytest.skip("this system makes no network namespace")
    assert said == "True [(1, 'lo')]\n"


@pytest.mark.soak
@pytest.mark.anyio
async def test_guarded_replicas_double_no_post_when_one_is_killed():
    load = Load(rate=20, post_s=0.2, before_s=0.5, after_s=0.2, settle_s=0)
    found = await faults.measure(GUARDED, faults.KILLED, 0, load)
    assert found["turns"] == 14
    assert found["plain_doubled"] == found["deduplicating_doubled"] == found["deduplicating_missing"] == 0

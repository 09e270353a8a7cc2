"""`actonce bench failover`: its diary, its figures, and one small run."""

import json
import os
from collections import defaultdict
from pathlib import Path

import pytest
from tests.processes import Process
from tests.release.program import CURRENT

from actonce.lab.bench.event_log import BEGAN, ENDED, PASSED, Line, Reader, Writer, elsewhere, under_way
from actonce.lab.bench.figures import Figures, Sample, by_deaths, spread


def test_a_diary_is_followed_line_by_line(tmp_path: Path) -> None:
    file = tmp_path / "diary"
    reader = Reader(file)
    assert reader.read() == []
    writer = Writer(file)
    writer.write(BEGAN, "reply/1", 7)
    writer.write(BEGAN, "reply/2", 7)
    with file.open("a") as other:
        other.write(f"5.0\t{BEGAN}\treply/1\t8\t1\n6.0\t{BEGAN}\trep")
    lines = reader.read()
    assert [(line.subject, line.fence) for line in lines] == [("reply/1", 7), ("reply/2", 7), ("reply/1", 8)]
    assert under_way(lines[:2], os.getpid()) == ["reply/1", "reply/2"]
    assert under_way(lines, os.getpid()) == ["reply/2"], "another one has taken reply/1 over"
    assert elsewhere(lines, BEGAN, os.getpid()) == {"reply/1": 5.0}
    with file.open("a") as other:
        other.write("ly/2\t8\t1\n")
    writer.write(ENDED, "reply/1", 7)
    lines = reader.read()
    assert len(lines) == 5
    assert under_way([line for line in lines if line.pid == os.getpid()], os.getpid()) == ["reply/2"]
    assert elsewhere(lines, BEGAN, os.getpid()) == {"reply/1": 5.0, "reply/2": 6.0}


def test_a_spread_is_by_nearest_rank() -> None:
    assert spread("x", []) == {"x_p50_s": None, "x_p99_s": None, "x_max_s": None, "x_n": 0}
    values = [number / 100 for number in range(200, 0, -1)]
    assert spread("x", values) == {"x_p50_s": 1.0, "x_p99_s": 1.98, "x_max_s": 2.0, "x_n": 200}
    assert spread("x", [3.0]) == {"x_p50_s": 3.0, "x_p99_s": 3.0, "x_max_s": 3.0, "x_n": 1}


def figures(*, lost: int = 0, doubled: int = 0, stuck: int = 0, digests: int = 1, slow: bool = False) -> Figures:
    samples = [Sample("killed", "reply/1", 1.0, 5.0 if slow else 1.1), Sample("stopped", "reply/2", 1.0, 2.5)]
    counts = {"messages": 2, "doubts": 1, "found": 1, "resent": 0}
    return Figures(samples=samples, effects=[], lost=lost, doubled=doubled, stuck=stuck, digests=digests, **counts)


def test_whatever_is_wrong_is_not_ok_but_slowness_is_only_reported() -> None:
    assert figures().ok
    assert not any(wrong.ok for wrong in (figures(lost=1), figures(doubled=1), figures(stuck=1), figures(digests=2)))
    made = figures().as_json()
    assert (made["certain_p99_s"], made["silent_p50_s"]) == (0.1, 1.5)
    assert (made["stopped_n"], made["vanished_p50_s"]) == (1, None)
    assert figures(slow=True).ok
    assert dict(figures(slow=True).rows())["killed"] == "p50 4.000 s, p99 4.000 s, max 4.000 s (1 tasks)"


def test_a_task_that_lost_a_process_before_is_counted_apart() -> None:
    one, other = "reply/1", "reply/2"
    samples = [Sample("killed", one, 5.0, 8.0), Sample("killed", one, 1.0, 1.1), Sample("killed", other, 5.0, 5.2)]
    first, again = by_deaths(samples)
    assert [round(wait_s, 3) for wait_s in first] == [0.1, 0.2]
    assert again == [3.0]


def stopped_after_the_gate(lines: list[Line], posts: list[dict]) -> int:
    """The number of duplicates that runtime/docs/guide/guarantees.md allows: a process was stopped between the gate
    and the socket. Its gate is then its last event until it resumes, and its post arrives after its successor's."""
    arrivals = defaultdict(list)
    for post in posts:
        arrivals[f"reply/{post['body']['to']}/#1"].append(post["fence"])
    count = 0
    for key, fences in arrivals.items():
        gates = {line.fence: line for line in lines if (line.what, line.subject) == (PASSED, key)}
        if len(fences) == 2 and fences[0] > fences[1]:
            successor, stopped = (gates[fence] for fence in fences)
            later = [line.at for line in lines if line.pid == stopped.pid and line.at > stopped.at]
            count += stopped.at < successor.at < min(later, default=0.0)
    return count


@pytest.mark.parametrize(
    ("gate_at", "next_event_at", "fences", "allowed"),
    [(1.0, 4.0, [2, 1], 1), (1.0, 4.0, [1, 2], 0), (3.5, 4.0, [2, 1], 0), (1.0, 1.1, [2, 1], 0)],
    ids=["in the window", "sent before the stop", "gate after the stop", "not stopped at the gate"],
)
def test_only_a_stop_between_gate_and_socket_excuses_a_duplicate(gate_at, next_event_at, fences, allowed) -> None:
    lines = [
        Line(gate_at, PASSED, "reply/m/#1", fence=1, pid=10),
        Line(3.0, PASSED, "reply/m/#1", fence=2, pid=20),
        Line(next_event_at, ENDED, "reply/m", fence=1, pid=10),
    ]
    assert stopped_after_the_gate(lines, [{"body": {"to": "m"}, "fence": fence} for fence in fences]) == allowed


@pytest.mark.soak
def test_a_small_run(tmp_path: Path) -> None:
    options = ["--kills=1", "--stops=1", "--vanishes=1", "--work=1", "--keep", "--json"]
    environment = CURRENT.environment(TMPDIR=str(tmp_path))
    with Process(tmp_path, "bench", "failover", *options, environment=environment) as process:
        status, out, err = process.ended()
    assert out, err
    found = json.loads(out)
    (kept,) = tmp_path.glob("actonce-bench-*")
    posts = [json.loads(line) for line in (kept / "posts.jsonl").read_text().splitlines()]
    allowed = stopped_after_the_gate(Reader(kept / "diary").read(), posts)
    assert allowed <= 1
    assert (found["lost"], found["doubled"], found["stuck"], found["digests"]) == (0, allowed, 0, 1), err
    assert status == (1 if allowed else 0), err
    assert found["certain_n"] >= 1
    assert 0 < found["certain_p50_s"] < found["silent_p99_s"]
    assert found["silent_p99_s"] > 1.0, "suspicion cannot be that fast"
    assert {"killed", "stopped", "vanished"} <= {word for line in err.splitlines() for word in line.split()[:1]}

"""`actonce bench growth`: what it measures, and that its figures are of the right thing."""

import asyncio
import json
import random
import sys
import time
from pathlib import Path
from unittest.mock import MagicMock

import click.testing
import pytest

from actonce.cli.bench import growth as bench_growth
from actonce.lab.bench import growth
from actonce.lab.bench.growth import Footprint, line, run_growth, summarize
from actonce.lab.bench.lasting import count_posts, largest_footprint, performance_of
from actonce.lab.bench.naive import Naive, Size, measure_naive
from actonce.lab.bench.plot import plot_growth
from actonce.lab.bench.turn_meter import TurnMeter
from actonce.lab.bench.turn_task import random_text


@pytest.fixture(autouse=True)
def few_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(growth, "ROWS", 4)


@pytest.mark.soak
def test_every_figure_is_measured_in_one_run() -> None:
    found = run_growth(120)
    assert found.tasks == 120
    assert len(found.rows) == 4
    assert found.rows[-1].remembered + found.rows[-1].archived >= 120
    assert found.user_bytes == 120 * 5 * 2_000
    assert found.disk_ratio > 1
    assert min(found.document_bytes, found.journal_bytes, found.naive_document_bytes, *found.cpu_ms_per_task) > 0


@pytest.mark.slow
def test_the_naive_layout_never_shrinks() -> None:
    naive, grown = Naive(), []
    for number in range(1, 601):
        naive.task(number)
        if number % 200 == 0:
            grown.append(naive.bytes)
    assert grown[2] - grown[1] > 0.9 * (grown[1] - grown[0]) > 1_000
    assert [size.tasks for size in measure_naive(30, 10)] == [10, 20, 30]


def test_the_slope_of_a_line_and_its_error() -> None:
    assert line([0.0, 1.0, 2.0], [1.0, 3.0, 5.0]) == (2.0, 0.0)
    slope, error = line([0.0, 1.0, 2.0, 3.0], [0.0, 1.0, 0.0, 1.0])
    assert 0 < slope < 2 * error
    assert line([1.0], [1.0]) == (0.0, 0.0)


def test_slopes_are_of_the_second_half_and_sizes_its_largest() -> None:
    done = range(100, 900, 100)
    memory = [1, 2, 3, 4, 10, 12, 14, 16]
    weights = [Footprint(n, 900 - n, n, 1, 1, rss * 100, n / 100) for n, rss in zip(done, memory, strict=True)]
    found = summarize(weights, [Size(n, 3 * n, 5 * n) for n in done])
    assert (found.document_bytes, found.journal_bytes) == (400, 800)
    assert (found.rss_slope_bytes_per_task, found.rss_noise_bytes_per_task) == (2.0, 0.0)
    assert (found.naive_document_bytes, found.naive_rss_slope_bytes_per_task) == (2_400, 5.0)
    assert found.cpu_ms_per_task == (10.0, 10.0)


def test_of_three_replicas_the_largest_counts_and_memory_adds_up() -> None:
    sizes = ("document_bytes", "journal_bytes", "entries", "remembered", "rss_bytes", "cpu_s", "archived")
    names = (*sizes, "peak_rss_bytes", "longest_turn_s", "longest_turn_cpu_s", "takeovers")
    found = [dict.fromkeys(names, number) for number in (1, 3, 2)]
    assert largest_footprint(5, 9.0, found) == Footprint(5, 3, 3, 3, 3, 6, 6, 3, 9.0, 3, 3, 3, 6)


def test_the_naive_layout_may_end_early() -> None:
    weights = [Footprint(n, 1, 100 * n, 1, 1, 1, 1.0) for n in (10, 20, 30)]
    found = summarize(weights, [Size(10, 7, 7)], value_bytes=10)
    assert [row.naive_bytes for row in found.rows] == [7, None, None]
    assert (found.naive_tasks, found.naive_document_bytes, found.disk_ratio) == (10, 7, 2.0)


def test_throughput_is_tasks_over_total_time() -> None:
    weights = [Footprint(1, 1, 1, 1, 1, 1, 1.0, tasks_per_s=rate, longest_turn_s=1 / rate) for rate in (100.0, 25.0)]
    found = performance_of(weights)
    assert (found.tasks_per_s, found.first_tasks_per_s, found.last_tasks_per_s) == pytest.approx((40, 100, 25))
    assert found.longest_turn_s == 0.04


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5, 2_000])
def test_a_value_has_the_size_that_was_asked_for(size: int) -> None:
    assert len(random_text(random.Random(1), size)) == size


def test_a_long_turn_is_reported_once() -> None:
    async def block_the_loop() -> list[dict[str, float]]:
        meter = TurnMeter()
        ends = time.thread_time() + 0.02
        while time.thread_time() < ends:
            pass
        await asyncio.sleep(0)
        return [meter.take(), meter.take()]

    first, second = asyncio.run(block_the_loop())
    assert min(first.values()) >= 0.019
    assert max(second.values()) == 0


def test_posts_that_are_missing_or_there_twice_are_counted(tmp_path: Path) -> None:
    posts = tmp_path / "posts"
    keys = [f"turn/{name}{number}/0" for name in "ab" for number in range(3)]
    posts.write_text("\n".join([*keys, "turn/b1/0"]) + "\n")
    assert count_posts(posts, "ab", 3) == (0, 1)
    assert count_posts(posts, "ab", 4) == (2, 1)


def test_what_was_measured_is_drawn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    drawn = MagicMock()
    drawn.Figure.return_value.subplots.return_value = sides = [MagicMock(), MagicMock()]
    monkeypatch.setitem(sys.modules, "matplotlib", MagicMock())  # whether it is installed or not
    monkeypatch.setitem(sys.modules, "matplotlib.figure", drawn)
    names = ("tasks", "document_bytes", "journal_bytes", "rss_bytes", "naive_bytes", "naive_rss_bytes")
    plot_growth(tmp_path / "growth.png", [dict.fromkeys(names, number * 1e6) for number in (1, 2)], "two")
    assert [side.plot.call_count for side in sides] == [3, 2]
    assert all(call.args[:2] == ([1e6, 2e6], [1.0, 2.0]) for side in sides for call in side.plot.call_args_list)
    assert drawn.Figure.return_value.savefig.call_args.args == (tmp_path / "growth.png",)


@pytest.mark.parametrize(
    ("arguments", "says"),
    [(["--rate", "5/s"], "add --real"), (["--real", "--rate", "fast"], "write messages a second")],
)
def test_what_cannot_be_measured_is_refused(arguments: list[str], says: str) -> None:
    done = click.testing.CliRunner().invoke(bench_growth.growth, arguments)
    assert done.exit_code != 0
    assert says in done.output + str(done.exception)


@pytest.mark.slow
def test_one_line_of_json_has_what_is_promised() -> None:
    done = click.testing.CliRunner().invoke(bench_growth.growth, ["--tasks", "120", "--bytes", "10", "--json"])
    found = json.loads(done.output)
    assert {"tasks", "document_bytes", "journal_bytes", "rss_slope_bytes_per_task", "rows", "machine"} <= found.keys()
    assert found["real"] is False
    assert found["user_bytes"] == 120 * 5 * 10


@pytest.mark.soak
def test_real_processes_are_restarted_and_joined() -> None:
    done = click.testing.CliRunner().invoke(bench_growth.growth, ["--real", "--tasks", "120", "--json"])
    assert done.exit_code == 0, done.output
    found = json.loads(done.stdout)
    assert (found["tasks"], found["lost"], found["doubled"], found["rate"]) == (120, 0, 0, None)
    assert 0 < found["restart_own_s"] < found["restart_s"]
    assert found["join_bytes"] > found["user_bytes"]
    assert min(found["tasks_per_s"], found["peak_rss_bytes"], found["longest_turn_s"], found["join_tasks"]) > 0

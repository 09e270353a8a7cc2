"""`python -m benchmarks`: what it measured goes between the markers of the README, and nowhere else."""

import re
import sysconfig
from collections.abc import Sequence
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import click.testing
import pytest
from benchmarks.parts import PARTS, NotMeasured, Options
from benchmarks.rivals.catalog import RIVALS
from benchmarks.tables import conditions, insert, ratios, seconds, spread, table

from actonce.lab.bench.growth import Footprint, summarize
from actonce.lab.bench.healing import Healed, summary
from actonce.lab.bench.lasting import Checked, Performance
from actonce.lab.bench.naive import Size
from actonce.lab.bench.recovery import Recovery
from actonce.lab.bench.scale import Scale
from benchmarks import __main__ as command
from benchmarks import parts

README = Path(__file__).resolve().parents[2] / "benchmarks" / "README.md"


def test_each_part_has_its_place_in_the_readme() -> None:
    text = README.read_text(encoding="utf-8")
    for name in PARTS:
        changed = insert(text, name, ["one", "two"])
        assert f"<!-- results:{name} -->\none\ntwo\n<!-- /results:{name} -->" in changed
        assert insert(changed, name, ["one", "two"]) == changed
        assert len(text.partition(f"<!-- results:{name} -->")[0]) == len(
            changed.partition(f"<!-- results:{name} -->")[0]
        )
    with pytest.raises(KeyError, match="no markers for the results of 'nothing'"):
        insert(text, "nothing", [])


def test_tables_are_markdown_with_medians_and_their_spread() -> None:
    found = {"runs": 3, "x": 2_000.4, "spread": {"x": [1.0, 3_000.0]}}
    assert spread(found, "x") == "2,000 (1 to 3,000)"
    assert spread({**found, "runs": 1}, "x", 1) == "2,000.4"
    assert table(("a", "b"), [("1|2", "3")]) == ["| a | b |", "| --- | --- |", "| 1/2 | 3 |"]
    assert conditions(3).startswith("3 runs: medians (least to largest). ")


@pytest.mark.parametrize(
    ("flags", "build"),
    [("'--with-lto' '--enable-optimizations'", "with"), ("'--with-lto'", "without"), (None, "without")],
)
def test_a_table_says_whether_its_python_is_optimised(flags, build, monkeypatch):
    monkeypatch.setitem(sysconfig.get_config_vars(), "CONFIG_ARGS", flags)
    assert f" {build} PGO, " in conditions(1)


def test_ratios_are_taken_within_each_round():
    found = {
        "ours": [{"rate": rate} for rate in (100, 50, 90)],
        "steady": [{"rate": rate} for rate in (50, 50, 30)],
        "stopped": [{"rate": 25}],
        "without": [{}, {}, {}],
    }
    assert ratios(found, {"turns/s": "rate"})[3:] == [
        "| steady | 2.00 (1.00 to 3.00) |",
        "| stopped | 4.00 in 1 of 3 rounds |",
        "| without | - |",
    ]


def test_every_generated_table_names_its_commit():
    headers = re.findall(r"<!-- results:\S+ -->\n(`.*)", README.read_text(encoding="utf-8"))
    assert headers
    assert [header for header in headers if not re.search(r"Commit [0-9a-f]{8}", header)] == []
    assert re.search(r"Commit ([0-9a-f]{8}|unknown)", conditions(1))


def test_a_run_that_reaches_the_limit_is_not_hidden_in_a_median() -> None:
    assert seconds([None], 30) == "not in 30 s"
    assert seconds([3.0, 1.0, 2.0], 30) == "2.00 (1.00 to 3.00) s"
    assert seconds([1.0, None], 30) == "1.00 s, and not in 30 s in 1 of 2 runs"


def test_only_what_is_asked_for_is_measured_and_written(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    copy = tmp_path / "README.md"
    copy.write_text(README.read_text(encoding="utf-8"), encoding="utf-8")
    monkeypatch.setattr(command, "README", copy)
    asked: list[Options] = []

    def measured(options: Options) -> list[str]:
        asked.append(options)
        return ["| measured |"]

    def failing(options: Options) -> list[str]:
        raise NotMeasured("it was raining")

    monkeypatch.setitem(PARTS, "speed", measured)
    monkeypatch.setitem(PARTS, "quota", failing)
    arguments = ["--only", "speed", "--only", "quota", "--runs", "2", "--rivals", "nats,celery"]
    done = click.testing.CliRunner().invoke(command.main, arguments)
    assert done.exit_code == 0, done.output
    assert "quota is left as it was: it was raining" in done.stderr
    assert [(one.runs, [rival.key for rival in one.rivals]) for one in asked] == [(2, ["nats", "celery"])]
    assert copy.read_text(encoding="utf-8") == insert(README.read_text(encoding="utf-8"), "speed", ["| measured |"])
    assert len(RIVALS) > 2
    assert click.testing.CliRunner().invoke(command.main, ["--rivals", "nobody"]).exit_code == 2


def found_by(command: Sequence[str]) -> list[dict[str, Any]]:
    """What each measurement prints, made up."""
    match command[4] if "bench" in command else "quota":
        case "scale":
            return [{"scales": [{field.name: 1 for field in fields(Scale)}]}]
        case "convergence":
            ones: dict[str, Any] = {field.name: 1 for field in fields(Healed)} | {"problems": ()}
            row = {"replicas": 3, "guard": "available", "partition_s": 8.0, **summary([Healed(**ones)])}
            return [{**row, "cases": [row, row], "guards": {"available": [row], "majority": [row]}}]
        case "growth":
            weights = [Footprint(n, 10, 10, 1, 1, 10, n / 10) for n in range(1, 9)]
            real = {field.name: 1 for kind in (Checked, Performance, Recovery) for field in fields(kind)}
            return [{**asdict(summarize(weights, [Size(n, n, n) for n in range(1, 9)])), **real, "real": True}]
        case _:
            return [{"run": "with", "taken": 5}, {"run": "without", "taken": 9}]


@pytest.mark.parametrize("name", ["scale", "partition", "convergence", "growth", "quota"])
def test_what_a_measurement_prints_becomes_a_table(name: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(parts, "_run", found_by)
    lines = PARTS[name](Options(2, tmp_path, lambda sentence: None))
    assert lines[0].startswith(("`actonce bench ", "`python -m benchmarks."))
    width = lines[2].count("|")
    rows = [line for line in lines[2:] if line.startswith("|")]
    assert len(rows) >= 3
    assert {line.count("|") for line in rows} == {width}

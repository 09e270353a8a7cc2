"""`actonce demo` and `actonce simulate` explain their counts on a terminal, and only there."""

from collections import Counter
from dataclasses import fields

import pytest
from click.testing import CliRunner

from actonce.cli import demo, show, simulate
from actonce.cli.main import commands
from actonce.lab.demo.chat.report import ChatReport
from actonce.lab.demo.report import Report
from actonce.sim.batch import Summary

HEADING = "\nWhat the counts mean:\n"


@pytest.fixture
def output(monkeypatch):
    def run(*arguments, is_terminal, status=0):
        monkeypatch.setattr(show, "on_terminal", lambda: is_terminal)
        done = CliRunner().invoke(commands, arguments, env={"COLUMNS": "400"})
        assert done.exit_code == status, done.output
        return done.stdout

    return run


@pytest.mark.parametrize(("report_type", "options"), [(Report, []), (ChatReport, ["--chat"])])
def test_the_demo_explains_rows_of_its_report(report_type, options, output, monkeypatch):
    report = report_type(**{field.name: 0 for field in fields(report_type)})

    async def run_demo(*_, **__):
        return report

    monkeypatch.setattr(demo, "run_demo", run_demo)
    monkeypatch.setattr(demo, "run_chat_demo", run_demo)
    _, explanation = output("demo", *options, is_terminal=True).split(HEADING)
    assert [tuple(map(str.strip, line.split("  ", 1))) for line in explanation.splitlines()] == report.meanings()
    assert {"lost", "doubled"} <= dict(report.meanings()).keys() <= dict(report.rows()).keys()
    assert ("finished steps repeated" in explanation) == bool(options)

    piped = output("demo", *options, is_terminal=False)
    assert piped.splitlines() == [f"{name}: {value}" for name, value in report.rows()]
    assert output("demo", *options, "--json", is_terminal=True) == output("demo", *options, "--json", is_terminal=False)


@pytest.mark.parametrize("answer", ["posted", "resend", "skip"])
def test_the_simulation_explains_the_answers_that_its_operator_gave(answer, output, monkeypatch):
    summary = Summary(seeds=1, sometimes=Counter({f"a person said {answer}": 2}))
    monkeypatch.setattr(simulate, "run_batch", lambda *_: summary)
    counts, explanation = output("simulate", "bot.py:agent", is_terminal=True).split(HEADING)
    explained = [line.split("  ")[0] for line in explanation.splitlines()]
    assert explained == ["violations", "doubled", "missing", "doubts", "rare branches", f"a person said {answer}"]
    assert all(name in counts for name in explained)

    assert output("simulate", "bot.py:agent", is_terminal=False) == counts
    assert HEADING not in output("simulate", "bot.py:agent", "--json", is_terminal=True)


def test_the_violations_of_a_simulation_stay_last(output, monkeypatch):
    summary = Summary(seeds=1, failing={7: ["a post was doubled"]}, plans={7: "[]"})
    monkeypatch.setattr(simulate, "run_batch", lambda *_: summary)
    shown = output("simulate", "bot.py:agent", is_terminal=True, status=1)
    assert shown.index(HEADING) < shown.index("seed 7 violates")

"""Only listed differences pass the check of a release's own tests, and it cannot pass without running them."""

import re

import pytest
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.old_tests import __main__ as command
from tests.release.old_tests.verdict import DIFFERENCES, judge
from tests.release.program import ROOT

NONE = {"releases": {release: {"passing": 10} for release in RELEASES}, "waivers": [], "internals": []}
WAIVED = NONE | {"waivers": [{"change": "It asks again.", "tests": {LATEST: ["asks"]}}]}
PASSED = {f"test {number}": {"passed": True} for number in range(10)}


def failure(missing=None):
    return {"passed": False, "error": "no", "missing": missing}


def test_the_latest_release_is_checked():
    assert LATEST in DIFFERENCES["releases"]


def test_the_upgrade_page_says_what_to_do_about_each_waiver():
    page = (ROOT / "runtime/docs/operations/upgrade.md").read_text()
    sections = re.findall(r"^## Release (\S+)\n(.*?)(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    rows = [
        (release, *line.strip("| ").split(" | "))
        for release, section in reversed(sections)  # the page has the newest release first
        for table in re.findall(r"^\| Exception \| What to do \|\n.+\n((?:\|.+\n)+)", section, re.MULTILINE)
        for line in table.splitlines()
    ]
    assert [(since, change) for since, change, _ in rows] == [
        (waiver["since"], waiver["change"]) for waiver in DIFFERENCES["waivers"]
    ]


def test_only_a_listed_test_may_fail():
    verdict = judge(LATEST, PASSED | {"asks": failure(), "pays": failure()}, WAIVED)
    assert (list(verdict.excused), list(verdict.failed), verdict.faults) == (["asks"], ["pays"], [])


def test_a_test_is_excused_only_in_the_release_for_which_it_is_listed():
    assert list(judge("0.4.0", PASSED | {"asks": failure()}, WAIVED).failed) == ["asks"]


def test_a_listed_test_must_fail():
    assert judge(LATEST, PASSED | {"asks": {"passed": True}}, WAIVED).faults == ["asks is listed, and does not fail"]


def test_a_case_that_a_short_run_leaves_out_need_neither_pass_nor_fail():
    differences = WAIVED | {"releases": {LATEST: {"passing": 12}}}
    omitted = dict.fromkeys(["asks", "pays"])
    verdict = judge(LATEST, PASSED | omitted, differences)
    assert (verdict.passed, verdict.failed, verdict.faults) == (10, {}, [])
    assert "only 0 of the release's 10 tests pass" in judge(LATEST, omitted, differences).faults[0]


def test_a_race_excuses_only_its_own_test_and_error_and_need_not_happen():
    racy = NONE | {"races": [{"cause": "It sleeps.", "error": "TimeoutError", "tests": {LATEST: ["asks"]}}]}
    timeout = failure() | {"error": "TimeoutError: no answer"}
    verdict = judge(LATEST, PASSED | {"asks": timeout, "pays": timeout}, racy)
    assert (verdict.excused, list(verdict.failed)) == ({"asks": "race: It sleeps."}, ["pays"])
    assert list(judge(LATEST, PASSED | {"asks": failure()}, racy).failed) == ["asks"]
    assert judge(LATEST, PASSED | {"asks": {"passed": True}}, racy).faults == []


def test_a_failure_counts_although_a_second_run_would_pass(monkeypatch):
    runs = iter([PASSED | {"file::pays": failure()}, PASSED | {"file::pays": {"passed": True}}])
    monkeypatch.setattr(command, "assemble", lambda release, folder: None)
    monkeypatch.setattr(command, "run", lambda folder, tests: next(runs))
    for table, entries in (NONE | {"releases": {LATEST: {"selected": [], "passing": 10}}}).items():
        monkeypatch.setitem(DIFFERENCES, table, entries)
    assert [command.check(LATEST), command.check(LATEST)] == [False, True]


@pytest.mark.parametrize("module", ["actonce", "actonce_crdt", "actonce.testing", "actonce.integrations", "langgraph"])
def test_a_missing_public_module_or_library_is_a_failure(module):
    assert list(judge(LATEST, PASSED | {"file": failure(module)}, NONE).failed) == ["file"]


def test_a_missing_internal_module_is_excused_while_most_tests_run():
    moved = {"file": failure("actonce.features.replay.matching")}
    verdict = judge(LATEST, PASSED | moved, NONE)
    assert (verdict.failed, verdict.faults) == ({}, [])
    assert "only 0 of the release's 10 tests pass" in judge(LATEST, moved, NONE).faults[0]


@pytest.mark.slow
def test_a_planted_change_is_caught_by_the_releases_own_test(bug_patch, monkeypatch, capsys):
    def assemble(release, folder, assemble=command.assemble):
        assemble(release, folder)
        with open(folder / "runtime/actonce/server/http/chats/agui_runs.py", "a") as file:
            file.write("\n_approves = lambda entry: True\n")

    old_release(LATEST)  # which skips without its source
    bug_patch.setattr(command, "assemble", assemble)
    one_file = {LATEST: {"selected": ["tests/simulation/chats/test_agui.py"], "passing": 1}}
    for table, entries in (NONE | {"releases": one_file}).items():  # a listed test that does not run would fail it too
        monkeypatch.setitem(DIFFERENCES, table, entries)
    with pytest.raises(SystemExit) as stopped:
        command.main([LATEST])
    assert stopped.value.code
    assert "FAILED tests/simulation/chats/test_agui.py::test_an_interrupt_takes_one_clear" in capsys.readouterr().out

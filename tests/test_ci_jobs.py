"""The scripts of `.ci/`, on jobs that do nothing."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from tests.plugins.costs import record_durations

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the scripts need Linux")
ROOT = Path(__file__).resolve().parents[1]
SCRIPT = """#!/usr/bin/env bash
source .ci/common.sh
install() { echo installing; }
breaks() { false; echo "went on"; }
job_bad() { once "bad setup" breaks; }
job_killed() { kill -KILL "$BASHPID"; }
job_good() { once setup install; may_skip "a check" sh -c "exit 75"; }
job_also_bad() { once "bad setup" breaks; echo "went on"; }
job_other() { once setup install; }
interrupt() {
    until grep --quiet --no-messages "last words" "$results/interrupted.log"; do :; done
    sh -c 'trap "exit 2" INT; kill -INT 0' # as pytest answers Ctrl-C
}
job_interrupted() { echo "last words"; [[ -z ${INTERRUPT:-} ]] || interrupt; }
run_jobs "$@"
"""


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.delenv("RECORD_DURATIONS", raising=False)  # the script that runs these tests may have it

    def run(*jobs, script=SCRIPT):
        """Return the exit status, the result of each job, and the whole output."""
        (tmp_path / "script").write_text(script)
        command = ["bash", tmp_path / "script", *jobs]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, start_new_session=True)
        results = dict(re.findall(r"^(\w+) +[-\d]+  (.+)$", done.stdout, re.MULTILINE))
        assert ("All checks that ran passed" in done.stdout) == (done.returncode == 0)
        return done.returncode, results, done.stdout + done.stderr

    return run


def test_named_jobs_share_their_setup(run):
    status, results, output = run("good", "other")
    assert (status, results) == (0, {"good": "ok", "other": "ok"})
    assert output.count("installing") == 1
    assert output.count("NOT RUN: a check") == 2


def test_without_names_all_jobs_run_in_their_order_and_each_failure_is_reported(run):
    status, results, output = run()
    assert status == 1
    assert re.findall(r"#### (\w+) began", output) == ["bad", "killed", "good", "also_bad", "other", "interrupted"]
    assert results["bad"] == results["also_bad"] == "FAILED in: bad setup (status 1)"
    assert results["good"] == results["other"] == "ok"
    assert "went on" not in output


@pytest.mark.parametrize("first_line", ["", "begin install; begin breaks"])
def test_a_step_that_began_early_gives_its_output_and_status_to_its_jobs(run, first_line):
    script = SCRIPT.replace("setup install", "setup finish install").replace('" breaks', '" finish breaks')
    script = script.replace("run_jobs", f"{first_line}\nrun_jobs")
    status, results, output = run("bad", "good", "also_bad", "other", script=script)
    assert status == 1
    assert results["bad"] == results["also_bad"] == "FAILED in: bad setup (status 1)"
    assert results["good"] == results["other"] == "ok"
    assert output.count("installing") == 1
    assert "went on" not in output


def test_a_job_without_a_result_fails_the_run(run):
    assert run("killed", "good")[:2] == (1, {"killed": "DID NOT FINISH", "good": "ok"})


def test_an_interrupted_job_shows_its_output_and_no_other_begins(run, monkeypatch):
    monkeypatch.setenv("INTERRUPT", "1")
    status, _, output = run("interrupted", "good")
    assert status == 130
    assert "last words" in output
    assert "good began" not in output


def test_an_unknown_job_is_refused(run):
    status, results, output = run("good", "god")
    assert (status, results) == (2, {})
    assert "There is no job 'god'" in output


@pytest.fixture
def resumable(tmp_path):
    """The script with kept results, for the files in `source`."""
    (tmp_path / "source").mkdir()
    (tmp_path / "source/code.py").write_text("old")
    return SCRIPT.replace("run_jobs", f"cd '{tmp_path}/source'\nkeep_results '{tmp_path}/kept'\nrun_jobs")


def test_a_resumed_run_begins_only_unfinished_jobs_and_keeps_a_failure(run, resumable, monkeypatch):
    jobs = ("bad", "good", "interrupted")
    monkeypatch.setenv("INTERRUPT", "1")
    run(*jobs, script=resumable)
    monkeypatch.delenv("INTERRUPT")
    status, results, output = run(*jobs, script=resumable.replace("false;", ""))
    assert re.findall(r"#### (\w+) began", output) == ["interrupted"]
    assert (status, results) == (1, {"bad": "FAILED in: bad setup (status 1)", "good": "ok", "interrupted": "ok"})
    assert "NOT RUN: a check" in output


def test_no_result_is_kept_for_changed_files(run, resumable, tmp_path):
    run("good", script=resumable)
    (tmp_path / "source/code.py").write_text("new")
    assert "good began" in run("good", script=resumable)[2]


def jobs_of(script):
    return sorted(re.findall(r"^job_(\w+)\(\)", (ROOT / ".ci" / script).read_text(), re.MULTILINE))


def with_fakes(script, fakes):
    """Return the text of a script of `.ci/` that installs nothing, and in which these lines replace its functions."""
    installs = "take_copy get_programs environment plain_environment full_environment conda_environment"
    lines = [f"{name}() {{ :; }}" for name in installs.split()]
    text = (ROOT / ".ci" / script).read_text().replace("${BASH_SOURCE[0]}", f".ci/{script}")
    return text.replace("\ntake_copy\n", "\n".join(["", *lines, fakes, "take_copy", ""]))


def test_a_failed_release_check_hides_no_later_job(run, tmp_path):
    fakes = f"""
        checkout='{tmp_path}' bin=$tools
        ln -s /bin/true "$bin/python"
        take_copy() {{ cd "$checkout"; }}
        project_trial() {{ :; }}
        pair_trial() {{ :; }}
        llama() {{ :; }}
        matrix() {{ false; }}
    """
    status, results, _ = run(script=with_fakes("release", fakes))
    assert status == 1
    assert results.pop("matrix").startswith("FAILED")
    assert results == {job: "ok" for job in jobs_of("release") if job != "matrix"}


EACH_KIND_OF_CASE = """
import pytest

@pytest.mark.parametrize("cost", ["cheap", "middling", "costly", "new"])
@pytest.mark.parametrize("python", ["any", pytest.param("system", marks=pytest.mark.system_python)])
@pytest.mark.parametrize("promise", ["none", pytest.param("kept", marks=pytest.mark.promise("It holds"))])
@pytest.mark.seeds(quick=[1], slow=[2], release=[3], soak=[4])
def test_seeded(seed, promise, python, cost): ...

@pytest.mark.soak
def test_long(): ...
"""
COSTS_S = {"cheap": 0.0, "middling": 2.0, "costly": 100.0}


@pytest.mark.slow
@pytest.mark.promise("Each case runs in the gate or in the release checks")
def test_each_case_runs_once_in_the_gate_or_the_release_checks_unless_the_search_replaces_it(run, tmp_path):
    """The scripts' own selections are collected from a suite that has each kind of case in each of our folders."""
    suite = tmp_path / "suite"
    folders = {"tests", *(f"tests/{file.relative_to(ROOT).parts[1]}" for file in ROOT.glob("tests/*/**/test_*.py"))}
    for folder in folders:
        (suite / folder).mkdir(parents=True, exist_ok=True)
        (suite / folder / "test_all.py").write_text(EACH_KIND_OF_CASE)
    (suite / "pytest.ini").write_text("[pytest]\naddopts = --import-mode=importlib\nmarkers =\n slow\n soak\n")
    fakes = f"""
        checkout='{tmp_path}'
        take_copy() {{ cd '{suite}'; }}
        marked() {{
            PYTHONPATH='{ROOT}' PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 '{sys.executable}' -P -m pytest \\
                -p xdist.plugin -p tests.conftest --collect-only --quiet -m "$@"
        }}
    """

    def collected(script, *jobs, more=""):
        status, _, output = run(*jobs, script=with_fakes(script, fakes + more))
        assert status == 0, output
        return re.findall(r"^tests/\S+::\S+", output, re.MULTILINE)

    cases = collected("run", "slow", more='job_slow() { marked "(soak or not soak) and not search"; }')
    seconds = {case: cpu_s for case in cases for cost, cpu_s in COSTS_S.items() if cost in case}
    record_durations(suite, seconds)
    gate = collected("run", "readme", "quick", "slow", more="job_readme() { marked sample; }")
    release = collected(
        "release", *re.findall(r"^job_(\w+).*beyond_the_gate", (ROOT / ".ci/release").read_text(), re.M)
    )
    assert sorted(gate + release) == sorted(cases)
    assert 0 < len(gate) < len(cases)


def test_each_search_has_fresh_seeds_and_spends_its_budget_despite_a_failure(tmp_path, monkeypatch):
    (tmp_path / "pytest").write_text('#!/bin/bash\necho "$@"\n[[ $* != *--seeds* ]]\n')
    (tmp_path / "pytest").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    first, second = (subprocess.run([ROOT / ".ci/search", "10"], capture_output=True, text=True) for _ in range(2))
    assert first.returncode == 1
    assert sum(map(int, re.findall(r"--budget (\d+)", first.stdout))) == 600
    assert re.findall(r"--seeds \S+", first.stdout) != re.findall(r"--seeds \S+", second.stdout)


@pytest.mark.parametrize(("script", "occasion"), [("run", "change"), ("release", "weekly")])
def test_the_workflow_runs_each_job_once(script, occasion):
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    commands = map(str.split, workflow["jobs"][occasion]["strategy"]["matrix"]["command"])
    assert sorted(job for name, *jobs in commands if name == script for job in jobs) == jobs_of(script)

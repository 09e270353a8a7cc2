"""The scripts of `.ci/`, on jobs that do nothing."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the scripts need Linux")
ROOT = Path(__file__).resolve().parents[1]
SCRIPT = """
source .ci/common.sh
source .ci/jobs.sh
install() { echo installing; }
breaks() { false; echo "went on"; }
job_good() { once setup install; may_skip "a check" sh -c "exit 75"; }
job_other() { once setup install; }
job_bad() { once "bad setup" breaks; }
job_also_bad() { once "bad setup" breaks; echo "went on"; }
job_killed() { kill -KILL "$BASHPID"; }
job_interrupted() { echo "last words"; kill $$; sleep 100; }
job_in_no_lane() { true; }
select_jobs "$@"
lane 0 bad killed good interrupted
lane 1 also_bad other
wait
"""


def run(*jobs, script=SCRIPT):
    """The exit status, the result of each job, and the whole output."""
    done = subprocess.run(["bash", "-c", script, "run", *jobs], cwd=ROOT, capture_output=True, text=True, check=False)
    results = dict(re.findall(r"^(\w+) +[-\d]+ +[-\d]+  (.+)$", done.stdout, re.MULTILINE))
    assert ("All checks that ran passed" in done.stdout) == (done.returncode == 0)
    return done.returncode, results, done.stdout + done.stderr


def test_named_jobs_share_their_setup():
    status, results, output = run("good", "other")
    assert (status, results) == (0, {"good": "ok", "other": "ok"})
    assert output.count("installing") == 1
    assert output.count("NOT RUN: a check") == 2


def test_without_names_all_jobs_run_and_each_failure_is_reported():
    status, results, output = run(script=SCRIPT.replace("kill $$; sleep 100;", ""))
    assert status == 1
    assert results["bad"] == results["also_bad"] == "FAILED in: bad setup (status 1)"
    assert results["good"] == results["other"] == "ok"
    assert "went on" not in output


def test_a_job_above_its_budget_is_named_and_passes():
    script = SCRIPT.replace("select_jobs", "budgets=([good]=-1 [other]=100)\nselect_jobs")
    status, _, output = run("good", "other", script=script)
    assert status == 0
    assert re.findall(r"OVER BUDGET: (\w+)", output) == ["good"]


@pytest.mark.parametrize("job", ["killed", "in_no_lane"])
def test_a_job_without_a_result_fails_the_run(job):
    assert run(job, "good")[:2] == (1, {job: "DID NOT FINISH", "good": "ok"})


def test_an_interrupted_job_shows_its_output():
    status, _, output = run("interrupted")
    assert status == 1
    assert "last words" in output


def test_an_unknown_job_is_refused():
    status, results, output = run("good", "god")
    assert (status, results) == (2, {})
    assert "There is no job 'god'" in output


@pytest.fixture
def resumable(tmp_path):
    """The script with kept results, for the files in `source`. The job `interrupted` ends only the first run."""
    (tmp_path / "source").mkdir()
    (tmp_path / "source/code.py").write_text("old")
    script = SCRIPT.replace("kill $$; sleep 100;", "if mkdir ../stopped; then kill $$; sleep 100; fi;")
    return script.replace("lane 0", f"cd '{tmp_path}/source'\nkeep_results '{tmp_path}/kept'\nlane 0")


def test_a_resumed_run_begins_only_unfinished_jobs_and_keeps_a_failure(resumable):
    jobs = ("bad", "good", "interrupted")
    run(*jobs, script=resumable)
    status, results, output = run(*jobs, script=resumable.replace("false;", ""))
    assert re.findall(r"#### (\w+) began", output) == ["interrupted"]
    assert (status, results) == (1, {"bad": "FAILED in: bad setup (status 1)", "good": "ok", "interrupted": "ok"})
    assert "NOT RUN: a check" in output


def test_no_result_is_kept_for_changed_files(resumable, tmp_path):
    run("good", script=resumable)
    (tmp_path / "source/code.py").write_text("new")
    assert "good began" in run("good", script=resumable)[2]


def jobs_of(script):
    return sorted(re.findall(r"^job_(\w+)\(\)", (ROOT / ".ci" / script).read_text(), re.MULTILINE))


def test_a_failed_release_check_hides_no_later_job(tmp_path):
    fakes = f"""
        checkout='{tmp_path}' bin=$tools
        ln -s /bin/true "$bin/python"
        take_copy() {{ cd "$checkout"; }}
        environment() {{ :; }}
        get_programs() {{ :; }}
        llama() {{ :; }}
        matrix() {{ false; }}
    """
    script = (ROOT / ".ci/release").read_text().replace("${BASH_SOURCE[0]}", ".ci/release")
    status, results, _ = run(script=script.replace("select_jobs", f"{fakes}select_jobs"))
    assert status == 1
    assert results.pop("matrix").startswith("FAILED")
    assert results == {job: "ok" for job in jobs_of("release") if job != "matrix"}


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

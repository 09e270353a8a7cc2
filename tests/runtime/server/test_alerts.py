"""The example alert rules, and a real replica's metrics, as Prometheus' own `promtool` judges them."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import httpx
import pytest
from tests.checkout import ROOT, headings
from tests.runtime.harness import Lab, run
from tests.runtime.server.scraping import scrape
from tests.simulation.cells.chatting import Chats
from tests.simulation.telemetry.metered import make_agent

from actonce import Replica

RULES = ROOT / "runtime/deploy/alerts.yml"
RUNBOOK = "runtime/docs/operations/runbook.md"
ALERTS = re.findall(r"- alert: (\w+)", RULES.read_text())
MEMBER = {'actonce_info{role="member"}': "1x90"}
FOLLOWER = {'actonce_info{role="follower"}': "1x90"}

CASES = {
    "ActonceTasksFailing": (
        {'actonce_tasks_finished_total{kind="k",outcome="failed"}': "0x78 1x10"},
        {'actonce_tasks_finished_total{kind="k",outcome="done"}': "0+1x90"},
    ),
    "ActonceDeadLetters": (
        {'actonce_mesh_dead_letters{kind="k",outcome="late"}': "1x90"},
        {'actonce_mesh_dead_letters{kind="k",outcome="cancelled"}': "1x90"},
    ),
    "ActonceEffectsInDoubt": ({"actonce_mesh_doubts": "1x90"}, {"actonce_mesh_doubts": "1x70 0x20"}),
    "ActoncePostsSkipped": ({"actonce_mesh_skipped_posts": "0x79 1x10"}, {"actonce_mesh_skipped_posts": "0x90"}),
    "ActonceScheduleBlocked": (
        {"actonce_mesh_blocked_schedules": "0x70 1x20"},
        {"actonce_mesh_blocked_schedules": "0x78 1x10"},
    ),
    "ActonceSinkFailing": (
        {'actonce_post_errors_total{sink="s"}': "0+1x90"},
        {'actonce_post_errors_total{sink="s"}': "0x78 5x10"},
    ),
    "ActonceWaitingOutOutage": (
        {'actonce_mesh_outage_tasks{kind="k"}': "3x90"},
        {'actonce_mesh_outage_tasks{kind="k"}': "0x78 3x10"},
    ),
    "ActonceQueueOld": (
        {'actonce_mesh_queue_age_seconds{kind="k"}': "0+60x90"},
        {'actonce_mesh_queue_age_seconds{kind="k"}': "0x78 900x10"},
    ),
    "ActonceTakeoversRecurring": ({"actonce_takeovers_total": "0+1x90"}, {"actonce_takeovers_total": "0x60 16x30"}),
    "ActonceMeshSplit": (
        {**MEMBER, "actonce_members": "1x90", 'actonce_info{instance="b",role="member"}': "1x90"},
        {
            **MEMBER,
            "actonce_members": "1x90",
            'actonce_info{instance="b",role="follower"}': "1x90",
            'actonce_members{instance="b"}': "0x90",
            'actonce_info{instance="d",role="member",cell="two"}': "1x90",
            'actonce_members{instance="d"}': "1x90",
        },
    ),
    "ActonceReplicaDown": ({"up": "1x10 0x80", "actonce_info": "1x10"}, {"up": "0x90"}),
    "ActonceCannotAct": ({**MEMBER, "actonce_may_act": "0x90"}, {**FOLLOWER, "actonce_may_act": "0x90"}),
    "ActonceDegraded": ({"actonce_degraded": "1x90"}, {"actonce_degraded": "0x75 1x15"}),
    "ActonceReplicationLag": (
        {'actonce_replication_lag_seconds{peer="b"}': "3x90"},
        {'actonce_replication_lag_seconds{peer="b"}': "0.2x90"},
    ),
    "ActonceEngineStalled": (
        {"actonce_engine_stall_seconds_total": "0x78 3x10"},
        {"actonce_engine_stall_seconds_total": "0x78 0.5x10"},
    ),
    "ActonceRefusingTasks": (
        {'actonce_admission_refused_total{limit="disk"}': "0x78 1x10"},
        {'actonce_admission_refused_total{limit="disk"}': "0x10 1x80"},
    ),
    "ActonceNearLimit": (
        {"actonce_admission_used": "90x90", "actonce_admission_allowed": "100x90"},
        {"actonce_admission_used": "70x90", "actonce_admission_allowed": "100x90"},
    ),
    "ActonceUnderReplicated": (
        {"actonce_mesh_under_replicated": "1x90"},
        {"actonce_mesh_under_replicated": "0x70 1x20"},
    ),
    "ActonceDataMissing": (
        {"actonce_blobs_missing": "1x90", "actonce_archive_complete": "0x90"},
        {"actonce_blobs_missing": "0x90", "actonce_archive_complete": "1x90"},
    ),
    "ActonceCellWithoutSlots": (
        {'actonce_info{cell="two"}': "1x90", "actonce_cell_hash_slots": "0x90"},
        {'actonce_info{cell="two"}': "1x90", "actonce_cell_hash_slots": "0x70 128x20"},
    ),
    "ActonceSplitUnfinished": (
        {'actonce_cell_split{phase="copying"}': "1x50 0x40", 'actonce_cell_split{phase="switched"}': "0x50 1x40"},
        {'actonce_cell_split{phase="copying"}': "0x50 1x40"},
    ),
    "ActonceSplitFrozen": (
        {'actonce_cell_split{phase="frozen"}': "0x70 1x20"},
        {'actonce_cell_split{phase="frozen"}': "0x79 1 0x10", 'actonce_cell_split{phase="copying"}': "1x79 0 1x10"},
    ),
    "ActonceDirectoryUnusable": (
        {"actonce_cell_directory_usable": "1x70 0x20"},
        {"actonce_cell_directory_usable": "1x78 0x10"},
    ),
    "ActonceCellUnreachable": (
        {'actonce_cell_unreachable{to="two"}': "0x70 1x20"},
        {'actonce_cell_unreachable{to="two"}': "0x79 1 0x10"},
    ),
    "ActonceErrandsWaiting": (
        {'actonce_cell_errands{to="two"}': "0x60 3x30"},
        {'actonce_cell_errands{to="two"}': "0x75 3x15"},
    ),
}
"""Alert -> series, a sample a minute, under which it fires in minute 80; and similar ones under which it does not."""


@pytest.fixture
def promtool():
    program = shutil.which("promtool")
    if program is None:
        if os.environ.get("CI") and not os.environ.get("ACTONCE_WITHOUT_PROMTOOL"):
            pytest.fail("promtool is not installed")
        pytest.skip("promtool is not installed")

    def check(*arguments, text=""):
        done = subprocess.run([program, *arguments], input=text, capture_output=True, text=True, timeout=200)
        assert done.returncode == 0, done.stdout + done.stderr

    return check


def test_every_alert_has_its_runbook_entry_and_its_test():
    links = re.findall(rf"{RUNBOOK}#(\w+)", RULES.read_text())
    assert links == [alert.lower() for alert in ALERTS]
    assert set(links) <= headings(ROOT / RUNBOOK)
    assert set(CASES) == set(ALERTS)


def test_rules_and_manual_name_the_metrics_that_exist():
    async def scenario():
        lab = Lab(make_agent(), "ab")
        cells = await Chats().begin("c", "d")
        await cells.split()
        return {name.partition("{")[0] for one in (await lab.form(), cells.engine("c")) for name in await scrape(one)}

    served = run(scenario)
    assert set(re.findall(r"actonce_\w+", RULES.read_text())) - {"actonce_docs"} <= served
    manual = (ROOT / "runtime/docs/reference/monitoring.md").read_text()
    families = {re.sub(r"^actonce_|_(bucket|sum|count)$", "", name) for name in served}
    assert [name for name in families if not re.search(rf"`{name}[`{{]", manual)] == []


@pytest.mark.slow
def test_promtool_accepts_the_rules(promtool):
    promtool("check", "rules", "--lint=all", "--lint-fatal", str(RULES))


def with_target(series):
    name, _, labels = series.removesuffix("}").partition("{")
    instance = "" if "instance=" in labels else 'instance="a",'
    return f'{name}{{job="bot",{instance}{labels}}}'


@pytest.mark.slow
def test_each_alert_fires_when_it_should(promtool, tmp_path: Path):
    tests = [
        {
            "name": f"{alert} {'fires' if fires else 'is silent'}",
            "interval": "1m",
            "input_series": [{"series": with_target(name), "values": values} for name, values in series.items()],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})',
                    "eval_time": "80m",
                    "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
                }
            ],
        }
        for alert, pair in CASES.items()
        for fires, series in zip((True, False), pair, strict=True)
    ]
    file = tmp_path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": tests}))
    promtool("test", "rules", str(file))


@pytest.mark.slow
@pytest.mark.anyio
async def test_promtool_accepts_the_metrics_of_a_real_replica(promtool, tmp_path):
    agent = make_agent()
    agent.quota("llm", limit=2, per="1m", tokens=100)
    async with (
        Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as a,
        Replica(agent, name="b", data=tmp_path / "b", listen="127.0.0.1:0", join=[a.address]) as b,
        httpx.AsyncClient(trust_env=False, timeout=60) as client,
    ):
        await b.settled()
        await (await b.submit("work", 0)).result(60)
        text = (await client.get(f"http://{b.address}/metrics")).text
    assert 'actonce_tasks_submitted_total{kind="work"} 1\n' in text
    promtool("check", "metrics", text=text)

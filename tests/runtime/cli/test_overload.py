"""Overload and a full disk, as HTTP clients and the command line meet them on a real process."""

import json
import resource
import shutil

import httpx
import pytest
from click.testing import CliRunner
from tests.processes import WAIT_S, replica_of
from tests.runtime.cli.agent_source import AGENT

from actonce.cli.main import commands

pytestmark = [pytest.mark.slow, pytest.mark.system_python]


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "bot.py").write_text(AGENT + 'agent.webhook("events", kind="wait", id_header="x-id")\n')
    return tmp_path


def connect(process):
    at = process.settled()
    return at, httpx.Client(base_url=f"http://{at}", trust_env=False, timeout=WAIT_S)


def test_too_many_open_tasks(folder):
    flag = folder / "flag"
    with replica_of(folder, "a", "--new", "--max-open-tasks", "1") as process:
        at, client = connect(process)
        with client:
            first = {"kind": "wait", "payload": str(flag), "key": "first"}
            assert client.post("/submit", json=first).status_code == 202
            for answer in (
                client.post("/submit", json={**first, "key": "second"}),
                client.post("/hook/events", json=str(flag), headers={"x-id": "1"}),
            ):
                assert (answer.status_code, answer.headers["retry-after"]) == (429, "1")
                assert answer.json()["limit"] == "open_tasks"
            assert client.post("/submit", json=first).status_code == 200
            metrics = client.get("/metrics").text
            assert "actonce_overloaded 1\n" in metrics
            assert 'actonce_admission_refused_total{limit="open_tasks"} 2\n' in metrics
        refused = CliRunner().invoke(commands, ["submit", "wait", json.dumps(str(flag)), "--at", at])
        assert refused.exit_code == 4
        assert "the limit is 1" in refused.stderr

        def release(sleep, seconds):
            flag.touch()

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("actonce.cli.submit.anyio.run", release)
            lines = f"{json.dumps(str(flag))}\n" * 3
            many = CliRunner().invoke(commands, ["submit", "wait", "-", "--lines", "--key", "k", "--at", at], lines)
        assert (many.exit_code, many.stdout) == (0, "wait/k-1 accepted\nwait/k-2 accepted\nwait/k-3 accepted\n")
        assert "overloaded, waiting" in many.stderr


def test_a_disk_below_its_reserve(folder):
    total_mib = shutil.disk_usage(folder).total >> 20
    with replica_of(folder, "a", "--new", "--disk-reserve", str(total_mib + 1)) as process:
        _, client = connect(process)
        with client:
            answer = client.post("/submit", json={"kind": "wait", "payload": "."})
            assert (answer.status_code, answer.headers["retry-after"], answer.json()["limit"]) == (503, "10", "disk")
            assert any(text.startswith("the disk has") for text in client.get("/status").json()["degraded"])


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="limits another process, which only Linux can")
def test_a_disk_that_fills_up_anyway_loses_nothing_acknowledged(folder):
    acknowledged = []
    with replica_of(folder, "a", "--new") as process:
        _, client = connect(process)
        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
        with client:
            for number in range(1_000):
                try:
                    answer = client.post("/submit", json={"kind": "wait", "payload": "./" * 1_000, "key": str(number)})
                except httpx.TransportError:
                    break
                if answer.status_code != 202:
                    break
                acknowledged.append(answer.json()["task"])
        status, _, errors = process.ended()
    assert 0 < len(acknowledged) < 1_000
    assert status == 1
    assert "journal" in errors
    assert "Traceback" not in errors
    with replica_of(folder, "a") as process:
        _, client = connect(process)
        with client:
            assert all(client.get(f"/result/{task}?wait=30").json()["ok"] for task in acknowledged)

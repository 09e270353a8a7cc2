"""Replicas for the browser tests."""

import shutil
from pathlib import Path

import httpx
from tests.processes import Replicas

WAIT_S = 90


class DashboardReplicas(Replicas):
    """Replicas of an agent in this folder. `dashboards` holds the address that each one printed."""

    def __init__(self, folder, agent="agent.py"):
        super().__init__(folder, TMPDIR=str(folder), UI_TEST_FOLDER=str(folder))
        self._headers = {}
        self.dashboards = {}
        shutil.copy(Path(__file__).with_name(agent), folder / "bot.py")

    def until_started(self, name):
        self.dashboards[name] = self.processes[name].event("dashboard")["url"]
        super().until_started(name)

    def use_token(self, token):
        self._headers = {"authorization": f"Bearer {token}"}

    def call(self, path, body=None, *, at="a"):
        response = httpx.request(
            "GET" if body is None else "POST",
            f"http://{self.addresses[at]}{path}",
            json=body,
            headers=self._headers,
            timeout=WAIT_S,
            trust_env=False,
        )
        assert response.is_success, response.text
        return response.json()

    def submit(self, kind, key, payload=None):
        return self.call("/submit", {"kind": kind, "key": key, "payload": payload})["task"]

    def result(self, task):
        return self.call(f"/result/{task}?wait=60")["result"]

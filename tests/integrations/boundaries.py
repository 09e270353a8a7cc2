"""Three real replicas of an agent, of which the owner of a task is killed with SIGKILL at a call boundary.

    with ModelServer(script) as server, Mesh(AGENT_FILE, tmp_path, server, preload=["langchain_openai"]) as mesh:
        for boundary in ["model 1", "search", "model 2", "reply"]:
            result, counts = mesh.run("chat", payload, kill_at=boundary)
            assert counts == Counter(["model 1", "search", "model 2", "reply", boundary])

The kill comes when the named call reaches the server. Every earlier call has then finished and must not repeat; the
named one has not. The agent's model client and `report` find the server through the environment.
"""

import contextlib
import json
import os
import queue
import signal
import subprocess
import sys
import threading

from tests.integrations.model_server import NO_TELEMETRY, WAIT_S
from tests.release.program import CURRENT, ROOT

from actonce import SyncClient

NAMES = ("a", "b", "c")


class Mesh(contextlib.ExitStack):
    """Replicas of `agent` in `agent_file`, with their data in `folder`. Slow imports go into `preload`."""

    def __init__(self, agent_file, folder, server, *, preload=(), environment=None):
        super().__init__()
        self.server = server
        self.addresses = {}
        self.client = None
        self._agent_file = agent_file
        self._folder = folder
        self._preload = preload
        self._environment = environment or {}
        self._pids = {}
        self._readers = {}

    def __enter__(self):
        environment = CURRENT.environment(**NO_TELEMETRY, **self._environment)
        environment["PYTHONPATH"] += os.pathsep + str(ROOT)
        self._forks = self.enter_context(
            subprocess.Popen(
                [sys.executable, "-m", "tests.integrations.fork_server", *self._preload],
                cwd=self._folder,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                start_new_session=True,
            )
        )
        self.callback(os.killpg, self._forks.pid, signal.SIGKILL)
        try:
            for name in NAMES:
                self.start(name)
            self.client = self.enter_context(SyncClient(list(self.addresses.values())))
        except BaseException:
            self.close()
            raise
        return self

    def start(self, name):
        """Returns once the replica has caught up. One that was killed gets its data and its address again."""
        output = self._folder / f"{name}.out"
        output.unlink(missing_ok=True)
        os.mkfifo(output)
        joining = [f"--join={address}" for other, address in self.addresses.items() if other != name] or ["--new"]
        listen = self.addresses.get(name, "127.0.0.1:0")
        arguments = ["run", f"{self._agent_file}:agent", f"--name={name}", f"--data={name}", f"--listen={listen}"]
        order = {
            "arguments": [*arguments, *joining, "--json"],
            "environment": self.server.environment(name),
            "output": str(output),
        }
        print(json.dumps(order), file=self._forks.stdin, flush=True)
        self._pids[name] = int(self._forks.stdout.readline())
        lines = queue.SimpleQueue()
        self._readers[name] = threading.Thread(target=_read_lines, args=(output, lines), daemon=True)
        self._readers[name].start()
        self.addresses[name] = json.loads(_line_with('"listening"', lines))["address"]
        _line_with('"settled"', lines)

    def kill(self, name):
        os.kill(self._pids.pop(name), signal.SIGKILL)
        self._readers.pop(name).join(WAIT_S)

    def kill_at(self, hold):
        """Kill the replica that makes this held call, and return its name."""
        name = hold.wait().caller
        self.kill(name)
        hold.drop()
        return name

    def restart_killed(self):
        for name in NAMES:
            if name not in self._pids:
                self.start(name)

    def run(self, kind, payload, *, kill_at=None, **terms):
        """Run one task on three live replicas. Returns its result, and the counts of the calls that it made.

        There is one kill for each task, because a task whose process keeps dying is quarantined.
        """
        self.restart_killed()
        since = len(self.server.calls)
        hold = None if kill_at is None else self.server.hold(kill_at)
        handle = self.client.submit(kind, payload, **terms)
        if hold is not None:
            self.kill_at(hold)
        return handle.result(WAIT_S), self.server.counts(since)


def _read_lines(path, lines):
    with open(path) as output:
        for line in output:
            lines.put(line)
    lines.put(None)


def _line_with(text, lines):
    while (line := lines.get(timeout=WAIT_S)) is not None:
        if text in line:
            return line
    raise AssertionError(f"the replica exited before it printed {text}")

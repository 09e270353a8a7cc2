"""Three real replicas of an agent, of which the owner of a task is killed with SIGKILL at a call boundary.

    with ModelServer(script) as server, Mesh(AGENT_FILE, tmp_path, server) as mesh:
        for boundary in ["model 1", "search", "model 2", "reply"]:
            result, counts = mesh.run("chat", payload, kill_at=boundary)
            assert counts == Counter(["model 1", "search", "model 2", "reply", boundary])

The kill comes when the named call reaches the server. Every earlier call has then finished and must not repeat; the
named one has not. The agent's model client and `report` find the server through the environment.

A framework takes seconds to import, so name its modules in the test's mark `preloads`.
"""

import contextlib
import os

from tests.integrations.model_server import NO_TELEMETRY, WAIT_S
from tests.processes import Process
from tests.release.program import CURRENT, ROOT

from actonce import SyncClient
from actonce.cli.client import Client, part

NAMES = ("a", "b", "c")


class Mesh(contextlib.ExitStack):
    """Replicas of `agent` in `agent_file`, with their data and logs in `folder`."""

    def __init__(self, agent_file, folder, server):
        super().__init__()
        self.server = server
        self.addresses = {}
        self.client = None
        self._agent_file = agent_file
        self._folder = folder
        self._running = {}

    def __enter__(self):
        try:
            for name in NAMES:
                self.start(name)
            for name in NAMES:  # until then, the first replica is the only voter
                self._until(name, "three voters", "/status", lambda status: not status["roster"]["indispensable"])
            self.client = self.enter_context(SyncClient(list(self.addresses.values())))
        except BaseException:
            self.close()
            raise
        return self

    def start(self, name):
        """Returns once the replica has caught up. One that was killed gets its data and its address again."""
        joining = [f"--join={address}" for other, address in self.addresses.items() if other != name] or ["--new"]
        listen = self.addresses.get(name, "127.0.0.1:0")
        arguments = ["run", f"{self._agent_file}:agent", f"--name={name}", f"--data={name}", f"--listen={listen}"]
        arguments += [*joining, "--json"]
        environment = CURRENT.environment(**NO_TELEMETRY | self.server.environment(name))
        environment["PYTHONPATH"] += os.pathsep + str(ROOT)
        process = Process(self._folder, *arguments, command=CURRENT.command, environment=environment)
        self._running[name] = self.enter_context(process)
        self.addresses[name] = process.settled()

    def kill(self, name):
        self._running.pop(name).kill()

    def kill_at(self, hold):
        """Kill the replica that makes this held call, and return its name."""
        name = hold.wait().caller
        self.kill(name)
        hold.drop()
        return name

    def restart_killed(self):
        for name in NAMES:
            if name not in self._running:
                self.start(name)

    def run(self, kind, payload, *, kill_at=None, confirms=None, **terms):
        """Run one task on three live replicas. Returns its result, and the counts of the calls that it made.

        There is one kill for each task, because a task whose process keeps dying is quarantined. `confirms` is the
        result that an operator gives for an effect in doubt.
        """
        since = len(self.server.calls)
        handle = self.submit(kind, payload, kill_at=kill_at, **terms)
        if confirms is not None:
            self.confirm(confirms)
        return handle.result(WAIT_S), self.server.counts(since)

    def submit(self, kind, payload, *, kill_at=None, **terms):
        """As `run`, but return the task's handle right after the kill."""
        self.restart_killed()
        hold = None if kill_at is None else self.server.hold(kill_at)
        handle = self.client.submit(kind, payload, **terms)
        if hold is not None:
            self.kill_at(hold)
        return handle

    def doubt(self):
        """Wait until an effect is in doubt, and return its key."""
        (row,) = self._until(min(self._running), "a doubt", "/doubts", lambda rows: rows)
        return row["effect"]

    def confirm(self, result=None):
        """Wait until an effect is in doubt, and say as an operator that it has happened with this result."""
        operator = Client(self.addresses[min(self._running)], None)
        operator.post(f"/doubts/{part(self.doubt())}", {"answer": "posted", "result": result})

    def _until(self, name, what, path, condition):
        """Poll a path of a replica, and return the first true value that `condition` makes of the answer."""
        operator = Client(self.addresses[name], None)
        return self._running[name].until(what, lambda: condition(operator.get(path)), WAIT_S)

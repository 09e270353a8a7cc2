"""Replicas of a fixture's agent as real processes on the loopback interface, driven through the CLI and HTTP only."""

import http.client
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import tarfile
import threading
import time
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import quote

from tests.release.program import CURRENT

from actonce.lab.processes import free_port

HERE = Path(__file__).resolve().parent
FORMATS = sorted(HERE.glob("format-*"))
"""One folder of fixtures for each released format of stored data."""
RELEASE_0_2 = HERE / "release-0.2.0"
"""What that release added within format 2. Its agent needs the three frameworks."""
RELEASE_0_3 = HERE / "release-0.3.0"
"""The same for that release and format 3. Its agent imports that of 0.2.0 as `earlier`."""
RELEASE_0_4 = HERE / "release-0.4.0"
"""The same for that release and format 4. Its agent also imports that of 0.3.0 as `previous`."""
RELEASE_0_5 = HERE / "release-0.5.0"
"""The same for that release and format 5. Its agent also imports that of 0.4.0 as `fourth`."""
RELEASE_0_6 = HERE / "release-0.6.0"
"""What that release added within format 5. Its agent imports no other."""
RELEASE_0_7 = HERE / "release-0.7.0"
"""The same for that release and format 6."""
RELEASE_0_8 = HERE / "release-0.8.0"
"""What that release added within format 6. Its agent needs the three frameworks."""
RELEASE_0_9 = HERE / "release-0.9.0"
"""The data of that release in format 7, the names and examples of its user docs, and an agent for rolling upgrades."""
RELEASE_FOLDERS = sorted(HERE.glob("release-*"))
NAMES = ("a", "b", "c")
MEMORY = ("register", "expiring", "counter", "set", "map", "list", "text", "answered")
LARGE_VALUE = "blob " * 3400
"""Just above the size at which a value becomes a blob."""
HOUR_S = 3600
WAIT_S = 90
POLL_S = 0.1
LINGER_S = 2
STOPS_MAX = 3


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as a replica does: TIME_WAIT is no obstacle
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def table(rows, key, *fields):
    return {row[key]: {field: row[field] for field in fields} for row in rows}


class Rig:
    """Up to three replicas of `fixtures/agent.py`, with their data and logs in `folder`."""

    target = "agent.py:agent"

    def __init__(self, *, fixtures, folder):
        self.fixtures = fixtures
        self.folder = folder
        self.processes = {}
        self.ports = {name: free_port() for name in NAMES}
        self.variables = {}
        """For the environment of every replica and command."""
        self.token = None
        """For requests that name no token."""
        self.copy_program()
        (folder / "trace").touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        for log in sorted(self.folder.glob("*.log")):  # pytest shows them if the test failed
            print(f"--- {log.name}\n{log.read_text()[-3000:]}")

    def copy_program(self):
        shutil.copy(self.fixtures / "agent.py", self.folder)

    def address(self, name):
        return f"127.0.0.1:{self.ports[name]}"

    def set_clock(self, unix_s):
        """Let later processes go on from this time, since daily counts and approval cards last only a day."""
        clock = self.folder / "clock"  # outside the checkout: no fork server
        shutil.copytree(RELEASE_0_7 / "clock", clock, dirs_exist_ok=True)
        self.variables["PYTHONPATH"] = os.pathsep.join([*CURRENT.roots.values(), str(clock)])
        self.variables["CLOCK_SHIFT_S"] = str(int(unix_s - time.time()))

    def unpack_data(self, name="data"):
        [file] = self.fixtures.glob(f"{name}.tar.*")
        with tarfile.open(file) as archive:
            archive.extractall(self.folder)

    def kill(self):
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
        self.processes.clear()

    def stop(self, name):
        self.processes[name].terminate()
        assert self.processes[name].wait(WAIT_S) == 0
        del self.processes[name]

    def stop_all(self):
        for process in self.processes.values():
            process.terminate()
        for name in list(self.processes):
            assert self.processes[name].wait(WAIT_S) == 0
            del self.processes[name]

    def start(self, name, *flags, join=(), program=CURRENT, **variables):
        """No replica advertises an address, so the journals hold none that a later run would dial.

        `--new` cannot go with `--join`, so the replica that gets it waits for the others to dial it.
        """
        peers = [] if "--new" in flags else [other for other in join if other != name]
        command = [
            *program.command,
            "run",
            self.target,
            f"--name={name}",
            f"--data={name}",
            "--forget-after=7300d",
            f"--listen=127.0.0.1:{self.ports[name]}",
            "--advertise=",
            *flags,
            *(f"--join=127.0.0.1:{self.ports[other]}" for other in peers),
        ]
        self.spawn(name, command, program.environment(**self.variables | variables))

    def spawn(self, name, command, environment):
        with open(self.folder / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)

    def cli(self, *arguments, program=CURRENT, status=0):
        done = subprocess.run(
            [*program.command, *arguments],
            cwd=self.folder,
            env=program.environment(**self.variables),
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )
        assert done.returncode == status, f"actonce {' '.join(arguments)}: {done.stderr.strip()}"
        return done.stdout

    @contextmanager
    def request(self, name, method, path, body=None, *, token=None, headers=None):
        """The response, with its body still unread."""
        content_type = "application/cloudevents+json" if path.startswith("/hook/") else "application/json"
        headers = {"Content-Type": content_type, **(headers or {})}
        if token := token or self.token:
            headers["Authorization"] = f"Bearer {token}"
        with closing(http.client.HTTPConnection("127.0.0.1", self.ports[name], timeout=30)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def call(self, name, path, body=None, *, token=None):
        """The status and body of the response; status 0 if there is none. A request with a body is a POST."""
        try:
            with self.request(name, "GET" if body is None else "POST", path, body, token=token) as response:
                text = response.read().decode()
        except OSError, http.client.HTTPException:
            return 0, None
        return response.status, json.loads(text) if "json" in response.getheader("Content-Type", "") else text

    def get(self, name, path):
        status, body = self.call(name, path)
        return body if status == 200 else None

    def post(self, name, path, body):
        status, response = self.call(name, path, body)
        assert status in (200, 202), f"POST {path}: {status} {response}"
        return response

    def submit(self, task, payload=None, at="a", **terms):
        kind, key = task.split("/")
        return self.post(at, "/submit", {"kind": kind, "key": key, "payload": payload, **terms})

    def outcome(self, task):
        """Wait until every replica has the outcome of the task, and return it."""
        for name in self.processes:
            found = self.until(f"the outcome of {task}", lambda name=name: self.get(name, f"/result/{task}"))
        return found

    def run_advised_command(self, text, *answer):
        """Run the first command in an error or an explanation, as it is printed, and return its arguments."""
        command = re.search(r"`actonce (.+?)`", text)[1]
        self.cli(*shlex.split(command), *answer, f"--at={self.address('a')}")
        return command

    def finish(self, task):
        """Return the result of a task. Whenever it stops, run the command that its error advises."""
        errors = []
        while not (outcome := self.outcome(task))["ok"]:
            errors.append(outcome["result"])
            assert len(errors) <= STOPS_MAX, errors
            self.run_advised_command(outcome["result"])
            self.until("the retry", lambda: all(self.get(at, f"/result/{task}") != outcome for at in self.processes))
        return outcome["result"]

    @contextmanager
    def confirming_after_restore(self):
        """Act as an operator who knows that nothing has happened since the backup.

        The next side effect of each task that was open then is in doubt, because it may have followed the backup.
        """

        def confirm():
            while not stopping.wait(3 * POLL_S):
                for name in set(self.processes) & set(NAMES):
                    for row in self.get(name, "/doubts") or ():
                        if "restored from a backup" in str(row) and row["effect"] not in confirmed:
                            status, _ = self.call(name, f"/doubts/{quote(row['effect'])}", {"answer": "resend"})
                            confirmed.update([row["effect"]] if status == 200 else [])

        stopping, confirmed = threading.Event(), set()
        operator = threading.Thread(target=confirm)
        operator.start()
        try:
            yield
        finally:
            stopping.set()
            operator.join()

    def until(self, what, condition):
        deadline = time.monotonic() + WAIT_S
        while not (found := condition()):
            for name, process in self.processes.items():
                assert process.poll() is None, f"replica {name} exited with status {process.returncode}"
            assert time.monotonic() < deadline, f"timed out waiting for {what}"
            time.sleep(POLL_S)
        return found

    def linger(self):
        """Give the replicas time for what no event announces, such as an action that they would wrongly repeat."""
        time.sleep(LINGER_S)

    def wait_for_route(self, path):
        self.until(path, lambda: all(self.get(name, path) for name in self.processes))

    def wait_for_equal_digests(self):
        def digests():
            return {self.get(name, "/status")["document"]["digest"] for name in self.processes}

        self.until("equal digests", lambda: len(digests()) == 1)

    def trace(self):
        """One line for each handler run, step, poll and post of the agent."""
        return (self.folder / "trace").read_text().splitlines()

    def facts(self, name):
        """What a replica reports of its data, without prose and without what depends on which replicas are up."""
        tasks = table(self.get(name, "/tasks?limit=1000"), "task", "state", "result", "submitted", "retries")
        for task, row in tasks.items():
            row["payload"] = self.get(name, f"/explain/{task}")["payload"]
            if row["state"] in ("open", "running", "waiting", "held"):
                row["state"] = "not over"
        return {
            "tasks": tasks,
            "posts": table(self.get(name, "/posts?limit=1000"), "effect", "state", "sink", "body", "by", "receipt"),
            "doubts": sorted(row["effect"] for row in self.get(name, "/doubts")),
            "dead": sorted(row["task"] for row in self.get(name, "/dead")),
            "memory": {key: (self.get(name, f"/memory/{key}") or {}).get("value") for key in MEMORY},
            "orders": [{key: row[key] for key in ("mode", "reason")} for row in self.get(name, "/control")],
            "roster": table(self.get(name, "/roster")["voters"], "name", "journal"),
            "marks": table(self.get(name, "/schedules"), "schedule", "settled_up_to"),
            "quota": table(self.get(name, "/quota")["limits"], "limit", "held", "spent"),
        }

    def facts_of_each_folder(self, *, made_at):
        """Open each stored folder without peers, with the clock of the day on which it was written."""
        self.unpack_data()
        facts = {}
        for name in NAMES:  # one at a time: after 30 s a replica goes on alone, and changes its data
            self.start(name, KIT_CLOCK=str(made_at + 5))
            self.wait_for_route("/status")
            facts[name] = self.facts(name)
        return facts

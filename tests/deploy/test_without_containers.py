"""Runs the commands of "Deploy without containers" in the project's README. Only the ports are replaced, by free ones.

The checkout and this environment stand for the installation, and one file for the built page.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from tests.deploy.tools import program
from tests.docs.pages import blocks, commands
from tests.docs.web_app import add_tool
from tests.marks import require
from tests.processes import SOURCES, WAIT_S

from actonce.cli.main import commands as command_line
from actonce.lab.processes import Child, free_port

from .deployments import STARTER
from .origins import bare_environment, run

GUIDE = STARTER / "README.md"
SECTION = GUIDE.read_text(encoding="utf-8").partition("\n## Deploy without containers\n")[2]
CONSOLE = re.compile(r"```console\n(.*?)```", re.DOTALL)  # also in a list, where it is indented
COMMANDS = [line.strip() for block in CONSOLE.findall(SECTION) for line in commands(block)]
PORTS = {"a": "7420", "b": "7421", "c": "7422", "backend": "8000", "shop": "8001", "caddy": "8080"}
PAGE = "<title>Assistant</title>"


def guide_command(text):
    return next(line for line in COMMANDS if text in line)


class Host(contextlib.ExitStack):
    """The folder into which the release is unpacked, with the processes that run there."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.processes = {}
        self._ports = {port: str(free_port()) for port in PORTS.values()}
        self._environment = bare_environment() | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": os.pathsep.join(SOURCES),
            "XDG_DATA_HOME": str(folder),
            "XDG_CONFIG_HOME": str(folder),
        }

    def with_free_ports(self, text):
        return re.sub("|".join(self._ports), lambda found: self._ports[found[0]], text)

    def url(self, name):
        return f"http://127.0.0.1:{self._ports[PORTS[name]]}"

    def run(self, command):
        return run(*self._in_terminal(command), cwd=self.folder, environment=self._environment)

    def shell(self, command):
        """Run a command that has redirections, and return its status and what it has printed."""
        words = self._in_terminal(command)
        done = subprocess.run(words, cwd=self.folder, env=self._environment, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    def start(self, name, command):
        process = self.processes[name] = Child(name, self.folder / f"{name}.log", self._environment)
        self.callback(lambda: print(f"--- {name}\n{process.tail()}"))  # pytest shows it if the test failed
        self.callback(process.close)
        process.start(self._in_terminal(command), cwd=self.folder)

    def start_replica(self, name):
        self.start(name, guide_command(f"--name {name}"))

    def until_it_serves(self, name, path="/readyz", status=200):
        def serves():
            with contextlib.suppress(httpx.TransportError):
                answer = httpx.get(self.url(name) + path, trust_env=False, timeout=WAIT_S)
                return answer.status_code == status

        self.processes[name].until(path, serves, WAIT_S)

    def _in_terminal(self, command):
        return ["sh", "-c", f"{guide_command('set -a')} && exec {self.with_free_ports(command)}"]


def install(host, project):
    (project / "web" / "dist").mkdir()
    (project / "web" / "dist" / "index.html").write_text(PAGE)
    run("sh", "-c", f"{guide_command('tar czf')} && {guide_command('openssl')}", cwd=project)
    (host.folder / ".venv" / "bin").mkdir(parents=True)
    (host.folder / ".venv" / "bin" / "activate").touch()
    for file in (project.parent / "release.tar.gz", project.parent / "agent.secret", project / ".env"):
        shutil.copy(file, host.folder)
    run("sh", "-c", guide_command("tar xzf"), cwd=host.folder)
    (settings,) = (block for language, block in blocks(GUIDE) if language == "ini")
    with (host.folder / ".env").open("a") as file:
        file.write(host.with_free_ports(settings))


def until_the_turn_is(state, host, page):
    """Returns the chat's only turn."""

    def turn():
        answer = page.get("/chat/reply/dinner")
        return answer.is_success and next((one for one in answer.json()["turns"] if one["state"] == state), None)

    return host.processes["caddy"].until(f"a turn that is {state}", turn, WAIT_S)


def approve_and_find_one_booking(task, host, page):
    approval = {"task": task, "name": "approval", "value": True}
    host.processes["caddy"].until("the approval", lambda: page.post("/signal", json=approval).is_success, WAIT_S)
    assert "A table for 4 is booked." in until_the_turn_is("done", host, page)["answer"]
    assert [json.loads(line)["body"]["table_for"] for line in host.run("python -m shop").splitlines()] == [4]


@pytest.mark.soak
def test_a_booking_outlasts_a_deploy_a_lost_disk_and_a_restore_without_containers(tmp_path):
    program("caddy")
    for library in ("fastapi", "openai", "uvicorn"):
        require(library)
    project = tmp_path / "my-app"
    assert CliRunner().invoke(command_line, ["init", "--web", str(project)]).exit_code == 0
    add_tool(project)

    with Host(tmp_path / "host") as host:
        install(host, project)
        for name, text in (("shop", "shop:app"), ("backend", "app.backend"), ("caddy", "caddy run")):
            host.start(name, guide_command(text))
        for name in "abc":
            host.start_replica(name)
        for name in "abc":
            host.until_it_serves(name)
        host.until_it_serves("shop", "/health")
        host.until_it_serves("caddy", "/chat/reply", 401)

        page = host.enter_context(httpx.Client(base_url=host.url("caddy"), trust_env=False, timeout=WAIT_S))
        assert page.get("/").text == PAGE
        page.headers["Authorization"] = f"Bearer {page.post('/api/token').raise_for_status().json()['token']}"
        task = page.post("/chat/reply/dinner", json={"text": "Book a table for 4"}).raise_for_status().json()["task"]
        until_the_turn_is("waiting", host, page)
        assert task in host.run(guide_command("actonce tasks"))

        host.run(guide_command("journal backup"))
        host.run(guide_command("shop save"))

        host.run(guide_command("actonce check"))
        assert host.processes["a"].stop(WAIT_S) == 0
        host.start_replica("a")
        host.until_it_serves("a")
        assert "ready" in host.run(guide_command("healthcheck --at 127.0.0.1:7420"))

        host.processes["c"].kill()
        shutil.rmtree(host.folder / "actonce-data" / "c")
        host.start_replica("c")
        host.until_it_serves("c")
        assert "retired c" in host.run(guide_command("actonce retire"))

        host.processes["b"].kill()  # the new c must now make the majority
        approve_and_find_one_booking(task, host, page)

        (backup,) = host.folder.glob("backup-*")
        restore = re.sub(r"backup-\S+", backup.name, guide_command("journal import"))
        status, output = host.shell(restore)
        assert status == 1
        assert "is not empty" in output
        for name in "ac":
            host.processes[name].kill()
        shutil.rmtree(host.folder / "actonce-data")
        host.run(restore)
        host.run(guide_command("shop restore"))
        host.run(guide_command("RESTORED_AT"))
        for name in "abc":
            host.start_replica(name)
        for name in "abc":
            host.until_it_serves(name)
        until_the_turn_is("waiting", host, page)
        approve_and_find_one_booking(task, host, page)

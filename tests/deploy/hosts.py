"""A host on which the web project's scripts run, with processes for containers, and a guest of its app."""

import contextlib
import json
import re
import sqlite3

import httpx
from click.testing import CliRunner
from dotenv import dotenv_values
from tests.lab.project.hosting import Image
from tests.processes import WAIT_S

from actonce.cli.main import commands

from .origins import run
from .script import run_script
from .stack import Stack


class Host(Stack):
    """A machine with a clone of the project, and with no volume and no .env yet. It does what Compose would.

    `front` is the replica that the guest and the operator talk to.
    """

    def __init__(self, project, image, front):
        super().__init__(project, project.parent / "volumes")
        self.project = project
        self.image = image
        self.front = front

    def script(self, name, *arguments):
        """Runs in the folder above the project, as a relative path may be given from anywhere."""
        return run_script(f"{self.project.name}/{name}", arguments, self, cwd=self.project.parent)

    def succeeds(self, name, *arguments):
        done = self.script(name, *arguments)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def build(self):
        self.variables = dotenv_values(self.project / ".env")

    def health(self, service):
        return "healthy" if service in self.processes and self.processes[service].is_running else ""

    def up(self, services, *, recreate):
        assert not services, "nothing runs, so all start together"
        for name in self.apps:
            self.start(name, self.image)
        for name in self.apps:
            self.until("readiness", lambda name=name: self.is_ready(name))

    def stop(self):
        for process in self.processes.values():
            process.close()

    def container(self, service, arguments):
        return super().container(service, self.image, arguments)

    def until(self, what, condition):
        return self.processes[self.front].until(what, condition, WAIT_S)

    def actonce(self, *arguments):
        options = [f"--at={self.address(self.front)}", f"--secret-file={self.volume('secrets')}/agent"]
        result = CliRunner().invoke(commands, [*arguments, *options])
        assert result.exit_code == 0, result.output
        return result.stdout

    def items(self):
        with contextlib.closing(sqlite3.connect(self.volume("orders") / "shop.db")) as shop:
            return [json.loads(body)["item"] for (body,) in shop.execute("SELECT body FROM orders ORDER BY id")]


def new_host(folder, front, *, has_shop=True):
    """Make a host whose project runs on the checkout, and has no page."""
    project = folder / "project"
    assert CliRunner().invoke(commands, ["init", "--web", str(project)]).exit_code == 0
    (project / "web" / "dist").mkdir()
    if not has_shop:
        (command,) = re.findall(r"^rm shop.*", (project / "README.md").read_text(), re.MULTILINE)
        run(*command.split(), cwd=project)
    return Host(project, Image(project, folder / "image"), front)


class Guest:
    """The same visitor on every host, by their cookie."""

    def __init__(self, host):
        self._host = host

    def request(self, method, path, body=None):
        options = {"timeout": WAIT_S, "trust_env": False, "verify": False}
        backend, replica = (f"http://{self._host.address(name)}" for name in ("backend", self._host.front))
        minted = httpx.post(f"{backend}/api/token", headers={"Cookie": f"guest={'7' * 64}"}, **options)
        headers = {"Authorization": f"Bearer {minted.raise_for_status().json()['token']}"}
        return httpx.request(method, replica + path, json=body, headers=headers, **options).raise_for_status()

    def messages(self, chat):
        return self.request("GET", f"/ai-sdk/reply/{chat}/messages").json()["messages"]

    def text(self, chat):
        return json.dumps(self.messages(chat))

    def say(self, chat, text, *files):
        message = {"id": "1", "role": "user", "parts": [{"type": "text", "text": text}, *files]}
        self.request("POST", "/ai-sdk/reply", {"id": chat, "messages": [message]})

    def asking_task(self, chat):
        waiting = json.loads(self._host.actonce("tasks", "--waiting-for=signal", "--json"))
        (task,) = (one["task"] for one in waiting if chat in json.dumps(one))
        return task

    def approve(self, chat):
        """Does not wait for the answer."""
        self.request("POST", "/signal", {"task": self.asking_task(chat), "name": "approval", "value": True})

    def buy(self, chat):
        self.approve(chat)
        self._host.until("the order", lambda: "is ordered" in self.text(chat))

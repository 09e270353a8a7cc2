"""The web servers of howto/client.md under gunicorn and uvicorn: no deploy doubles a schedule."""

import os
import re
import sys
from collections import defaultdict
from contextlib import suppress

import httpx
import pytest
from tests.docs.web_servers import embedding_app, program
from tests.marks import require
from tests.processes import WAIT_S, Process, Replicas

from actonce.lab.processes import free_port

pytestmark = pytest.mark.soak

JOIN = "127.0.0.1:7420,127.0.0.1:7421,127.0.0.1:7422"
BOT = """
import os
from actonce import Agent

agent = Agent("helper")

def note(line):
    with open(os.environ["NOTES"], "a") as notes:
        print(line, file=notes)

@agent.task("reply")
def reply(ctx, text):
    ctx.effect("note", note, text)
    return f"You said: {text}"

@agent.every("1s")
def tick(ctx, occurrence):
    ctx.effect("note", note, occurrence["slot"])
"""
WSGI = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application

settings.configure(ROOT_URLCONF="app", ALLOWED_HOSTS=["127.0.0.1"])
application = get_wsgi_application()
import app
"""


class Site(Replicas):
    """A folder with the agent and a web app of the page. Free ports take the place of the page's."""

    def __init__(self, folder, code):
        super().__init__(folder, NOTES=os.environ["NOTES"])
        self.ports = defaultdict(free_port)
        (folder / "mysite").mkdir(parents=True)
        for name, text in {"bot.py": BOT, "app.py": self.local(code), "mysite/wsgi.py": WSGI}.items():
            (folder / name).write_text(text)

    def local(self, text):
        return re.sub(r"742\d", lambda port: str(self.ports[port[0]]), text)

    def run_replicas(self, names, *options):
        for name in names:
            line = f"run bot.py:agent --name {name} --listen 127.0.0.1:742{'abcd'.index(name)} --join {JOIN}"
            self.run([*self.local(line).split(), *options], waits=False)
        for name in names:
            self.until_started(name)

    def serve(self, line):
        port = free_port()
        words = line.format(port=port).split()
        server = self.enter_context(
            Process(self.folder, *words, command=(sys.executable, "-m"), environment=os.environ)
        )
        server.url = f"http://127.0.0.1:{port}"
        server.until("its first answer", lambda: status_of(server.url), WAIT_S)
        return server


@pytest.fixture
def notes(tmp_path, monkeypatch):
    file = tmp_path / "notes"
    file.touch()
    monkeypatch.setenv("NOTES", str(file))
    return lambda: file.read_text().splitlines()


def status_of(url):
    with suppress(httpx.TransportError):
        return httpx.get(url, trust_env=False, verify=False).status_code


def say(server, text):
    return httpx.put(f"{server.url}/messages/{text}?text={text}", trust_env=False, timeout=WAIT_S).json()


def await_occurrences(server, notes):
    count = len(notes()) + 6
    server.until("further occurrences", lambda: len(notes()) >= count, WAIT_S)


@pytest.mark.parametrize(
    ("framework", "line"),
    [
        ("django", "gunicorn mysite.wsgi --workers 2 --preload --bind 127.0.0.1:{port}"),
        ("fastapi", "uvicorn app:app --workers 2 --port {port}"),
    ],
    ids=["django", "fastapi"],
)
def test_several_workers_and_an_overlapping_deploy_do_everything_once(tmp_path, notes, framework, line):
    require(framework)
    require(line.split()[0])
    with Site(tmp_path, program(f"from {framework}")) as site:
        site.run_replicas("abc", "--bootstrap-expect", "3")
        old = site.serve(line)
        assert say(old, "before") == "You said: before"

        site.run_replicas("d")
        new = site.serve(line)
        assert {say(server, "during") for server in (old, new) * 3} == {"You said: during"}
        await_occurrences(new, notes)
        new.until("readiness", lambda: status_of(f"http://{site.addresses['d']}/readyz") == 200, WAIT_S)
        assert site.processes["a"].stop(WAIT_S) == 0
        old.stop(WAIT_S)

        assert say(new, "after") == "You said: after"
        await_occurrences(new, notes)
    assert sorted(notes()) == sorted({*notes(), "before", "during", "after"})


def test_a_copy_of_the_embedding_server_without_its_data_runs_no_schedule(tmp_path, notes):
    line = "uvicorn app:app --port {port}"
    site, copy = (Site(tmp_path / name, embedding_app()) for name in ("old", "new"))
    with site, copy:
        site.start("a", "--data", "./data-a")
        assert site.processes["a"].stop(WAIT_S) == 0
        server = site.serve(line)
        copy.serve(line)
        assert say(server, "hello") == "You said: hello"
        await_occurrences(server, notes)
    assert sorted(notes()) == sorted(set(notes()))

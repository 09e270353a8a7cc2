"""Caddy, Vite and the Ingress of the web project send each request to the same place."""

import contextlib
import os
import re
import shutil
from pathlib import Path

import httpx
import pytest
from tests.deploy.forming import manifest
from tests.deploy.tools import program
from tests.integrations.node_pages import find_node
from tests.processes import WAIT_S
from tests.release.program import ROOT
from tests.scripted_server import Response, ScriptedServer

from actonce.lab.processes import Child, free_port

from .deployments import STARTER

MODULE = ROOT / "runtime" / "actonce" / "server" / "browser" / "actonce-chat.js"
METHODS = ("GET", "POST", "PUT", "DELETE")
OF_THE_BACKEND = ("/api/token", "/login", "/auth/callback", "/chat-rules", "/sign-in", "/cancellation")
PRIVATE = ("/status", "/metrics", "/ui/", "/tasks", "/readyz", "/submit", "/erasures/reply/ada")


def paths_of_the_module():
    """Each string of the browser module that begins like a path, up to its query."""
    literals = re.findall(r"""["`](/[a-z](?:[\w/-]|\$\{(?!query)[^}]*\})*)""", MODULE.read_text())
    return {re.sub(r"\$\{[^}]*\}", "x", literal) for literal in literals}


def expected():
    replicas = dict.fromkeys([*paths_of_the_module(), "/cancel/reply/x"], "replica")
    return replicas | dict.fromkeys(OF_THE_BACKEND + PRIVATE, "backend")


@contextlib.contextmanager
def server(name):
    """Yields the address of a server that answers every request with its name."""
    with ScriptedServer(lambda request: Response(headers={"Reached": name}), concurrent=True) as listener:
        yield listener.address


def caddy(folder, port, replica, backend):
    variables = {"SITE": f"http://127.0.0.1:{port}", "REPLICAS": replica, "BACKEND": backend}
    homes = dict.fromkeys(("XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(folder))
    return [program("caddy"), "run", "--config", str(STARTER / "Caddyfile")], variables | homes


def vite(folder, port, replica, backend):
    find_node()
    for name in ("package.json", "vite.config.js"):
        shutil.copy(STARTER / "web" / name, folder)
    (folder / "node_modules").mkdir()
    for package in Path(os.environ["NODE_PATH"]).iterdir():
        (folder / "node_modules" / package.name).symlink_to(package)
    command = [str(folder / "node_modules/.bin/vite"), "--host=127.0.0.1", f"--port={port}"]
    return command, {"ACTONCE_AT": replica, "BACKEND_AT": backend}


def test_the_paths_of_the_browser_module_are_found():
    assert {"/signal", "/chat/x/x", "/ai-sdk/x/x/messages", "/chat-reminders/x/x"} <= paths_of_the_module()


@pytest.mark.slow
@pytest.mark.parametrize("proxy", [caddy, vite])
def test_a_proxy_gives_the_replicas_the_chat_routes_and_the_backend_all_others(proxy, tmp_path):
    port = free_port()
    options = {"headers": {"Authorization": "Bearer token"}, "timeout": WAIT_S, "trust_env": False}
    with server("replica") as replica, server("backend") as backend:
        command, variables = proxy(tmp_path, port, replica, backend)
        with (
            contextlib.closing(Child("proxy", tmp_path / "proxy.log", os.environ | variables)) as process,
            httpx.Client(base_url=f"http://127.0.0.1:{port}", **options) as client,
        ):

            def reached(method, path):
                return client.request(method, path).headers.get("Reached")

            def is_ready():
                """Vite first tries whether the port is free, and resets the connections that arrive meanwhile."""
                with contextlib.suppress(httpx.TransportError):
                    return reached("GET", "/api/health")

            process.start(command, cwd=tmp_path)
            process.until("an answer", is_ready, WAIT_S)
            for method in METHODS:
                assert {path: reached(method, path) for path in expected()} == expected(), method


def test_the_ingress_gives_the_replicas_the_chat_routes_and_the_backend_all_others():
    """As Traefik does, this compares a prefix by its characters. Traefik may rank an exact path below "/"."""
    (rule,) = manifest("Ingress", "assistant")["rules"]
    assert {one["pathType"] for one in rule["http"]["paths"]} == {"Prefix"}
    longest_first = sorted(rule["http"]["paths"], key=lambda one: -len(one["path"]))

    def reached(path):
        for one in longest_first:
            if path.startswith(one["path"]):
                return {"assistant": "replica", "assistant-backend": "backend"}[one["backend"]["service"]["name"]]

    assert {path: reached(path) for path in expected()} == expected()

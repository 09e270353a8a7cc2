"""The built page of `actonce init --web`, served as in production, with `starter_bot.py` or its own bot."""

import contextlib
import secrets
import shutil
import sys
from pathlib import Path

import httpx
from tests.integrations.model_server import ModelServer
from tests.processes import WAIT_S, Process, Replicas
from tests.release.program import CURRENT

from actonce.lab.processes import free_port


class Site(Replicas):
    def __init__(self, project, folder, history="client"):
        secret = folder / "secret"
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(32))
        super().__init__(folder, ACTONCE_SECRET_FILE=str(secret), HISTORY=history)
        self.project = project
        self._orders = 0
        self.url = f"http://127.0.0.1:{free_port()}"

    def open(self):
        shutil.copy(Path(__file__).with_name("starter_bot.py"), self.folder / "bot.py")
        self.calls = self.enter_context(ModelServer(script=None))
        self._variables |= self.calls.environment()
        self.start("a")
        self._serve_page()

    def open_own_bot(self, model_url):
        """Run the project's own bot on three replicas."""
        shutil.copytree(self.project / "app", self.folder / "app")
        (self.folder / "bot.py").write_text("from app.bot import agent\n")
        self._variables |= {"OPENAI_BASE_URL": model_url, "OPENAI_API_KEY": "unused", "no_proxy": "127.0.0.1"}
        self._variables["ORDERS_FILE"] = "orders.jsonl"
        for name in "abc":
            self.start(name, "--roster=a,b,c")
        self._serve_page()

    def _serve_page(self):
        replicas, port = self.addresses.values(), free_port()
        self._serve(sys.executable, "-m", "uvicorn", "app.backend:app", f"--port={port}", ACTONCE_AT=",".join(replicas))
        homes = dict.fromkeys(("XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(self.folder))
        places = {"SITE": self.url, "REPLICAS": " ".join(replicas), "BACKEND": f"127.0.0.1:{port}"}
        caddy = self._serve(shutil.which("caddy"), "run", "--config", "Caddyfile", **homes, **places)
        caddy.until("the page", self._is_up, WAIT_S)

    def take_orders(self):
        """Count the orders since the last call."""
        file = self.folder / "orders.jsonl"
        before, self._orders = self._orders, len(file.read_text().splitlines()) if file.exists() else 0
        return self._orders - before

    def _serve(self, *command, **variables):
        environment = CURRENT.environment(**self._variables, **variables)
        return self.enter_context(Process(self.project, command=command, environment=environment))

    def _is_up(self):
        with contextlib.suppress(httpx.TransportError):
            return httpx.get(self.url, trust_env=False, timeout=WAIT_S).is_success

"""The services of a project's compose.yaml as local processes, with ports and folders for its names and volumes."""

import contextlib
import json
import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path

import httpx
import yaml
from tests.processes import WAIT_S

from actonce.lab.processes import Child, free_port

from .origins import bare_environment, run
from .script import Container

REPLICAS = ("a", "b", "c")


def compose_services(project):
    """Read the services, with those of the override file and the variables that it adds."""
    services = {}
    for file in filter(Path.exists, (project / "compose.yaml", project / "compose.override.yaml")):
        for name, service in yaml.safe_load(file.read_text())["services"].items():
            before = services.get(name, {})
            environment = before.get("environment", {}) | service.get("environment", {})
            services[name] = before | service | {"environment": environment}
    return services


def is_app(service):
    return "build" in service and "profiles" not in service


class Stack(contextlib.ExitStack):
    """`variables` stand for the lines of .env. If they name a model's server, a replica's API key is its name.

    `hosts` has the network namespace of each service, as a `Node` of the fault lab. Without it all are on 127.0.0.1.
    """

    def __init__(self, project, folder, hosts=None, **variables):
        super().__init__()
        self._project = project
        self._folder = folder
        self.variables = variables
        self._services = compose_services(project)
        self.ports = {name: free_port() for name in self._services}
        self._hosts = hosts or {}
        self.apps = [name for name, service in self._services.items() if is_app(service)]
        """The services that `up` starts from the project's image."""
        self.url = f"http://127.0.0.1:{self.ports['caddy']}"
        self.processes = {}
        (folder / "secrets").mkdir(parents=True)
        (folder / "secrets" / "agent").touch(0o600)
        (folder / "secrets" / "agent").write_text(secrets.token_hex(32))

    def volume(self, name):
        (self._folder / name).mkdir(exist_ok=True)
        return self._folder / name

    def address(self, name):
        return f"{self._host(name)}:{self.ports[name]}"

    def up(self, image):
        for name in self.apps:
            self.start(name, image)
        for name in self.apps:
            self.until_healthy(name, image)
        self.start_caddy()

    def start_caddy(self):
        given = {name: self._local("caddy", value) for name, value in self._services["caddy"]["environment"].items()}
        homes = dict.fromkeys(("XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(self.volume("certificates")))
        command = [shutil.which("caddy"), "run", "--config", "Caddyfile"]
        caddy = self._start("caddy", command, self._project, bare_environment() | given | homes | {"SITE": self.url})
        caddy.until("an answer", lambda: self.status("caddy", "/chat/reply") == 401, WAIT_S)

    def start(self, name, image):
        command = [self._local(name, word) for word in self._services[name].get("command", image.command)]
        self._start(name, command, image.workdir, self._environment(name, image))

    def run(self, name, image, *command):
        return run(*command, cwd=image.workdir, environment=self._environment(name, image))

    def container(self, name, image, arguments):
        """A service that runs once. Its /var/lib is a new folder with links to its volumes."""
        service, root = self._services[name], Path(tempfile.mkdtemp(dir=self._folder))
        for volume, path in (mount.split(":") for mount in service["volumes"]):
            link = root / path.removeprefix("/var/lib/")
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(self.volume(volume))
        command = [self._local(name, word).replace("/var/lib", str(root)) for word in arguments]
        return Container(command, image.workdir, self._environment(name, image))

    def orders(self, image):
        """The shop's receipts, read with the command of the project's README."""
        module = self._services["shop"]["command"][1].partition(":")[0]  # released projects have it in app/
        return [json.loads(line) for line in self.run("shop", image, "python", "-m", module).splitlines()]

    def is_ready(self, name):
        return self.status(name, {"backend": "/api/health", "shop": "/health"}.get(name, "/readyz")) == 200

    def until_healthy(self, name, image):
        """Polling with the service's own check would start a Python each time, so that runs once, at the end."""
        command = [self._local(name, word) for word in self._services[name]["healthcheck"]["test"][1:]]
        environment = self._environment(name, image) | {"ACTONCE_AT": self.address(name)}

        def is_healthy():
            options = {"env": environment, "stdout": subprocess.DEVNULL, "timeout": WAIT_S}
            return self.is_ready(name) and subprocess.call(command, **options) == 0

        self.processes[name].until("health", is_healthy, WAIT_S)

    def status(self, name, path):
        with contextlib.suppress(httpx.TransportError):
            url = f"http://{self.address(name)}{path}"
            return httpx.get(url, verify=False, trust_env=False, timeout=WAIT_S).status_code

    def _start(self, name, command, workdir, environment):
        enter = self._hosts[name].enter if name in self._hosts else None
        process = self.processes[name] = Child(name, self._folder / f"{name}.log", environment, enter)
        self.callback(lambda: print(f"--- {name}\n{process.tail()}"))  # pytest shows it if the test failed
        self.callback(process.close)
        process.start(command, cwd=workdir)
        return process

    def _environment(self, name, image):
        service = self._services[name]
        given = {key: self._local(name, value) for key, value in (image.variables | service["environment"]).items()}
        names = ("ACTONCE_NAME", "OPENAI_API_KEY") if "OPENAI_BASE_URL" in self.variables else ("ACTONCE_NAME",)
        host = dict.fromkeys(names, service["hostname"]) if "hostname" in service else {}
        return image.environment() | self.variables | given | host

    def _host(self, name):
        return self._hosts[name].address if name in self._hosts else "127.0.0.1"

    def _local(self, name, text):
        own = self.address(name)
        places = {"0.0.0.0:7420": own, "127.0.0.1:8000": own, "0.0.0.0": self._host(name)}
        places |= {f"{other}:{7420 if other in REPLICAS else 8000}": self.address(other) for other in self.apps}
        places |= {"=8000": f"={self.ports[name]}", "/run/secrets": self._folder / "secrets"}
        for mount in self._services[name].get("volumes", ()) if name in self.apps else ():
            volume, path = mount.split(":")
            places[path] = self.volume(volume)
        for inside, here in places.items():
            text = text.replace(inside, str(here))
        return text

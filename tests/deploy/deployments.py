"""The command lines and environments of the deployment files, and a stand-in for the hosts that run them."""

import json
import os
import re
import secrets
from dataclasses import dataclass
from pathlib import Path

import yaml
from tests.processes import SOURCES, Process
from tests.release.program import ROOT

from actonce.lab.processes import free_port

DEPLOY = ROOT / "runtime" / "deploy"
STARTER = ROOT / "runtime" / "actonce" / "cli" / "starter"

SITE = """
import json, os, pathlib, socket

look_up = socket.getaddrinfo

def getaddrinfo(host, *arguments, **options):
    if host[:1].isdigit():
        return look_up(host, *arguments, **options)
    records = json.loads(pathlib.Path(os.environ["TEST_ZONE"]).read_text()).get(host)
    if not records:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [found for record in records for found in look_up(record, *arguments, **options)]

socket.getaddrinfo = getaddrinfo
socket.gethostname = lambda: os.environ["TEST_HOST"]
"""


@dataclass
class Host:
    name: str
    dns_name: str
    arguments: list
    environment: dict


def assignments(prefix, text):
    return dict(re.findall(rf"^{prefix}(\w+)=(.*)$", text, re.MULTILINE))


def image():
    """The arguments and the environment that the Dockerfile sets."""
    text = (STARTER / "Dockerfile").read_text()
    program, *arguments = json.loads(re.search(r"^CMD (.*)$", text, re.MULTILINE)[1])
    assert program == "actonce"
    return arguments, assignments("ENV ", text)


def compose_replicas():
    services = yaml.safe_load((STARTER / "compose.yaml").read_text())["services"]
    return {name: service for name, service in services.items() if "hostname" in service}


def systemd():
    unit = (DEPLOY / "actonce.service").read_text()
    program, *arguments = assignments("", unit)["ExecStart"].split()
    assert program.endswith("/actonce")
    environment = assignments("Environment=", unit) | assignments("", (DEPLOY / "actonce.env").read_text())
    return [Host(f"host{number}", f"host{number}.example", arguments, environment) for number in (1, 2, 3)]


def compose():
    arguments, environment = image()
    services = compose_replicas()
    return [Host(one["hostname"], name, arguments, environment | one["environment"]) for name, one in services.items()]


def kubernetes_objects():
    files = (STARTER / "shop.kubernetes.yaml", STARTER / "kubernetes.yaml")
    return [one for file in files for one in yaml.safe_load_all(file.read_text())]


def kubernetes():
    arguments, environment = image()
    objects = kubernetes_objects()
    (stateful_set,) = (one for one in objects if one["kind"] == "StatefulSet")
    spec = stateful_set["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    maps = {one["metadata"]["name"]: one["data"] for one in objects if one["kind"] == "ConfigMap"}
    for source in container["envFrom"]:
        if "configMapRef" in source:
            environment |= maps[source["configMapRef"]["name"]]
    environment |= {one["name"]: one["value"] for one in container["env"]}
    names = [f"{stateful_set['metadata']['name']}-{index}" for index in range(spec["replicas"])]
    return [Host(name, spec["serviceName"], arguments, environment) for name in names]


class Site:
    """Gives each host a loopback address, a host name and a root folder. DNS has a record for each started host."""

    def __init__(self, folder: Path, hosts):
        self.folder = folder
        self.hosts = hosts
        self.port = free_port()
        self.processes = {}
        self.secret = folder / "agent.secret"
        self.secret.touch(0o600)
        self.secret.write_text(secrets.token_hex(32))
        self._zone = {}
        (folder / "sitecustomize.py").write_text(SITE)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for index in list(self.processes):
            self.kill(index)

    def address(self, index):
        return f"127.0.0.{index + 2}:{self.port}"

    def root(self, index):
        return self.folder / f"root-{index}"

    def start(self, index, *, host_name=None):
        host = self.hosts[index]
        records = self._zone.get(host.dns_name, [])
        self._zone[host.dns_name] = sorted({*records, self.address(index).partition(":")[0]})
        (self.folder / "zone.new").write_text(json.dumps(self._zone))
        (self.folder / "zone.new").replace(self.folder / "zone")
        given = host.environment
        environment = {
            **os.environ,
            **given,
            "ACTONCE_AGENT": given["ACTONCE_AGENT"] and f"{DEPLOY}/bot.py:agent",
            "ACTONCE_DATA": f"{self.root(index)}/{given['ACTONCE_DATA']}",
            "ACTONCE_SECRET_FILE": given["ACTONCE_SECRET_FILE"] and str(self.secret),
            "ACTONCE_JOIN": given["ACTONCE_JOIN"].replace(":7420", f":{self.port}"),
            "ACTONCE_LISTEN": self.address(index),
            "PYTHONPATH": os.pathsep.join([str(self.folder), *SOURCES]),
            "TEST_HOST": host_name or host.name,
            "TEST_ZONE": str(self.folder / "zone"),
        }
        if "ACTONCE_ENV_FILE" in given:
            (self.folder / ".env").touch()
            environment["ACTONCE_ENV_FILE"] = str(self.folder / ".env")
        self.processes[index] = Process(self.folder, *host.arguments, environment=environment)
        return self.processes[index]

    def kill(self, index):
        self.processes.pop(index).close()

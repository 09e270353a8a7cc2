"""Each deployment file is accepted by the program that will read it, and a planted mistake is not."""

import json
import shutil
import sys

import pytest
from tests.deploy.tools import call, program

from .deployments import DEPLOY, STARTER, kubernetes_objects

pytestmark = pytest.mark.slow


def test_the_systemd_unit(tmp_path):
    unit = (DEPLOY / "actonce.service").read_text().replace("/opt/actonce/venv/bin/actonce", sys.executable)

    def complaints(text):
        (tmp_path / "actonce.service").write_text(text)
        result = call(program("systemd-analyze"), "verify", "--man=no", str(tmp_path / "actonce.service"))
        return result.returncode, [line for line in result.stderr.splitlines() if "actonce" in line]

    assert complaints(unit) == (0, [])
    assert "KilMode" in complaints(unit.replace("KillMode", "KilMode"))[1][0]


def test_the_compose_file(tmp_path):
    def configure(variables, text=None):
        (tmp_path / ".env").write_text(variables)
        (tmp_path / "compose.yaml").write_text(text or shipped)
        command = (program("docker-compose"), "--project-directory", str(tmp_path), "config", "--format", "json")
        return call(*command, DOCKER_HOST=f"unix://{tmp_path}/no-engine")

    def services(variables):
        result = configure(variables)
        assert (result.returncode, result.stderr) == (0, "")
        return json.loads(result.stdout)["services"]

    def published(services):
        ports = [(name, port) for name, service in services.items() for port in service.get("ports", ())]
        return [(name, port.get("host_ip"), port["published"]) for name, port in ports]

    shipped = (STARTER / "compose.yaml").read_text()
    local = services("AGENT_SECRET=secret\nMODEL=small\n")
    assert [local[name]["volumes"][0]["source"] for name in "abc"] == ["data-a", "data-b", "data-c"]
    assert (local["a"]["environment"]["MODEL"], local["caddy"]["environment"]["SITE"]) == ("small", ":80")
    assert published(local) == [("caddy", "127.0.0.1", "8080"), ("caddy", "127.0.0.1", "8443")]
    assert "shop" not in str(local)
    shutil.copy(STARTER / "compose.override.yaml", tmp_path)
    with_shop = services("AGENT_SECRET=secret\nMODEL=small\n")
    for name in "abc":
        assert with_shop[name]["environment"] == local[name]["environment"] | {"SHOP_URL": "http://shop:8000"}
    public = services("AGENT_SECRET=secret\nSITE=chat.example.org\nHTTP_PORT=80\nHTTPS_PORT=443\n")
    assert "backups" not in public, "it runs only for the scripts"
    assert published(public) == [("caddy", None, "80"), ("caddy", None, "443")]
    for without_secret in ("", "AGENT_SECRET=\n"):
        assert "put a secret into .env" in configure(without_secret).stderr
    assert "stop_grease" in configure("AGENT_SECRET=secret", shipped.replace("stop_grace", "stop_grease")).stderr


def test_the_kubernetes_manifest(kubernetes):
    """With strict validation, and with warnings for anything that the restricted Pod Security Standard forbids."""
    namespace = {"metadata": {"name": "bots", "labels": {"pod-security.kubernetes.io/warn": "restricted"}}}
    assert kubernetes.post("/api/v1/namespaces", json=namespace).status_code == 201

    def create(one):
        group = "apis" if "/" in one["apiVersion"] else "api"
        kind = one["kind"].lower()
        plural = {"ingress": "ingresses", "networkpolicy": "networkpolicies"}.get(kind, f"{kind}s")
        path = f"/{group}/{one['apiVersion']}/namespaces/bots/{plural}"
        return kubernetes.post(path, json=one, params={"fieldValidation": "Strict"})

    objects = kubernetes_objects()
    stored = {}
    for one in objects:
        answer = create(one)
        assert (answer.status_code, answer.headers.get("warning")) == (201, None), answer.text
        stored[one["kind"]] = answer.json().get("spec")
    (replica,) = stored["StatefulSet"]["template"]["spec"]["containers"]
    assert replica["lifecycle"]["preStop"] == {"sleep": {"seconds": 10}}
    objects[-1]["spec"]["replica"] = 3
    assert "unknown field" in create(objects[-1]).text

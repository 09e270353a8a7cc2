"""The container files of runtime/deploy, which build an agent without a page from the checkout."""

import json
import re
import shlex
import shutil
import sys
import zipfile
from dataclasses import replace

import pytest
import yaml
from tests.deploy.forming import form, needs_loopback_addresses
from tests.deploy.tools import call, program
from tests.release.program import ROOT

from actonce.cli.run import run as run_command

from .deployments import DEPLOY, Host, Site, assignments
from .origins import run

DOCKERFILE = DEPLOY / "Dockerfile"


def image():
    """A host with the arguments and the environment that the Dockerfile sets."""
    text = DOCKERFILE.read_text()
    entry, command = (json.loads(re.search(rf"^{word} (.*)$", text, re.MULTILINE)[1]) for word in ("ENTRYPOINT", "CMD"))
    environment = assignments("ENV ", text)
    assert entry == ["actonce"]
    assert f"COPY runtime/deploy/bot.py {environment['ACTONCE_AGENT'].partition(':')[0]}\n" in text
    return Host("", "", command, environment)


def container(name, dns_name, variables):
    return replace(image(), name=name, dns_name=dns_name, environment=image().environment | variables)


def manifest():
    return list(yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text()))


def compose_hosts():
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    return [container(service["hostname"], name, service["environment"]) for name, service in services.items()]


def pods():
    (stateful_set,) = (one for one in manifest() if one["kind"] == "StatefulSet")
    spec = stateful_set["spec"]
    (replica,) = spec["template"]["spec"]["containers"]
    variables = {one["name"]: one["value"] for one in replica["env"]}
    names = [f"{stateful_set['metadata']['name']}-{index}" for index in range(spec["replicas"])]
    return [container(name, spec["serviceName"], variables) for name in names]


@pytest.mark.parametrize("hosts", [compose_hosts, pods])
def test_run_knows_the_variables_of_each_container(hosts):
    given = {name for host in hosts() for name in host.environment if name.startswith("ACTONCE_")}
    assert {"ACTONCE_JOIN"} <= given <= {parameter.envvar for parameter in run_command.params}


@pytest.mark.soak
@needs_loopback_addresses
@pytest.mark.parametrize("hosts", [compose_hosts, pods])
def test_the_containers_form_one_mesh(hosts, tmp_path):
    with Site(tmp_path, hosts()) as site:
        form(site, (2, 0, 1))


@pytest.mark.slow
def test_the_build_context_has_all_that_the_dockerfile_installs(tmp_path):
    rules = DOCKERFILE.with_suffix(".dockerignore").read_text().splitlines()
    for path in (rule.removeprefix("!") for rule in rules if rule.startswith("!")):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        if (ROOT / path).is_dir():
            shutil.copytree(ROOT / path, tmp_path / path, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / path, tmp_path / path)
    options = re.search(r"pip install --no-cache-dir (.*)", DOCKERFILE.read_text())[1].replace("/source", ".")
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir=dist", *shlex.split(options), cwd=tmp_path)
    (wheel,) = (tmp_path / "dist").iterdir()
    with zipfile.ZipFile(wheel) as archive:
        assert "actonce/cli/run.py" in archive.namelist()
    assert (tmp_path / "runtime/deploy/bot.py").exists()


@pytest.mark.slow
def test_compose_accepts_the_file_and_keeps_the_released_volumes(tmp_path):
    command = (program("docker-compose"), "--file", str(DEPLOY / "compose.yaml"), "config", "--format", "json")
    result = call(*command, AGENT_SECRET="secret", DOCKER_HOST=f"unix://{tmp_path}/no-engine")
    assert (result.returncode, result.stderr) == (0, "")
    configured = json.loads(result.stdout)
    assert [volume["name"] for volume in configured["volumes"].values()] == [f"actonce_data-{name}" for name in "abc"]
    build = configured["services"]["a"]["build"]
    assert DOCKERFILE.samefile(f"{build['context']}/{build['dockerfile']}")


@pytest.mark.slow
def test_compose_runs_one_replica_of_a_pair_with_the_url_from_its_secret_file(tmp_path):
    copy = shutil.copytree(DEPLOY, tmp_path / "runtime" / "deploy")
    command = (program("docker-compose"), "--file", str(copy / "compose.pair.yaml"), "config", "--format", "json")
    variables = {"AGENT_SECRET": "secret", "DOCKER_HOST": f"unix://{tmp_path}/no-engine"}
    assert "lock.secret" in call(*command, **variables).stderr, "without a tie-breaker, it must not start"

    url = "postgresql://shop:p%24ss@db.example/app?sslmode=require&application_name=bot"
    (tmp_path / "lock.secret").write_text(f"ACTONCE_LOCK={url}\n")
    result = call(*command, **variables)
    assert (result.returncode, result.stderr) == (0, "")
    (replica,) = json.loads(result.stdout)["services"].values()
    environment = replica["environment"]
    assert (environment["ACTONCE_LOCK"], environment["ACTONCE_BOOTSTRAP_EXPECT"]) == (url, "2")
    assert set(environment) <= {parameter.envvar for parameter in run_command.params}
    assert (replica["network_mode"], replica.get("hostname"), replica.get("ports")) == ("host", None, None)
    assert (replica["build"]["context"], replica["init"]) == (str(tmp_path), True)


@pytest.mark.slow
def test_kubernetes_accepts_the_manifest_under_the_restricted_security_standard(kubernetes):
    namespace = {"metadata": {"name": "bots", "labels": {"pod-security.kubernetes.io/warn": "restricted"}}}
    assert kubernetes.post("/api/v1/namespaces", json=namespace).status_code == 201
    for one in manifest():
        group = "apis" if "/" in one["apiVersion"] else "api"
        path = f"/{group}/{one['apiVersion']}/namespaces/bots/{one['kind'].lower()}s"
        answer = kubernetes.post(path, json=one, params={"fieldValidation": "Strict"})
        assert (answer.status_code, answer.headers.get("warning")) == (201, None), answer.text

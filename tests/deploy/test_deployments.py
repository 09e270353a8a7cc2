"""The command lines and environments of the shipped files, on real processes."""

import json
import shutil
import signal

import pytest
import yaml
from tests.deploy.forming import ask, form, manifest, needs_loopback_addresses
from tests.runtime.locks.postgres_servers import Postgres
from tests.runtime.locks.servers import running

from actonce.cli.run import run

from .deployments import DEPLOY, STARTER, Site, compose, compose_replicas, kubernetes, systemd


@pytest.mark.parametrize("deployment", [systemd, compose, kubernetes])
def test_all_hosts_have_the_same_options_and_run_knows_them(deployment):
    first, *others = deployment()
    assert [(host.arguments, host.environment) for host in others] == [(["run"], first.environment)] * 2
    known = {parameter.envvar for parameter in run.params}
    assert {name for name in first.environment if name.startswith("ACTONCE_")} <= known


def test_containers_have_a_process_that_reaps_orphans():
    assert [service["init"] for service in compose_replicas().values()] == [True] * 3
    objects = yaml.safe_load_all((STARTER / "kubernetes.yaml").read_text())
    (replicas,) = (one for one in objects if one["kind"] == "StatefulSet")
    assert replicas["spec"]["template"]["spec"]["shareProcessNamespace"]


@pytest.mark.parametrize("folder", [STARTER, DEPLOY], ids=["web project", "checkout"])
def test_the_secret_is_read_by_its_group_since_docker_27_cannot_give_it_an_owner(folder):
    services = yaml.safe_load((folder / "compose.yaml").read_text())["services"].values()
    readers = [(service["secrets"], service["group_add"]) for service in services if "secrets" in service]
    assert len(readers) >= 3
    assert readers == [([{"source": "agent", "mode": 0o440}], ["0"])] * len(readers)


def test_pods_start_together_and_find_each_other_before_they_are_ready():
    replicas = manifest("StatefulSet", "assistant")
    assert replicas["podManagementPolicy"] == "Parallel"
    assert manifest("Service", replicas["serviceName"])["publishNotReadyAddresses"]


def test_a_pod_in_the_minority_leaves_the_service_and_is_not_restarted():
    (replica,) = manifest("StatefulSet", "assistant")["template"]["spec"]["containers"]
    readiness = replica["readinessProbe"]
    assert (readiness["httpGet"]["path"], replica["livenessProbe"]["httpGet"]["path"]) == ("/readyz", "/healthz")
    assert readiness["periodSeconds"] * readiness["failureThreshold"] <= 2
    assert "publishNotReadyAddresses" not in manifest("Service", "assistant")


def test_pods_parse_the_env_file_themselves_since_kubectl_keeps_its_quotes_and_comments():
    assert {host.environment["ACTONCE_ENV_FILE"] for host in kubernetes()} == {"/etc/actonce/.env"}
    replicas = manifest("StatefulSet", "assistant")["template"]["spec"]
    backend = manifest("Deployment", "assistant-backend")["template"]["spec"]
    assert "--env-file=/etc/actonce/.env" in backend["containers"][0]["command"]
    for pod in (replicas, backend):
        (volume,), (container,) = pod["volumes"], pod["containers"]
        assert {"secret": {"name": "assistant-env"}} in volume["projected"]["sources"]
        assert {"name": volume["name"], "mountPath": "/etc/actonce", "readOnly": True} in container["volumeMounts"]
    assert "secret generic assistant-env --from-file=.env" in (STARTER / "README.md").read_text()


def test_pods_send_orders_to_one_shop_that_has_a_volume_and_admits_only_them():
    assert {host.environment["SHOP_URL"] for host in kubernetes()} == {"http://assistant-shop:8000"}
    shop = manifest("Deployment", "assistant-shop")
    labels = shop["template"]["metadata"]["labels"]
    assert manifest("Service", "assistant-shop") == {"selector": labels, "ports": [{"name": "http", "port": 8000}]}
    assert (shop["replicas"], shop["strategy"]) == (1, {"type": "Recreate"})

    (container,) = shop["template"]["spec"]["containers"]
    (volume,) = shop["template"]["spec"]["volumes"]
    assert manifest("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"])
    assert container["env"] == [
        {"name": "SHOP_DATABASE", "value": f"{container['volumeMounts'][0]['mountPath']}/shop.db"}
    ]

    admitted = [{"from": [{"podSelector": manifest("StatefulSet", "assistant")["selector"]}]}]
    assert manifest("NetworkPolicy", "assistant-shop") == {"podSelector": shop["selector"], "ingress": admitted}
    assert "assistant-shop" not in str(manifest("Ingress", "assistant"))


@pytest.mark.soak
@needs_loopback_addresses
@pytest.mark.parametrize(("deployment", "order"), [(systemd, (0, 1, 2)), (compose, (2, 0, 1))])
def test_hosts_with_a_list_of_names_form_one_mesh(deployment, order, tmp_path):
    with Site(tmp_path, deployment()) as site:
        form(site, order)
        site.processes[1].signal(signal.SIGTERM)
        assert site.processes[1].ended()[0] == 0


@pytest.mark.soak
@needs_loopback_addresses
def test_two_pods_with_the_url_of_a_tie_breaker_survive_the_loss_of_one(tmp_path):
    (replica,) = manifest("StatefulSet", "assistant")["template"]["spec"]["containers"]
    assert {"secretRef": {"name": "assistant-lock", "optional": True}} in replica["envFrom"]
    with running(Postgres(tmp_path)) as store, Site(tmp_path, kubernetes()[:2]) as site:
        for index, host in enumerate(site.hosts):
            host.environment |= {"ACTONCE_BOOTSTRAP_EXPECT": "2", "ACTONCE_LOCK": store.url}
            site.start(index)
        for process in site.processes.values():
            process.line(": settled: ")
        store.until("the pair", lambda: json.loads(ask(site, 1, "status", "--json"))["locks"]["is_armed"])
        site.kill(0)
        store.until("the failover", lambda: len(json.loads(ask(site, 1, "roster", "--json"))["voters"]) == 1)
        assert "Hello, you" in ask(site, 1, "submit", "greet", '{"name": "you"}', "--key", "k", "--wait", "120")


@pytest.mark.slow
@needs_loopback_addresses
def test_pods_behind_one_name_form_one_mesh_and_wiped_ones_found_nothing(tmp_path):
    with Site(tmp_path, kubernetes()) as site:
        form(site, (2, 1, 0))
        for index in range(3):
            site.kill(index)
        for index in (0, 1):
            shutil.rmtree(site.root(index))
            site.start(index)
        site.processes[0].line("found 2 of 3 expected replicas (assistant-0, assistant-1) and no existing mesh")
        renamed = site.start(2, host_name="another")
        assert renamed.line("listening").startswith("assistant-2: ")
        for index in (0, 1):
            assert "synced with a settled replica" in site.processes[index].line(": settled: ")
        assert "greet/k" in ask(site, 0, "tasks")

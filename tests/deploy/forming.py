"""Forms a mesh of a deployment's hosts, and reads its manifest for Kubernetes."""

import sys

import pytest
from click.testing import CliRunner

from actonce.cli.main import commands

from .deployments import kubernetes_objects

FOUNDS = "first replica of a new mesh"
needs_loopback_addresses = pytest.mark.skipif(sys.platform != "linux", reason="listens on 127.0.0.2 to 127.0.0.4")


def ask(site, index, *arguments):
    options = ["--at", site.address(index), "--secret-file", str(site.secret)]
    result = CliRunner().invoke(commands, [*arguments, *options])
    assert result.exit_code == 0, result.output
    return result.stdout


def form(site, order):
    """Start the hosts, the last one only after the others have met, and run a task that needs the whole mesh."""
    for index in order[:2]:
        site.start(index)
    site.processes[order[0]].line("found 2 of 3 expected replicas")
    site.start(order[2])
    settled = [site.processes[index].line(": settled: ") for index in range(3)]
    assert [line.partition(":")[0] for line in settled] == [host.name for host in site.hosts]
    assert sum(FOUNDS in line for line in settled) == 1
    assert "Hello, you" in ask(site, 2, "submit", "greet", '{"name": "you"}', "--key", "k", "--wait", "120")


def manifest(kind, name):
    objects = kubernetes_objects()
    return next(one["spec"] for one in objects if (one["kind"], one["metadata"]["name"]) == (kind, name))

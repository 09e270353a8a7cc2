"""The rig for real processes: its ports, its errors, and that it leaves nothing behind."""

import os
import socket
import subprocess
import sys
from contextlib import closing

import pytest

from actonce.core.errors import ActonceError
from actonce.lab import processes
from actonce.lab.bench.pool import WorkerFailed, Workers
from actonce.lab.mesh import Mesh
from actonce.lab.processes import Child, ChildFailed, Network, free_port

pytestmark = pytest.mark.anyio


def test_a_port_is_given_out_once_and_stays_free_to_listen_on(monkeypatch):
    port = free_port()
    monkeypatch.setattr(processes, "PORTS", (port, port + 1))
    with pytest.raises(ActonceError, match="in use"):
        free_port()
    socket.create_server(("127.0.0.1", port)).close()


def test_where_nobody_may_listen_the_search_for_a_port_ends(monkeypatch):
    def forbidden(*_):
        raise PermissionError("Operation not permitted")

    monkeypatch.setattr(socket.socket, "bind", forbidden)
    with pytest.raises(ActonceError, match="Operation not permitted"):
        free_port()


async def test_a_cuttable_replica_has_no_link_around_the_proxies():
    async with Network.local(3, cuttable=1) as network:
        a, b, c = network.addresses.values()
        assert (network.joins("a"), network.joins("b")) == ([b], [a])
        assert len(set(network.joins("c")) - {a, b, c}) == 2


def test_closing_a_child_also_ends_what_it_started(tmp_path):
    child = Child("the shell", tmp_path / "log")
    with closing(child):
        child.start(["sh", "-c", "sleep 3600 & echo started >&2; wait"], stdout=subprocess.PIPE)
        child.until("its output", child.output)
        with pytest.raises(ChildFailed, match="the shell: waited 0 s for nothing:\nstarted"):
            child.until("nothing", lambda: False, 0)
    with child.process.stdout as stdout:
        assert stdout.read() == b"", "the end of the pipe shows that both are gone"


async def test_a_worker_that_fails_is_reported_with_its_output_and_the_others_end(tmp_path):
    rig = Workers(tmp_path)
    waiting = rig.add_worker("a", [sys.executable, "-c", "input()"])
    rig.add_worker("b", [sys.executable, "-c", "raise SystemExit('no room')"])
    with pytest.raises(WorkerFailed, match="worker b ended early:\nno room"):
        await rig.__aenter__()
    with pytest.raises(ProcessLookupError):
        os.kill(waiting.child.pid, 0)


@pytest.mark.slow
async def test_a_replica_that_fails_to_start_is_reported_with_its_output(tmp_path):
    with pytest.raises(ChildFailed, match="replica a ended with status 1:\nactonce: there is no module 'no_such'"):
        await Mesh(tmp_path, Network.local(1), "no_such:agent").__aenter__()


@pytest.mark.slow
async def test_a_replica_takes_neither_a_secret_nor_a_module_of_the_user(tmp_path, monkeypatch):
    (tmp_path / "random.py").write_text("raise SystemExit('a game of dice')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ACTONCE_SECRET_FILE", "agent.secret")
    async with Mesh(tmp_path, Network.local(1), "actonce.lab.demo.agent:agent") as mesh:
        assert await mesh.replicas[0].acts()
    assert mesh.replicas[0].child.process.returncode is not None

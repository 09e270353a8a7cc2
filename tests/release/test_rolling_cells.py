"""Cells of a release are upgraded. They share a directory, which wants a password."""

import re
import shutil

import pytest
from tests.nats_cluster import NatsCluster
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.program import CURRENT
from tests.release.rig import RELEASE_0_4, WAIT_S, Rig
from tests.simulation.cells.chatting import MOVING

from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

PASSWORD = "never-to-be-shown"
CELLS = {"a": "home", "b": "two"}


class Cells(Rig):
    """Two cells of one replica each."""

    def __init__(self, folder, nats):
        super().__init__(fixtures=RELEASE_0_4 / "cells", folder=folder)
        self.directory = f"--directory={nats.url('cells', credentials=f'cells:{PASSWORD}')}"

    def restart(self, name, *flags, program=CURRENT):
        if name in self.processes:
            self.processes[name].kill()
            self.processes[name].wait()
        place = (f"--cell={CELLS[name]}", f"--advertise={self.address(name)}", self.directory)
        self.start(name, *place, *flags, program=program)

    def split(self, program):
        """Found both cells, and move a chat with one message from the home cell to the other."""
        for name in CELLS:
            self.restart(name, "--new", program=program)
        assert self.history("one") == ["one"]
        ends = (f"--at={self.address('a')}", f"--to={self.address('b')}")
        self.cli("cells", "split", *ends, self.directory, program=program)

    def layout(self):
        return (self.get("a", "/cells/layout") or {}).get("layout", {})

    def wait_until_both_sign(self):
        self.until("both to sign", lambda: sorted(self.layout().get("signing", ())) == ["home", "two"])

    def history(self, text):
        self.wait_for_route("/readyz")
        self.submit(f"chat/{text}", {"chat": MOVING[0], "text": text})
        return self.until("the answer", lambda: self.get("a", f"/result/chat/{text}"))["result"]


@pytest.fixture
def nats(tmp_path):
    config = f"authorization {{ user: cells, password: {PASSWORD} }}"
    with NatsCluster(tmp_path, jetstream=True, config=config) as nats:
        yield nats


@pytest.fixture
def cells(nats, tmp_path):
    with Cells(tmp_path, nats) as cells:
        yield cells


def test_cells_are_upgraded_one_at_a_time_and_a_lost_one_is_founded_again(cells, nats, tmp_path):
    old = old_release(LATEST)
    cells.split(old)
    cells.restart("a")
    cells.wait_until_both_sign()
    cells.ports["b"] = free_port()
    cells.restart("b", program=old)
    cells.until("the new address", lambda: cells.layout()["cells"]["two"] == {"b": cells.address("b")})
    assert cells.history("two") == ["one", "two"]
    cells.restart("b")
    assert cells.history("three") == ["one", "two", "three"]

    cells.processes["b"].kill()
    cells.processes.pop("b").wait()
    shutil.rmtree(tmp_path / "b")
    cells.restart("b", "--new")
    assert cells.processes["b"].wait(WAIT_S) == 1
    cure = re.findall(r"--take-slots \w+", (tmp_path / "b.log").read_text())[-1]
    cells.restart("b", "--new", cure.replace(" ", "="))
    cells.until("the new mesh", lambda: cells.layout()["founded"] and cells.layout()["cells"]["two"])
    assert cells.history("four") == ["four"]

    nats.kill()
    cells.until("the warning", lambda: "the directory at" in str(cells.get("a", "/status")))
    shown = [str(cells.get("a", path)) for path in ("/status", "/cells", "/metrics")]
    assert PASSWORD not in "".join([*shown, *((tmp_path / f"{name}.log").read_text() for name in CELLS)])


@pytest.mark.soak
@pytest.mark.parametrize("release", [name for name in RELEASES if RELEASES[name].mesh_version >= 4 and name != LATEST])
def test_the_cells_of_an_earlier_release_go_on_after_all_were_stopped_and_upgraded(cells, release):
    cells.split(old_release(release))
    cells.stop_all()
    for name in CELLS:
        cells.restart(name)
    cells.wait_until_both_sign()
    assert cells.history("two") == ["one", "two"]

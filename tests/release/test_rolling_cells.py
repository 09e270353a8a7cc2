"""Cells of an earlier release and of this one share a directory, which wants a password. Then a cell is lost."""

import re
import shutil

import pytest
from tests.nats_cluster import NatsCluster
from tests.release.old_release import old_release, releases_from
from tests.release.rig import RELEASE_0_4, WAIT_S, Rig
from tests.simulation.cells.chatting import MOVING

from actonce.lab.processes import free_port

PASSWORD = "never-to-be-shown"
CELLS = {"a": "home", "b": "two"}


@pytest.mark.slow
@pytest.mark.parametrize("release", releases_from("0.4.0"))
def test_cells_are_upgraded_one_at_a_time_and_a_lost_one_is_founded_again(release, tmp_path):
    signing = ["home"] if release == "0.4.0" else ["home", "two"]
    old = old_release(release)
    config = f"authorization {{ user: cells, password: {PASSWORD} }}"
    with (
        NatsCluster(tmp_path, jetstream=True, config=config) as nats,
        Rig(fixtures=RELEASE_0_4 / "cells", folder=tmp_path) as rig,
    ):
        directory = f"--directory={nats.url('cells', credentials=f'cells:{PASSWORD}')}"

        def address(name):
            return f"127.0.0.1:{rig.ports[name]}"

        def start(name, *flags, **options):
            if name in rig.processes:
                rig.processes[name].kill()
                rig.processes[name].wait()
            rig.start(name, f"--cell={CELLS[name]}", f"--advertise={address(name)}", directory, *flags, **options)

        def layout():
            return (rig.get("a", "/cells/layout") or {}).get("layout", {})

        def history(text):
            rig.wait_for_route("/readyz")
            rig.submit(f"chat/{text}", {"chat": MOVING[0], "text": text})
            return rig.until("the answer", lambda: rig.get("a", f"/result/chat/{text}"))["result"]

        start("a", "--new", program=old)
        start("b", "--new", program=old)
        assert history("one") == ["one"]
        rig.cli("cells", "split", f"--at={address('a')}", f"--to={address('b')}", directory, program=old)

        start("a")
        rig.until("home to sign", lambda: sorted(layout().get("signing", ())) == signing)
        rig.ports["b"] = free_port()
        start("b", program=old)
        rig.until("the new address", lambda: layout()["cells"]["two"] == {"b": address("b")})
        assert history("two") == ["one", "two"]
        start("b")
        rig.until("both to sign", lambda: sorted(layout()["signing"]) == ["home", "two"])
        assert history("three") == ["one", "two", "three"]

        rig.processes["b"].kill()
        rig.processes.pop("b").wait()
        shutil.rmtree(tmp_path / "b")
        start("b", "--new")
        assert rig.processes["b"].wait(WAIT_S) == 1
        start("b", "--new", re.findall(r"--take-slots \w+", (tmp_path / "b.log").read_text())[-1].replace(" ", "="))
        rig.until("the new mesh", lambda: layout()["founded"] and layout()["cells"]["two"])
        assert history("four") == ["four"]

        nats.kill()
        rig.until("the warning", lambda: "the directory at" in str(rig.get("a", "/status")))
        shown = [str(rig.get("a", path)) for path in ("/status", "/cells", "/metrics")]
        assert PASSWORD not in "".join([*shown, *((tmp_path / f"{name}.log").read_text() for name in CELLS)])

"""A plain agent of 0.9.0 has no guard. Its mesh gets one by upgrading under load, with no operator and no stall."""

import time

import pytest
from tests.release.client_rig import ClientRig
from tests.release.load import Load, assert_each_acted_once
from tests.release.old_release import old_release
from tests.release.program import CURRENT

pytestmark = pytest.mark.slow

WITH_A_QUOTA = """
import os

agent.quota("model", 6000, "1m")


@agent.task("ask")
async def ask(ctx, _):
    async with ctx.quota("model"):
        await ctx.step("quote", quote)
    return os.getpid()
"""
QUESTIONS = 30
STALL_S = 45
"""A busy machine needs less for one stage. A replica that waits for a quota's lease to end needs more."""


class Shop(ClientRig):
    """Each replica keeps the flags with which its mesh has begun."""

    def __init__(self, folder, names, beginning):
        super().__init__(file="shop.py", agent="plain", folder=folder, names=list(names))
        self._beginning = beginning
        with open(folder / "bot.py", "a") as file:
            file.write(WITH_A_QUOTA)

    def start_all(self, names, program):
        for name in names:
            if self._beginning == "--bootstrap-expect":
                flags = [f"--bootstrap-expect={len(self.names)}", f"--join={self.at}"]
            else:
                flags = ["--new"] if name == "a" else [f"--join={self.at}"]
            self.start(name, "--preset=wan", *flags, program=program)
        self.wait_for_route("/readyz")

    def replace(self, name, program):
        self.stop(name)
        self.start_all([name], program)

    def voters(self, at):
        return [row["name"] for row in self.ask("roster", f"--at={self.address(at)}")["voters"]]


def assert_each_replica_does_its_share(shop, load):
    deadline = time.monotonic() + STALL_S
    questions = [shop.client.submit("ask", None) for _ in range(QUESTIONS)]
    answered_by = {one.result(max(1, deadline - time.monotonic())) for one in questions}
    assert answered_by == {process.pid for process in shop.processes.values()}
    load.see_work_through()


def assert_is_guarded(shop):
    """Three replicas all vote, and of two only one does. A replica that is left without a majority takes no task."""
    count = 3 if len(shop.names) == 3 else 1
    shop.until("the roster", lambda: all(len(shop.voters(name)) == count for name in shop.names))
    survivor = next(name for name in shop.names if shop.voters(name) != [name])
    for name in set(shop.names) - {survivor}:
        shop.processes[name].kill()
        shop.processes.pop(name).wait()
    at = f"--at={shop.address(survivor)}"
    shop.until("the loss", lambda: shop.ask("status", at)["view"]["members"] == [survivor])
    before = shop.calls()
    shop.cli("submit", "ship", '"alone"', at, status=1)
    shop.linger()
    assert shop.calls() == before


def one_at_a_time(shop, load):
    """The last replica goes first, and stays a canary for a whole stage."""
    for name in reversed(shop.names):
        shop.replace(name, CURRENT)
        assert_each_replica_does_its_share(shop, load)


def all_at_once(shop, load):
    shop.stop_all()
    shop.start_all(shop.names, CURRENT)
    assert_each_replica_does_its_share(shop, load)


def after_a_rollback_of_the_canary(shop, load):
    for name, program in [("a", CURRENT), ("a", old_release("0.9.0")), *((name, CURRENT) for name in shop.names)]:
        shop.replace(name, program)
        assert_each_replica_does_its_share(shop, load)


CASES = [
    pytest.param(
        names,
        beginning,
        upgrade,
        id=f"{names}-{beginning.strip('-')}-{upgrade.__name__}",
        marks=() if (names, beginning, upgrade) == ("ab", "--new", one_at_a_time) else pytest.mark.soak,
    )
    for names in ("ab", "abc")
    for beginning in ("--new", "--bootstrap-expect")
    for upgrade in (one_at_a_time, all_at_once, after_a_rollback_of_the_canary)
]


@pytest.mark.promise("A rolling upgrade loses and doubles no action")
@pytest.mark.parametrize(("names", "beginning", "upgrade"), CASES)
def test_the_mesh_keeps_working_and_ends_up_guarded(names, beginning, upgrade, tmp_path):
    with Shop(tmp_path, names, beginning) as shop:
        shop.start_all(names, old_release("0.9.0"))
        with Load(shop) as load:
            assert_each_replica_does_its_share(shop, load)
            upgrade(shop, load)
        assert_each_acted_once(shop, load.count)
        assert_is_guarded(shop)

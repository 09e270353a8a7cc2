"""The adapters' numbered calls on real processes: through an upgrade, through a rollback, and in a worker."""

import os

import pytest
from tests.marks import require
from tests.release.old_release import LATEST, old_release, with_old_sdk
from tests.release.program import CURRENT, ROOT
from tests.release.rig import HERE, Rig

pytestmark = pytest.mark.soak

FRAMEWORKS = ["langgraph", "openai_agents", "pydantic_ai"]
WAYS = [*FRAMEWORKS, "langgraph-inner"]


@pytest.fixture
def rig(tmp_path):
    for module in ("langchain.agents", "agents", "pydantic_ai"):
        require(module)
    with Rig(fixtures=HERE / "adapters", folder=tmp_path) as rig:
        yield rig


def start(rig, program, stage=0, name="a"):
    path = os.pathsep.join([*program.import_path, str(ROOT)])
    flags = [] if rig.processes else ["--new"]
    rig.start(name, *flags, join=list(rig.processes), program=program, KIT_STAGE=str(stage), PYTHONPATH=path)
    rig.wait_for_route("/readyz")


def paid_by(rig, task):
    return sorted(line.split()[2] for line in rig.trace() if line.startswith(f"paid {task} "))


def assert_paid_once(rig, task):
    outcome = rig.outcome(task)
    assert outcome.get("result") == "ann bob cy", outcome
    assert paid_by(rig, task) == ["ann", "bob", "cy"]


def assert_turns_go_on_through(rig, programs):
    """Kill the replica for each of four programs. The turns begin under the first two, and end two programs later."""
    for stage, (program, held) in enumerate(zip(programs, (4, 8, 4, 0), strict=True)):
        rig.kill()
        start(rig, program, stage)
        for way in WAYS if stage < 2 else ():
            rig.submit(f"staged/{way}-{stage}", stage)
        rig.until("the payments", lambda stage=stage, held=held: rig.trace().count(f"held at {stage}") == held)
        for way in WAYS if stage >= 2 else ():
            assert_paid_once(rig, f"staged/{way}-{stage - 2}")
    assert "left it out" not in (rig.folder / "a.log").read_text()


def test_the_open_turns_of_release_0_7_0_go_on(rig):
    assert_turns_go_on_through(rig, [with_old_sdk(old_release("0.7.0")), CURRENT, CURRENT, CURRENT])


def test_open_turns_go_on_through_upgrades_and_a_rollback(rig):
    old = with_old_sdk(old_release(LATEST))
    start(rig, old, name="b")
    start(rig, CURRENT)
    rig.stop("b")  # it is remembered, so it holds the mesh version back
    rig.wait_for_route("/readyz")
    rig.stop("a")
    assert_turns_go_on_through(rig, [old, CURRENT, old, CURRENT])


def test_a_worker_process_matches_calls_by_their_input(rig):
    start(rig, CURRENT)
    for way in WAYS:
        assert_paid_once(rig, rig.submit(f"reordered/{way}", False)["task"])
    for framework in FRAMEWORKS:
        task = rig.submit(f"reordered/{framework}-varying", True)["task"]
        assert "ctx.may_differ" in str(rig.outcome(task))
        assert paid_by(rig, task) == ["ann", "bob"]

"""Turns that wait when their replicas stop go on with other code: after an upgrade, and after a rollback."""

import json
from collections import Counter

import pytest
from tests.release.old_release import LATEST, old_release, releases_from, start_at_version_of
from tests.release.rig import HERE, NAMES, Rig

pytestmark = pytest.mark.slow

TURNS = {1: "order/1", 2: "chat/2"}
"""By their numbers. The order is async and takes signals. The chat runs in a thread, and takes messages."""
PARCELS = ["parcel 1", "parcel 2", "parcel 3"]
ACTIONS = Counter(["working", "working", "question 1", "question 2", "charge", "done", *PARCELS])


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "turns", folder=tmp_path) as rig:
        yield rig


def answer(rig, value):
    rig.wait_for_route("/readyz")
    rig.post("a", "/signal", {"task": "order/1", "name": "answer", "value": value})
    rig.submit(f"chat/answer-{value}", {"number": 2, "price": value})


def bring_to_the_second_question(rig):
    for number, task in TURNS.items():
        rig.submit(task, {"number": number, "price": "19.90"})
    rig.until("the first questions", lambda: len(rig.trace()) == 3 * len(TURNS))
    answer(rig, "1.1")
    rig.until("the second questions", lambda: len(rig.trace()) == 6 * len(TURNS))


def assert_the_turns_end_with_each_action_once(rig):
    answer(rig, "1.2")
    for number, task in TURNS.items():
        assert rig.outcome(task)["result"] == ["about herons", "about swifts", "39.80", "1.1", "1.2", *PARCELS]
        lines = [line for line in map(json.loads, rig.trace()) if line[0] == number]
        _, actions, tokens, versions = zip(*lines, strict=True)
        assert Counter(actions) == ACTIONS
        assert len(set(tokens) - {None}) == 1, f"{task} got a second draft"
        assert len(set(versions)) == 2, f"{task} has not run on both versions"
    assert rig.get("a", "/memory/finished")["value"] == len(TURNS)


@pytest.mark.parametrize("is_guarded", [pytest.param(False, marks=pytest.mark.soak), True], ids=["plain", "guarded"])
@pytest.mark.parametrize("release", releases_from("0.2.0"))
def test_the_turns_of_a_release_go_on_after_all_replicas_were_stopped_and_upgraded(rig, release, is_guarded):
    if is_guarded:
        rig.variables |= {"KIT_GUARDED": "1", "ACTONCE_ROSTER": ",".join(NAMES)}
    for name in NAMES:
        rig.start(name, "--preset=wan", *["--new"] * (name == "a"), join=NAMES, program=old_release(release))
    rig.wait_for_route("/readyz")
    if is_guarded:
        rig.until("three voters", lambda: len(rig.get("a", "/roster")["voters"]) == len(NAMES))
    bring_to_the_second_question(rig)
    rig.stop_all()
    for name in NAMES:
        rig.start(name, "--preset=wan", join=NAMES)
    assert_the_turns_end_with_each_action_once(rig)


@pytest.mark.parametrize("source", ["folder", "export"])
def test_the_latest_release_continues_turns_that_began_to_wait_at_its_mesh_version(rig, source):
    release = old_release(LATEST)
    start_at_version_of(rig, LATEST)
    bring_to_the_second_question(rig)
    rig.stop("a")
    if source == "export":
        rig.cli("journal", "export", "export.actonce", "--data=a")
        (rig.folder / "a").rename(rig.folder / "lost")
        rig.cli("journal", "import", "export.actonce", "--data=a", "--agent=kit", "--name=a", program=release)
    rig.start("a", "--new", program=release)
    assert_the_turns_end_with_each_action_once(rig)

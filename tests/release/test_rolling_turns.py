"""Three real processes of a release are replaced one by one, under load and while turns wait.

A guarded mesh first upgrades its majority and rolls that back, which it can while one replica holds the version back.
"""

import itertools
import json
import math
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass

import pytest
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.program import CURRENT
from tests.release.rig import HERE, NAMES, WAIT_S, Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.slow

FLAGS = ("--preset=wan",)
"""On a busy machine, a stall must not pass for a partition."""
TURNS_MIN = 96
UNASKED_MAX = 6
"""New turns that have not come to their first wait. It fits the load to the machine."""
LAST_STAGE = math.inf
"""No turn begins, and every question is answered."""
ACTIONS = Counter(["working", "working", "question 1", "question 2", "charge", "done"])
ACTIONS.update(["parcel 1", "parcel 2", "parcel 3"])


@dataclass
class Turn:
    number: int
    kind: str
    due: tuple[int, int]
    """The stages at which its two questions are answered."""
    answered: int = 0

    @property
    def task(self):
        return f"{self.kind}/{self.number}"


def actions_of(rig):
    """By the number of a turn: (action, token of its draft, version of the process) for each line of the trace."""
    found = defaultdict(list)
    for line in (rig.folder / "trace").read_text().split("\n")[:-1]:  # the last may still be being written
        number, *action = json.loads(line)
        found[number].append(action)
    return found


class People:
    """Begin turns without a pause, and answer each question at once or up to three replacements later."""

    def __init__(self, rig):
        self.turns = []
        self.stage = 0
        self.has_answered_all = False
        self._rig = rig
        self._replicas = itertools.cycle(NAMES)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()

    def _run(self):
        while not self._stopping.wait(0.05):
            asked = {(number, action) for number, found in actions_of(self._rig).items() for action, *_ in found}
            for turn in self.turns:
                if (turn.number, f"question {turn.answered + 1}") in asked and turn.due[turn.answered] <= self.stage:
                    self._answer(turn)
            unasked = sum((turn.number, "question 1") not in asked for turn in self.turns)
            if self.stage < LAST_STAGE and unasked < UNASKED_MAX:
                self._begin(len(self.turns))
            self.has_answered_all = self.stage == LAST_STAGE and all(turn.answered == 2 for turn in self.turns)

    def _begin(self, number):
        first = self.stage + number // 2 % 4
        turn = Turn(number, ("order", "chat")[number % 2], (first, first + number // 8 % 3))
        self.turns.append(turn)
        self._send("/submit", kind=turn.kind, key=str(number), payload={"number": number, "price": "19.90"})

    def _answer(self, turn):
        value = f"{turn.number}.{turn.answered + 1}"
        if turn.kind == "order":
            self._send("/signal", task=turn.task, name="answer", key=value, value=value)
        else:
            self._send("/submit", kind="chat", key=f"answer-{value}", payload={"number": turn.number, "price": value})
        turn.answered += 1

    def _send(self, path, **body):
        """Repeat it at the next replica until one acknowledges it."""
        while self._rig.call(next(self._replicas), path, body)[0] not in (200, 202):
            if self._stopping.wait(0.02):
                return

    def wait_for_more(self, count):
        wanted = len(self.turns) + count
        self._rig.until("more turns", lambda: len(self.turns) >= wanted)


def replace(rig, name, program):
    rig.stop(name)
    rig.start(name, *FLAGS, join=NAMES, program=program)
    rig.wait_for_route("/readyz")


def ran_on_both_releases(actions):
    """Only a turn's own posts have a token."""
    return len({version for _, token, version in actions if token}) == 2


@pytest.mark.promise("A rolling upgrade loses and doubles no action")
@pytest.mark.parametrize(
    ("release", "is_guarded"),
    [
        pytest.param(
            name,
            is_guarded,
            id=name + "-guarded" * is_guarded,
            marks=() if name == LATEST and is_guarded else pytest.mark.soak,
        )
        for name, release in RELEASES.items()
        for is_guarded in (False, True)
        if release.mesh_version >= (5 if is_guarded else 2)
    ],
)
def test_no_action_of_a_waiting_turn_is_lost_or_doubled(release, is_guarded, tmp_path):
    old, old_version = old_release(release), RELEASES[release].mesh_version
    replacements = [("a", CURRENT), ("b", CURRENT), ("a", old), ("b", old)] if is_guarded else []
    replacements += [(name, CURRENT) for name in NAMES]
    turns_per_stage = TURNS_MIN // (len(replacements) + 1)
    with Rig(fixtures=HERE / "turns", folder=tmp_path) as rig:
        if is_guarded:
            rig.variables |= {"KIT_GUARDED": "1", "ACTONCE_ROSTER": ",".join(NAMES)}
        for name in NAMES:
            rig.start(name, *FLAGS, *["--new"] * (name == "a"), join=NAMES, program=old)
        rig.wait_for_route("/readyz")
        if is_guarded:
            rig.until("three voters", lambda: len(rig.get("a", "/roster")["voters"]) == len(NAMES))
        with People(rig) as people:
            for name, program in replacements:
                people.wait_for_more(turns_per_stage)
                assert {rig.get(at, "/upgrade")["mesh_version"] for at in NAMES} == {old_version}
                rig.until("an open approval", lambda: rig.get("a", "/tasks?waiting_for=signal"))
                people.stage += 1  # its answers arrive while the replica leaves
                replace(rig, name, program)
            rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in NAMES))
            people.wait_for_more(turns_per_stage)
            people.stage = LAST_STAGE
            rig.until("all answers", lambda: people.has_answered_all)
        results = {turn.number: rig.outcome(turn.task)["result"] for turn in people.turns}
        actions = actions_of(rig)
        finished = rig.get("a", "/memory/finished")["value"]
        assert rig.get("a", "/dead") == []
        assert not any(rig.get(name, "/status")["gossip"].get("refused") for name in NAMES)
        rig.kill()
        rig.start("a", *FLAGS, program=old)
        if old_version == VERSION:
            assert rig.until("the rollback", lambda: rig.get("a", "/memory/finished"))["value"] == finished
        else:
            assert rig.processes["a"].wait(WAIT_S) != 0
            assert f"has format {VERSION}" in (tmp_path / "a.log").read_text()

    done = {turn.number: Counter(action for action, *_ in actions[turn.number]) for turn in people.turns}
    lost = {number: ACTIONS - found for number, found in done.items() if ACTIONS - found}
    doubled = {number: found - ACTIONS for number, found in done.items() if found - ACTIONS}
    crossed = Counter(turn.kind for turn in people.turns if ran_on_both_releases(actions[turn.number]))
    total = sum(found.total() for found in done.values())
    print(f"{len(done)} turns, {crossed.total()} on both releases, {total} actions; lost {lost}, doubled {doubled}")
    assert (lost, doubled, finished) == ({}, {}, len(done))
    for number, result in results.items():
        parcels = ["parcel 1", "parcel 2", "parcel 3"]
        assert result == ["about herons", "about swifts", "39.80", f"{number}.1", f"{number}.2", *parcels]
        assert len({token for _, token, _ in actions[number] if token}) == 1, f"turn {number} got a second draft"
    assert min(crossed["order"], crossed["chat"]) >= 3

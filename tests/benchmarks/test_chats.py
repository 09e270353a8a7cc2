"""The benchmarks of chats and overload, at sizes that say nothing of speed."""

import asyncio
import json
import subprocess
from dataclasses import dataclass, replace

import pytest
from benchmarks.chats import compare
from benchmarks.overload import Outcome, count_lost, overload
from tests.release.program import CURRENT

from actonce import ActonceError, Overloaded, StreamReset, TaskFailed
from actonce.lab.bench.chats import crowd as crowd_module
from actonce.lab.bench.chats.crowd import Crowd
from actonce.lab.bench.chats.model import ANSWER, TOKEN
from actonce.lab.bench.chats.run import ChatMesh

NEVER = object()
SURVIVED = Outcome(
    acknowledged=9,
    lost=0,
    refusals=0,
    errors_during={},
    errors_otherwise={},
    changed_views=0,
    repeated_model_calls=0,
    peak_before_mb=80,
    peak_mb=100,
    p99_before_s=0.1,
    p99_during_s=9.0,
    p99_after_s=0.2,
)


@dataclass
class FakeTurn:
    events: tuple = (ANSWER,)
    outcome: object = 0

    async def stream(self):
        for event in self.events:
            yield event

    async def result(self):
        if self.outcome is NEVER:
            await asyncio.Event().wait()
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return self.outcome


async def one_person(*answers, finish_limit_s=60):
    remaining = iter(answers)

    async def ask(person, number):
        assert (person, number) == (0, 0)
        if isinstance(answer := next(remaining), Exception):
            raise answer
        return answer

    crowd = Crowd(ask, range(1))
    await crowd.chat(0, finish_limit_s)
    return crowd


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("turn", "error"),
    [
        (FakeTurn(outcome=1), "wrong history"),
        (FakeTurn(events=(TOKEN,)), "wrong stream"),
        (FakeTurn(events=(TOKEN, ANSWER)), "wrong stream"),
        (FakeTurn(outcome=TaskFailed("no")), "TaskFailed"),
        (FakeTurn(outcome=NEVER), "unfinished"),
    ],
)
async def test_a_bad_turn_is_an_error_and_no_sample(turn, error):
    crowd = await one_person(turn, finish_limit_s=0 if error == "unfinished" else 60)
    assert crowd.errors == {error: 1}
    with pytest.raises(ActonceError, match="no turn was answered"):
        crowd.delays()


@pytest.mark.anyio
async def test_a_refusal_and_a_reset_are_no_errors(monkeypatch):
    monkeypatch.setattr(crowd_module, "RETRY_PAUSE_S", 0)
    crowd = await one_person(Overloaded("full", "disk", 1), FakeTurn(events=(TOKEN, StreamReset(2), ANSWER)))
    assert (crowd.errors, crowd.refusals, len(crowd.acknowledged), len(crowd.answer_added_s)) == ({}, 1, 1, 1)


@pytest.mark.anyio
async def test_a_turn_without_the_right_result_is_lost():
    assert await count_lost([(0, FakeTurn(outcome=outcome)) for outcome in (0, 1, TaskFailed("no"))]) == 2
    assert await count_lost([(0, FakeTurn(outcome=NEVER))], limit_s=0) == 1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"lost": 1}, "lost"),
        ({"changed_views": 1}, "taken for dead"),
        ({"repeated_model_calls": 1}, "repeated"),
        ({"peak_mb": 501}, "501 MB"),
        ({"p99_after_s": 0.5}, "did not return"),
        ({"errors_otherwise": {"unfinished": 1}}, "turns failed"),
        ({"p99_during_s": 0.2}, "not overloaded"),
    ],
)
def test_each_check_of_an_overload_can_fail(change, message):
    (failure,) = replace(SURVIVED, **change).failures(500)
    assert message in failure


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_replica_that_restarts_during_the_overload_is_noticed(tmp_path):
    class RestartingMesh(ChatMesh):
        async def ask(self, person, number):
            if person == 1:
                await self.workers[1].kill()
                await self.workers[1].begin()
                await self.workers[1].read()
            return await super().ask(person, number)

    async with RestartingMesh(tmp_path, 2) as mesh:
        outcome = await overload(mesh, usual=1, peak=1, duration_s=0)
    assert (outcome.acknowledged, outcome.lost, outcome.changed_views) == (3, 0, 2)


@pytest.mark.slow
def test_the_command_reports_every_figure():
    command = [*CURRENT.command, "bench", "chats", "--people", "4", "--duration", "1s", "--replicas", "1", "--json"]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout.splitlines()[-1])
    assert all(found[name] > 0 for name in ("first_token_added_p50_s", "answer_added_p99_s", "cpu_ms_per_turn"))
    assert (found["turns"], found["slots"], found["errors"]) == (4, "auto", {})


@pytest.mark.slow
def test_a_saturated_system_gets_one_run(monkeypatch):
    monkeypatch.setattr(compare, "SATURATED_S", -1)
    runs = []
    lines = compare.compare([compare.BARE], people=(3, 6), runs=2, say=runs.append, duration_s=0)
    (row,) = filter(None, lines[2:])
    assert len(runs) == 1
    assert row.startswith("| 3 | Bare asyncio |")
    assert row.endswith("| 3 | 0 |")

"""`actonce dead` with many tasks at once: which of them are meant, and what becomes of the rest when one is refused."""

import json
from typing import Any

import pytest
from click.testing import CliRunner

from actonce.cli.client import BrokenOff, Refused
from actonce.cli.main import commands

DEAD = {"late": "late", "unwanted": "cancelled", "killer": "set aside", "unlucky": "failed"}


class Mesh:
    """Answers as a replica does that lists `dead`."""

    dead = DEAD

    def rows(self, path: str, query: dict[str, str], *, limit: int) -> list[dict[str, Any]]:
        return [{"task": task, "state": state, "ended": "2026-12-01"} for task, state in self.dead.items()]

    def spans_cells(self) -> bool:
        return False

    def post(self, path: str, body: object, *, cell: None) -> dict[str, str]:
        _, order, task = path.split("/")
        if task == "killed":
            raise BrokenOff("it broke off")
        if task not in DEAD:
            raise Refused(f"no task {task!r} is known here", 404)
        return {"task": task, "state": order}


@pytest.fixture(autouse=True)
def mesh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.cli.dead.Client", lambda at, secret_file: Mesh())


def test_retry_all_leaves_out_what_somebody_called_off() -> None:
    result = CliRunner().invoke(commands, ["dead", "retry", "--all"])
    assert (result.exit_code, result.stdout) == (0, "unlucky was retry\nkiller was retry\n")
    assert result.stderr == "left out 2 that were cancelled or came late: name those that are to run\n"
    assert CliRunner().invoke(commands, ["dead", "retry", "unwanted"]).stdout == "unwanted was retry\n"
    assert CliRunner().invoke(commands, ["dead", "drop", "--all"]).stdout.count("\n") == len(DEAD)


def test_one_that_is_refused_does_not_keep_the_rest_from_being_tried_again() -> None:
    result = CliRunner().invoke(commands, ["dead", "retry", "forgotten", "unlucky"])
    assert (result.exit_code, result.stdout) == (1, "unlucky was retry\n")
    assert result.stderr == "actonce: no task 'forgotten' is known here\n"


def test_what_was_done_is_told_though_the_replica_ends_half_way() -> None:
    result = CliRunner().invoke(commands, ["dead", "retry", "unlucky", "killed", "killer", "--json"])
    assert (result.exit_code, json.loads(result.stdout)) == (1, [{"task": "unlucky", "state": "retry"}])
    assert result.stderr == "actonce: it broke off\n"


def test_who_finds_only_what_somebody_called_off_is_told_how_to_reach_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.cli.dead.ROWS_MAX", 2)
    monkeypatch.setattr(Mesh, "dead", {task: DEAD[task] for task in ("late", "unwanted")})
    result = CliRunner().invoke(commands, ["dead", "retry", "--all"])
    assert result.stderr.endswith("the newest 2: `actonce dead drop --all` makes room for older ones\n")

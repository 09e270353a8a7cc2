"""`actonce dead` with several named tasks: what becomes of the rest when one is refused."""

import json

import pytest
from click.testing import CliRunner

from actonce.cli.client import BrokenOff, Refused
from actonce.cli.main import commands

DEAD = {"late": "late", "unwanted": "cancelled", "killer": "set aside", "unlucky": "failed"}


class Mesh:
    """Answers as a replica does whose dead letters are `DEAD`."""

    def post(self, path: str, body: object) -> dict[str, str]:
        _, order, task = path.split("/")
        if task == "killed":
            raise BrokenOff("it broke off")
        if task not in DEAD:
            raise Refused(f"no task {task!r} is known here", 404)
        return {"task": task, "state": order}


@pytest.fixture(autouse=True)
def mesh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.cli.dead.Client", lambda at, secret_file: Mesh())


def test_one_that_is_refused_does_not_keep_the_rest_from_being_tried_again() -> None:
    result = CliRunner().invoke(commands, ["dead", "retry", "forgotten", "unlucky"])
    assert (result.exit_code, result.stdout) == (1, "unlucky was retry\n")
    assert result.stderr == "actonce: no task 'forgotten' is known here\n"


def test_what_was_done_is_told_though_the_replica_ends_half_way() -> None:
    result = CliRunner().invoke(commands, ["dead", "retry", "unlucky", "killed", "killer", "--json"])
    assert (result.exit_code, json.loads(result.stdout)) == (1, [{"task": "unlucky", "state": "retry"}])
    assert result.stderr == "actonce: it broke off\n"

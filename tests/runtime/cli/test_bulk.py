"""Filters and bulk actions on the command line and in a blocking client, with two real cells."""

import json
import shlex

import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.real_cells import SECRET, RealCells

from actonce import NonRetryable, SyncClient, TaskFailed
from actonce.cli import show
from actonce.cli.main import commands

COMMANDS = ("dead retry", "dead drop", "cancel")


def make_agent(_):
    agent = new_agent("shop")

    @agent.task("ship")
    async def ship(ctx, payload):
        raise NonRetryable(payload)

    return agent


def actonce(line, status=0):
    result = CliRunner().invoke(commands, shlex.split(line), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "arguments",
    [
        "",
        "--dry-run",
        "--since ''",
        "--until 7",
        "--since 23:59:59",
        "--knid a",
        "a/1 --all",
        "a/1 --kind ''",
    ],
)
def test_a_command_that_does_not_clearly_name_or_select_its_tasks_is_refused(command, arguments):
    actonce(f"{command} {arguments}", status=2)


@pytest.mark.parametrize("command", [command for command in COMMANDS if command != "dead retry"])
def test_only_a_retry_has_a_dry_run_for_a_named_task(command):
    actonce(f"{command} a/1 --dry-run", status=2)


@pytest.mark.slow
def test_filters_list_retry_drop_and_cancel_in_all_cells(tmp_path, monkeypatch):
    (tmp_path / "secret").write_bytes(SECRET)
    with RealCells(make_agent, tmp_path) as cells, SyncClient(cells.home.address, secret=SECRET) as client:
        monkeypatch.setenv("ACTONCE_SECRET_FILE", str(tmp_path / "secret"))
        monkeypatch.setenv("ACTONCE_AT", cells.home.address)
        cells.split()
        for number in range(8):
            with pytest.raises(TaskFailed):
                client.submit("ship", f"no \x1b[2Jbox {number}", key=number, conversation=f"c{number}").result(60)
            client.submit("ship", "later", key=f"later{number}", delay="1h")
        for command in COMMANDS:
            for empty in ("--kind ''", "--user ' '", "--error ''", "--conversation ''", "--all --error-group ''"):
                assert actonce(f"{command} {empty}", status=1).stdout == ""
            assert actonce(f"{command} --kind shp").output == "no task passes the filters\n"

        header, *lines = actonce("dead list --error box").stdout.splitlines()
        assert header.endswith("\tnot_posted\tcell")  # as released
        assert {line.split("\t")[-1] for line in lines} == {"home", "two"}
        assert "\x1b" not in "".join(lines)
        assert [row["task"] for row in json.loads(actonce("dead list --conversation ship/c3 --json").stdout)] == [
            "ship/3"
        ]
        dry = actonce("dead drop --error 'box 5' --dry-run")
        assert (dry.stdout, dry.stderr) == ("ship/5 would be dropped, in ship/c5\n", "dry run: 1 would be dropped\n")
        assert len(client.dead_letters(kind="ship")) == 8

        assert actonce("cancel --kind ship --since 1h").stdout.count("was cancelled") == 8
        for number in range(8):
            with pytest.raises(TaskFailed):
                client.result(f"ship/later{number}", 60)
        retried = actonce("dead retry --all")
        assert sorted(retried.stdout.splitlines()) == [f"ship/{number} was retried" for number in range(8)]
        assert retried.stderr == "left out 8 that were cancelled or came late: name those that are to run\n"
        assert len(client.drop_tasks(state="cancelled")) == 8


@pytest.mark.parametrize(("cell", "is_terminal"), [({}, False), ({}, True), ({"cell": "two"}, True)])
def test_a_table_of_tasks_names_the_conversation(monkeypatch, capsys, cell, is_terminal):
    monkeypatch.setattr(show, "on_terminal", lambda: is_terminal)
    row = {"task": "ship/1", "conversation": "ship/ada", "attributes": {}, **cell}
    show.print_tasks([row], ("task",), as_json=False)
    assert "ship/ada" in capsys.readouterr().out

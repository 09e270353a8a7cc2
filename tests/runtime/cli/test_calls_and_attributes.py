"""`actonce call`, `submit --attribute` and `--where`, against real replicas."""

import asyncio
import json
import re
import shlex

import pytest
from click.testing import CliRunner
from tests.runtime.client.scripted import Scripted, reply
from tests.runtime.server.calling import PAST_A_LIMIT, UNRULY, WAIT_S, make_agent, until_one_waits

from actonce import Replica, TaskFailed
from actonce.cli import show
from actonce.cli.main import commands
from actonce.client.network import Fault

pytestmark = pytest.mark.anyio

WITH_FILTERS = ("tasks", "dead list", "dead retry", "dead drop", "cancel")


def run(line, status=0, stdin=None):
    result = CliRunner().invoke(commands, shlex.split(line), stdin, catch_exceptions=False, color=True)
    assert result.exit_code == status, result.output
    return result


async def actonce(*arguments, **options):
    return await asyncio.to_thread(run, *arguments, **options)


@pytest.fixture
async def replica(tmp_path, monkeypatch):
    async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await replica.settled()
        monkeypatch.setenv("ACTONCE_AT", replica.address)
        yield replica


def asking(verb, value=None):
    return f"call desk/1 ask {shlex.quote(json.dumps([verb, value]))}"


async def test_each_outcome_of_a_call_has_its_exit_status(replica):
    desk = await replica.submit("desk", None, key="1")
    early = await actonce(f"{asking('count')} --timeout 0 --json", status=3)
    key = re.search(r"repeat it with --key (\S+)\n", early.stderr)[1]
    assert json.loads(early.stdout) == {"task": "desk/1", "name": "ask", "key": key, "answered": False, "result": None}
    await desk.signal("open")
    assert (await actonce(asking("count"))).stdout == "2\n"
    assert json.loads((await actonce(f"{asking('count')} --key {key} --json")).stdout)["result"] == 1
    await actonce(f"{asking('echo')} --key {key}", status=1)

    refused = await actonce(asking("refuse", "no such page"), status=5)
    assert (refused.stdout, refused.stderr) == ("", "actonce: desk/1 refused the call: no such page\n")
    await until_one_waits(replica)
    assert "desk/1" in (await actonce("tasks --waiting-for call")).stdout
    assert "is waiting for call 'ask', not for 'aks'" in (await actonce("call desk/1 aks --timeout 0", status=3)).stderr
    assert "has ended without an answer" in (await actonce(asking("end"), status=6)).stderr
    assert "takes no call" in (await actonce(asking("count"), status=6)).stderr
    await actonce("call desk/1 ask yes", status=2)
    await actonce("call desk/unknown ask", status=1)


@pytest.mark.parametrize("fault", [Fault.NOT_CONNECTED, Fault.CLOSED])
def test_a_call_names_its_key_if_the_replica_is_lost_after_it_has_stored_it(fault, monkeypatch):
    answers = iter([reply(403, {"error": "not for this token"}), reply(200, {"answered": False})])
    network = Scripted(a=lambda message: next(answers, fault))
    monkeypatch.setattr("actonce.cli.client.BlockingNetwork", lambda tls: network)
    assert "--key 'my key'" in run("call desk/1 ask --key 'my key' --at a:1", status=3).stderr


async def test_answers_reasons_and_attributes_stay_text(replica, monkeypatch):
    monkeypatch.setattr(show, "on_terminal", lambda: True)
    monkeypatch.setenv("COLUMNS", "400")
    await actonce(f"submit desk null --key 1 --attribute {shlex.quote(f'note={UNRULY}')}")
    await actonce("signal desk/1 open")
    answer = (await actonce(asking("echo", UNRULY))).stdout
    assert json.loads(answer) == UNRULY
    reason = (await actonce(asking("refuse", UNRULY), status=5)).stderr
    listed = (await actonce("tasks")).stdout.partition("\n")[2]
    for line in (answer, reason, listed):
        assert "<b>&amp;</b>" in line
        assert line.removesuffix("\n").isprintable()
    for options in ("", "--internals"):
        lines = (await actonce(f"explain desk/1 {options}")).stdout.split("\n")
        assert all(line.isprintable() and not line.startswith("x-header") for line in lines)


async def test_attributes_are_listed_on_a_terminal_and_in_json_but_a_pipe_keeps_its_columns(replica, monkeypatch):
    await actonce("submit broken null --key 0 --wait 60", status=1)
    headers = [(await actonce(command)).stdout.partition("\n")[0] for command in ("tasks", "dead list")]
    await actonce("submit broken null --key 1 --wait 60 --attribute zip=007 --attribute sum=a=b", status=1)
    with pytest.raises(TaskFailed):
        await (await replica.submit("broken", None, attributes={f"a{n}": "x" * 256 for n in range(32)})).result(WAIT_S)
    monkeypatch.setenv("COLUMNS", "400")
    for command, header in zip(("tasks", "dead list"), headers, strict=True):
        monkeypatch.setattr(show, "on_terminal", lambda: False)
        lines = (await actonce(command)).stdout.splitlines()
        assert (lines[0], {line.count("\t") for line in lines}) == (header, {header.count("\t")})
        monkeypatch.setattr(show, "on_terminal", lambda: True)
        assert json.loads((await actonce(f"{command} --json")).stdout)[1]["attributes"] == {"zip": "007", "sum": "a=b"}
        table = (await actonce(command)).stdout
        assert "sum=a=b zip=007" in table
        assert "x... (32 in all)" in table


NUMBERS = [40.0, 1.5, -0.0, 1e-07, 1e22, 1e300, 7, -(2**63), True, False]
TEXTS = [
    "1.0",
    "1",
    "1.10",
    "007",
    "1e5",
    "nan",
    "null",
    "",
    " ",
    "in review",
    '"hi"',
    "C:\\new",
    "é=ü",
    "\n" * 256,
    UNRULY,
]


async def test_where_finds_each_value_that_explain_prints(replica):
    for key, value in enumerate([*NUMBERS, *TEXTS]):
        await replica.submit("desk", None, key=key, attributes={"x": value}, delay="1h")

    async def found(pair):
        return [row["task"] for row in json.loads((await actonce(f"tasks --json --where {shlex.quote(pair)}")).stdout)]

    for key, value in enumerate([*NUMBERS, *TEXTS]):
        shown = re.search(r"\bx=.*", (await actonce(f"explain desk/{key}")).stdout)[0]
        assert await found(shown) == [f"desk/{key}"], shown
        typed = value if isinstance(value, str) else json.dumps(value)
        assert await found(f"x={typed}") == [f"desk/{key}"], typed
    assert await found("x=1.1") == await found("x=1e999") == []


async def test_every_command_with_filters_obeys_where(replica):
    for key, customer in enumerate(("acme", "acme", "other")):
        options = f"--key {key} --attribute customer={customer} --attribute number={key}"
        await actonce(f"submit desk - --lines --conversation {key} {options}", stdin="null\n")
        await actonce(f"submit broken null --wait 60 {options}", status=1)

    async def tasks_of(line):
        return sorted(row["task"] for row in json.loads((await actonce(f"{line} --json")).stdout))

    assert await tasks_of("tasks --where customer=acme --where number=1") == ["broken/1", "desk/1-1"]
    assert await tasks_of("dead list --where customer=acme") == ["broken/0", "broken/1"]
    assert await tasks_of("cancel --where customer=") == []
    assert await tasks_of("cancel --where customer=acme") == ["desk/0-1", "desk/1-1"]
    assert await tasks_of("dead drop --where customer=other") == ["broken/2"]
    assert await tasks_of("dead retry --where number=1") == ["broken/1"]


@pytest.mark.parametrize("command", ["submit desk null --attribute", *(f"{name} --where" for name in WITH_FILTERS)])
def test_a_bad_pair_is_refused_before_a_replica_is_asked(command, monkeypatch):
    monkeypatch.setattr("actonce.cli.client.BlockingNetwork", lambda tls: pytest.fail("it made a client"))
    option = command.split()[-1]
    for pairs in ("''", "customer", "=acme", "'a b=1'", f"a=1 {option} a=2"):
        run(f"{command} {pairs}", status=2)
    for limit in ("32 attributes", "64 characters", "256 bytes"):
        pairs = f" {option} ".join(f"{name}={value}" for name, value in PAST_A_LIMIT[limit].items())
        assert f"the limit is {limit}" in run(f"{command} {pairs}", status=2).stderr

"""The command line: every mistake is one sentence and a status, every answer suits people and programs."""

import re
import socket
from pathlib import Path

import anyio.lowlevel
import anyio.to_thread
import click
import pytest
from click.testing import CliRunner
from rich.console import Console
from tests.runtime.cli.asking import WAIT_S, Asked, make_agent

from actonce import Agent, Replica
from actonce.cli.main import commands
from actonce.cli.show import status_page
from actonce.core.errors import ConfigError, Draining, NoSuchTarget, TaskFailed
from actonce.core.settings import LAN, PAYLOAD_BYTES_MAX, REQUEST_BYTES_MAX, Settings

# Help


@pytest.mark.parametrize("name", sorted(commands.commands))
def test_help_teaches(name: str) -> None:
    result = CliRunner().invoke(commands, [name, "--help"], prog_name="actonce")
    assert result.exit_code == 0
    assert "Example" in result.output
    for parameter in commands.commands[name].params:
        if isinstance(parameter, click.Option):
            assert parameter.help, f"{name} {parameter.opts}"


GROUPS = [(), *((name,) for name, command in sorted(commands.commands.items()) if isinstance(command, click.Group))]


@pytest.mark.parametrize("path", GROUPS, ids=" ".join)
def test_every_summary_fits_one_line_of_80_columns(path: tuple[str, ...]) -> None:
    """Click uses 78 columns of an 80-column terminal."""
    group = commands.commands[path[0]] if path else commands
    output = CliRunner().invoke(commands, [*path, "--help"], terminal_width=78).output
    block = output.partition("\nCommands:\n")[2].partition("\n\n")[0]
    shown = dict(re.findall(r"^  ([a-z][\w-]*) +(.+)$", block, re.MULTILINE))
    assert shown == {name: command.help.partition("\n")[0] for name, command in group.commands.items()}
    assert all(summary.endswith(".") for summary in shown.values())
    assert max(map(len, block.splitlines())) <= 78


def test_help_groups_the_commands() -> None:
    output = CliRunner().invoke(commands, ["--help"]).output
    assert re.search(r"^ Control:\n  pause .*\n  drain ", output, re.MULTILINE)


def test_help_lists_each_option_of_run_once_as_common_or_tuning() -> None:
    output = CliRunner().invoke(commands, ["run", "--help"]).output
    sections = output.partition("\nOptions:\n Common:\n")[2].split("\n Tuning:\n")
    common, tuning = (re.findall(r"^  (--[\w-]+)", section, re.MULTILINE) for section in sections)
    assert "--join" in common
    assert "--forget-after" in tuning
    options = [one for one in commands.commands["run"].params if isinstance(one, click.Option)]
    assert sorted(common + tuning) == sorted(option.opts[0] for option in options)


@pytest.mark.parametrize(
    ("flag", "heading"),
    [("--tls-cert", "TLS"), ("--lock-tls-ca", "TLS"), ("--witness", "Guard"), ("--cell", "Cell"), ("--json", "Output")],
)
def test_help_lists_an_option_of_run_under_its_subject(flag: str, heading: str) -> None:
    before, _ = CliRunner().invoke(commands, ["run", "--help"]).output.split(f"\n  {flag} ")
    assert re.findall(r"^ (\w.*):$", before, re.MULTILINE)[-1] == heading


@pytest.mark.parametrize("example", ["actonce memory set balance -- -5", "actonce submit double -- -1"])
def test_help_says_how_to_give_what_begins_with_a_minus_sign(example: str) -> None:
    assert example in CliRunner().invoke(commands, [*example.split()[1:3], "--help"]).output


NO_NUMBER = [["submit", "echo", "1", "--wait", "nan"], ["stop", "--now", "--timeout", "nan"]]
TOO_SMALL = [["simulate", "bot:agent", option, "0"] for option in ("--tasks", "--seconds")]
MISPLACED = ["roster", "--at", "127.0.0.1:1", "add", "d"]


@pytest.mark.parametrize(
    "arguments",
    [["nonsense"], ["run"], ["tasks", "--limit", "0"], ["submit", "kind"], MISPLACED, *TOO_SMALL, *NO_NUMBER],
)
def test_wrong_usage_is_status_2(arguments: list[str]) -> None:
    assert CliRunner().invoke(commands, arguments).exit_code == 2


@pytest.mark.parametrize(("options", "seconds"), [((), LAN.forget_after_s), (("--forget-after", "2h"), 7_200.0)])
def test_how_long_a_replica_may_be_away(
    options: tuple[str, ...], seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(agent: Agent, *, settings: Settings, **others: object) -> None:
        raise ConfigError(f"away for {settings.forget_after_s:g} s")

    monkeypatch.setattr("actonce.cli.run.load_agent", lambda target: make_agent())
    monkeypatch.setattr("actonce.cli.run.Replica", refuse)
    result = CliRunner().invoke(commands, ["run", "bot:agent", "--name", "a", *options])
    assert (result.exit_code, result.stderr) == (1, f"actonce: away for {seconds:g} s\n")


# Asking a replica


@pytest.mark.anyio
async def test_submit_once_and_wait(asked: Asked) -> None:
    result = await asked("submit", "echo", '{"n": [1, "é"]}', "--key", "k", "--wait", "20")
    assert (result.exit_code, result.stdout) == (0, 'echo/k accepted\necho/k is done: {"n": [1, "é"]}\n')
    again = await asked.json("submit", "echo", "-", "--key", "k", "--wait", "20", stdin='{"n": [1, "é"]}')
    assert again == {"task": "echo/k", "new": False, "ok": True, "result": {"n": [1, "é"]}}


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (("submit", "echo", "{'n': 1}"), "the payload is not JSON: "),
        (("submit", "echo", "NaN"), "the payload is not JSON: NaN is not a JSON value"),
        (("submit", "echo", "1e999"), "the payload cannot be stored: "),
        (("submit", "other", "1"), "agent 'kevin' has no handler for 'other'; it has: echo, fail, spend, tell"),
        (("submit", "echo", "2", "--key", "used"), "key 'used' was used before with another payload for 'echo'"),
        (("submit", "echo", "1", "--key", "a\nb"), "key 'a\\nb': a key is an integer, a UUID, or printable"),
        (("submit", "fail", "1", "--wait", "20"), "failed: RuntimeError: no luck"),
        (("explain", "echo/nothing"), "no task 'echo/nothing' is known here"),
    ],
)
async def test_a_refusal_is_one_sentence(asked: Asked, arguments: tuple[str, ...], sentence: str) -> None:
    await asked.replica.submit("echo", 1, key="used")
    result = await asked(*arguments)
    assert result.exit_code == 1
    assert result.stderr.startswith("actonce: ")
    assert result.stderr.count("\n") == 1
    assert sentence in result.stderr


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize(
    ("size", "sentence"),
    [(PAYLOAD_BYTES_MAX, "the limit is 33,554,432 bytes"), (REQUEST_BYTES_MAX, "a replica reads at most 67,108,864")],
)
async def test_an_oversize_payload_is_refused(asked: Asked, size: int, sentence: str) -> None:
    result = await asked("submit", "echo", f'"{"x" * size}"')
    assert result.exit_code == 1
    assert sentence in result.stderr


@pytest.mark.anyio
async def test_what_a_replica_shows(asked: Asked) -> None:
    handle = await asked.replica.submit("echo", "\x1b[2J", key="one")
    await handle.result(WAIT_S)
    facts = await asked.json("status")
    assert (facts["replica"], facts["tasks"]["done"], facts["degraded"]) == ("a", 1, [])
    with (console := Console(force_terminal=False)).capture() as page:
        console.print(status_page({**facts, "degraded": ["\x1b"], "notes": ["\x1b"]}))
    assert "\x1b" not in page.get()
    lines = (await asked("status")).stdout
    assert "agent kevin, replica a: acts (first replica of a new mesh)" in lines
    assert "tasks 0 open, 0 running, 0 waiting, 1 done, 0 failed" in lines
    assert [row["task"] for row in await asked.json("tasks", "--state", "done")] == ["echo/one"]
    assert await asked.json("tasks", "--state", "failed", "--limit", "1") == []
    head, row = (await asked("tasks")).stdout.splitlines()
    assert head.split("\t")[:2] == ["task", "state"]
    assert row.split("\t")[:2] == ["echo/one", "done"]
    assert await asked.json("posts") == []
    story = (await asked("explain", "echo/one")).stdout
    assert " a claimed it: epoch 1000, incarnation " in story
    assert "\x1b" not in story
    assert (await asked.json("explain", "echo/one"))["state"] == "done"


@pytest.mark.anyio
async def test_doubts(asked: Asked) -> None:
    handle = await asked.replica.submit("tell", {"text": "hi"}, key="k")
    while not (rows := await asked.json("doubts", "list")):
        await anyio.lowlevel.checkpoint()
    assert [(row["effect"], row["sink"], row["body"]) for row in rows] == [("tell/k/#1", "room", {"text": "hi"})]
    assert rows[0]["waits"] == "check at the sink, then run `actonce doubts resolve`"
    assert (await asked("doubts", "resolve", "tell/k/#1")).exit_code == 2
    refused = await asked("doubts", "resolve", "tell/k/#2", "--skip")
    assert refused.stderr == "actonce: no effect 'tell/k/#2' is known here: see `actonce doubts list`\n"
    answer = await asked("doubts", "resolve", "tell/k/#1", "--posted", "--result", '{"id": 7}')
    assert answer.stdout == "tell/k/#1 counts as posted\n"
    assert await handle.result(WAIT_S) == {"id": 7}
    assert await asked.json("doubts", "list") == []
    assert [row["settled"] for row in await asked.json("doubts", "list", "--all")] == ["posted"]
    assert "in doubt: posted" in (await asked("doubts", "resolve", "tell/k/#1", "--resend")).stderr
    assert (await asked("dead", "retry")).exit_code == 2


@pytest.mark.slow
@pytest.mark.anyio
async def test_orders(asked: Asked) -> None:
    first = await asked.json("submit", "fail", "1", "--key", "k", "--after", "echo/one", "--priority", "3")
    assert first["task"] == "fail/k"
    assert (await asked.json("explain", "fail/k"))["held"].startswith("waits for echo/one, which is not known here.")
    assert "it waits for echo/one" in (await asked("explain", "fail/k")).stdout
    await asked("submit", "echo", "1", "--key", "one", "--delay", "10ms", "--wait", "20")
    handle = asked.replica.handle("fail/k")
    with pytest.raises(TaskFailed):
        await handle.result(WAIT_S)
    assert [row["task"] for row in await asked.json("dead", "list")] == ["fail/k"]
    assert (await asked("dead", "retry", "fail/k")).stdout == "fail/k was retried\n"
    with pytest.raises(TaskFailed):
        await handle.result(WAIT_S)
    await asked("submit", "echo", "1", "--key", "late", "--after", "fail/k", "--wait", "20")
    again = await asked.json("dead", "retry", "--all")
    assert [row["task"] for row in again] == ["fail/k", "echo/late"], "the cause first"
    with pytest.raises(TaskFailed):
        await asked.replica.handle("echo/late").result(WAIT_S)
    dropped = await asked.json("dead", "drop", "--all")
    assert dropped == [{"task": task, "state": "dropped"} for task in ("fail/k", "echo/late")]
    assert await asked.json("dead", "list") == []
    assert (await asked("cancel", "fail/k")).stdout == "fail/k is dropped\n"
    assert (await asked("dead", "retry", "echo/one")).stderr == (
        "actonce: task 'echo/one' is done: this is for what failed\n"
    )
    later = await asked.replica.submit("echo", 1, key="later", delay="1h")
    assert await later.cancel() == "cancelled"
    with pytest.raises(TaskFailed, match="it was cancelled"):
        await later.result(WAIT_S)


@pytest.mark.slow
@pytest.mark.anyio
async def test_more_dead_tasks_than_one_list_has(asked: Asked, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.client.bulk.PAGE_ROWS", 2)
    for module in ("client", "cli"):
        monkeypatch.setattr(f"actonce.{module}.bulk.BATCH_MAX", 2)
    for number in range(3):
        await asked("submit", "fail", "1", "--key", str(number), "--wait", "20")
    dropped = await asked("dead", "drop", "--all")
    assert dropped.stdout == "fail/0 was dropped\nfail/1 was dropped\nfail/2 was dropped\n"
    assert dropped.stderr == "2 of 3\n3 of 3\n"
    assert (await asked("dead", "drop", "--all")).stderr == ""


@pytest.mark.slow
@pytest.mark.anyio
async def test_orders_for_more_than_a_task(asked: Asked) -> None:
    assert (await asked("pause", "--kind", "echo", "--reason", "wrong prompt")).stdout == "kind echo is paused\n"
    handle = await asked.replica.submit("echo", 1, key="k")
    story = await asked.json("explain", "echo/k")
    assert re.match(r"does not start: kind echo is paused by a since \S+ \S+Z \(wrong prompt\)\. Run ", story["held"])
    assert "held     it does not start: kind echo" in (await asked("explain", "echo/k")).stdout
    assert "degraded: kind echo is paused by a since" in (await asked("status")).stdout
    stopped = (await asked("stop", "--now")).stdout.splitlines()
    assert stopped[0] == "the agent has stopped: confirmed by a"
    assert stopped[1].startswith("also: kind echo is paused by a since")
    assert (await asked.json("resume"))["also"] == [(await asked.json("status"))["orders"][0]["sentence"]]
    held = (await asked("drain", "--kind", "echo")).stderr
    assert "(wrong prompt): a drain would run the held tasks. " in held
    await asked("resume", "--kind", "echo")
    assert re.fullmatch(r"kind echo is draining: [01] open\n", (await asked("drain", "--kind", "echo")).stdout)
    await handle.result(WAIT_S)
    with pytest.raises(Draining):
        await asked.replica.submit("echo", 1)
    ordered = await asked.replica.control("run", kind="echo")
    assert (ordered.switch.mode, ordered.missing) == ("run", ())
    assert (await asked.replica.control("halt", timeout_s=5.0)).confirmed == ("a",)
    with pytest.raises(NoSuchTarget, match="no replica 'b' is known; there are: a"):
        await asked.replica.control("pause", replica="b")
    assert (await asked("stop", "--kind", "ecko")).stderr.startswith("actonce: no replica has a handler for 'ecko'; ")
    assert (await asked("stop", "--kind", "echo", "--replica", "a")).exit_code == 2
    assert (await asked("resume")).stdout == "the agent is resumed\n"
    assert await asked.json("report") == await asked.replica.report()
    assert (await asked("report")).stdout == "ran twice 0, doubled 0, doubts 0, memory 0\n"


@pytest.mark.anyio
async def test_what_a_replica_shows_of_its_quotas(asked: Asked) -> None:
    await (await asked.replica.submit("spend", 9)).result(WAIT_S)
    facts = await asked.json("quota")
    cents, requests = facts["limits"]
    assert (requests["limit"], requests["units"], requests["held"], requests["holders"]) == (
        *("llm/requests", 60, 60),
        {"a": 60},
    )
    assert (requests["in_use"], cents["spent"], facts["founders"]) == (1, 9, ["a"])
    [warning] = facts["warnings"]
    assert warning.startswith("llm/cents: 80 % of the budget of this day is used. Calls will wait")
    assert 20 < facts["quotas"]["llm"]["cooling_s"]["all"] <= 30
    lines = (await asked("quota")).stdout.splitlines()
    assert lines[0].split("\t")[:3] == ["limit", "units", "per"]
    assert lines[2].split("\t")[:4] == ["llm/requests", "60", "60s", "60"]
    assert "llm/cents: 9 of 10 spent this day, by all replicas" in lines
    assert any(line.startswith("llm: the provider asked for a pause (all): ") for line in lines)
    assert any(line.startswith("llm: used at 5") for line in lines)
    refused = await asked("quota", "--found")
    assert (refused.exit_code, refused.stderr) == (1, "actonce: rights were founded by a already\n")
    assert "llm/cents: 80 % of the budget of this day is used" in (await asked("status")).stdout


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_text_is_imported_and_exported_byte_for_byte(asked: Asked, tmp_path: Path) -> None:
    source, copy = tmp_path / "in.md", tmp_path / "out.md"
    for text in ("- Zürich\n\n", "\ufeff- Zürich\r\n- 😀 \x1b[1m", "- a long file\n" * 18_000):
        source.write_bytes(text.encode())
        assert (await asked("memory", "set", "MEMORY.md", "--file", str(source))).exit_code == 0
        await asked("memory", "get", "MEMORY.md", "--file", str(copy))
        assert copy.read_bytes() == source.read_bytes()
    source.write_bytes("- notes".encode("utf-16-le"))
    assert "save it as UTF-8" in (await asked("memory", "set", "MEMORY.md", "--file", str(source))).stderr


@pytest.mark.slow
@pytest.mark.anyio
async def test_memory(asked: Asked) -> None:
    assert (await asked("memory", "set", "mood", '"good"')).stdout == "mood is remembered\n"
    assert (await asked("memory", "set", "users", "[1]", "--field", "ada", "--ttl", "1h")).exit_code == 0
    assert (await asked("memory", "get", "mood")).stdout == '"good"\n'
    assert (await asked.json("memory", "get", "users"))["value"] == {"ada": [1]}
    assert [row["name"] for row in await asked.json("memory", "ls")] == ["mood", "users"]
    assert (await asked("memory", "set", "mood", "--", "-7")).exit_code == 0
    lines = (await asked("memory", "history", "mood")).stdout.splitlines()
    assert [line.split("\t")[-2:] for line in lines[1:]] == [['"good"', "replaced"], ["-7", "yes"]]
    assert re.fullmatch(r"20\d\d-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}Z\ta\t-\t-", lines[1].rsplit("\t", 2)[0])
    assert (await asked("memory", "rm", "mood")).stdout == "mood is forgotten\n"
    gone = await asked("memory", "get", "mood")
    assert (gone.exit_code, gone.stderr) == (1, "actonce: nothing is remembered under 'mood'\n")
    assert (await asked("memory", "set", "notes", "two\nlines", "--text")).stdout == "notes is remembered\n"
    assert (await asked("memory", "get", "notes")).stdout == "two\nlines\n"
    assert [row["shape"] for row in await asked.json("memory", "ls", "n")] == ["text"]
    assert '{"added": 9, "deleted": 0}' in (await asked("memory", "history", "notes")).stdout
    assert "neither fields" in (await asked("memory", "set", "notes", "x", "--text", "--ttl", "1h")).stderr
    for command in ("get", "history"):
        assert (await asked("memory", command, "")).stderr == "actonce: nothing is remembered under ''\n"
    assert (await asked("memory", "set", "..", "1")).stdout == ".. is remembered\n"
    assert (await asked("memory", "get", "..")).stdout == "1\n"
    assert (await asked("memory", "history", "..")).exit_code == 0
    wrong = await asked("memory", "set", "mood", "good")
    assert (wrong.exit_code, wrong.stderr.startswith("actonce: VALUE is not JSON")) == (1, True)


@pytest.mark.anyio
async def test_healthcheck(asked: Asked, tmp_path: Path) -> None:
    assert await asked.json("healthcheck") == {"ready": True, "degraded": []}
    async with Replica(make_agent(), name="b", data=tmp_path / "b", listen="127.0.0.1:0") as other:
        result = await asked("healthcheck", at=other.address)
    assert result.exit_code == 1
    assert result.stdout.startswith("not ready\n  not settled: ")
    assert len(result.stdout.splitlines()) == 2, "it cannot know yet what else there is, such as rights of quotas"


def test_the_environment_names_the_secret_file(tmp_path: Path) -> None:
    missing = str(tmp_path / "none")
    result = CliRunner().invoke(commands, ["status"], env={"ACTONCE_SECRET_FILE": missing, "ACTONCE_AT": "127.0.0.1:1"})
    assert (result.exit_code, f"the secret file {missing} cannot be read" in result.stderr) == (1, True), result.stderr


@pytest.mark.anyio
async def test_a_secret_is_asked_for_and_checked(asked: Asked, tmp_path: Path) -> None:
    right, wrong, empty = tmp_path / "right", tmp_path / "wrong", tmp_path / "empty"
    right.write_text("0123456789abcdef\n")
    wrong.write_text("fedcba9876543210\n")
    empty.write_text("\n")
    secret, data, listen = right.read_bytes(), tmp_path / "s", "127.0.0.1:0"
    async with Replica(make_agent(), name="s", data=data, listen=listen, secret=secret, new=True) as replica:
        await replica.settled()
        at = replica.address
        assert (await asked("status", "--secret-file", str(right), at=at)).exit_code == 0
        for arguments, sentence in (
            ((), "this mesh has a secret"),
            (
                ("--secret-file", str(wrong)),
                f"the replica at {at} has a different secret from the one in --secret-file",
            ),
            (("--secret-file", str(empty)), f"the secret file {empty} is empty"),
            (("--secret-file", str(tmp_path / "none")), "cannot be read: No such file or directory"),
        ):
            result = await asked("status", *arguments, at=at)
            assert (result.exit_code, sentence in result.stderr) == (1, True), result.stderr
        assert await asked.json("healthcheck", at=at) == {"ready": True, "degraded": None}, "not told is not nothing"
        told = await asked.json("healthcheck", "--secret-file", str(right), at=at)
        assert told == {"ready": True, "degraded": []}


@pytest.mark.parametrize(("at", "sentence"), [("127.0.0.1", "--at 127.0.0.1: "), ("", "nobody answers at ")])
def test_an_address_without_a_replica(at: str, sentence: str) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        at = at or f"127.0.0.1:{closed.getsockname()[1]}"
        result = CliRunner().invoke(commands, ["status", "--at", at])
    assert result.exit_code == 1
    assert result.stderr.startswith(f"actonce: {sentence}")


def test_what_is_no_text_is_no_json() -> None:
    result = CliRunner().invoke(commands, ["submit", "echo", "-"], input=b'"\xe9"')
    assert (result.exit_code, result.stderr.startswith("actonce: standard input is not UTF-")) == (1, True)

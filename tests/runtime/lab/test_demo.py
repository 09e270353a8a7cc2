"""The demo: what it sends, how it counts, and that nothing outlives it."""

import asyncio
import json
import signal
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.lab.support import wait_until
from tests.runtime.lab.demo_runs import demo, report

from actonce import Context, Replica
from actonce.cli import demo as cli_demo
from actonce.cli.demo import REPLICAS_MAX
from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.lab.demo.driver import Narrator
from actonce.lab.demo.feed import Feed
from actonce.lab.demo.messages import BUNDLED_COUNT, COMPLAINTS_MAX, bundled, load
from actonce.lab.demo.report import Report, claims_in, count_posts, takeover
from actonce.lab.wire import Unreached, Wire

WAIT_S = 60.0


# Messages


def test_bundled_messages_repeat_with_their_seed() -> None:
    assert bundled(1) == bundled(1) != bundled(2)
    assert len({message.id for message in bundled(1)}) == BUNDLED_COUNT


def test_a_broken_line_is_named_and_skipped(tmp_path: Path) -> None:
    file = tmp_path / "m.jsonl"
    lines = [
        '{"id": "1", "text": "one", "more": [1]}',
        "{'id': 2}",
        "",
        "[1]",
        '{"id": 4, "text": "x"}',
        '{"id": "1", "text": "again"}',
        '{"id": "", "text": "x"}',
        '{"id": "8", "text": "x", "n": NaN}',
        json.dumps({"id": "9", "text": "x" * 200_000}),
        '{"id": "ten", "text": "\\u00fcber"}',
    ]
    file.write_bytes("\n".join(lines).encode() + b'\n{"id": "11"}\n')
    complaints: list[str] = []
    messages = load(file, complaints.append)
    assert [message.id for message in messages] == ["1", "ten"]
    assert messages[0].payload == {"id": "1", "text": "one", "more": [1]}
    named = [int(sentence.partition(", line ")[2].partition(" ")[0]) for sentence in complaints]
    assert named == [2, 4, 5, 6, 7, 8, 9, 11]


def test_many_broken_lines_are_counted(tmp_path: Path) -> None:
    file = tmp_path / "m.jsonl"
    file.write_text('{"id": "1", "text": "one"}\n' + "x\n" * 100)
    complaints: list[str] = []
    load(file, complaints.append)
    assert len(complaints) == COMPLAINTS_MAX + 1
    assert complaints[-1] == f"{file}: 100 lines are skipped in all"


@pytest.mark.parametrize(("content", "sentence"), [(None, "cannot be read"), (b"\nx\n", "there is no message in")])
def test_a_file_without_messages(tmp_path: Path, content: bytes | None, sentence: str) -> None:
    file = tmp_path / "m.jsonl"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(ConfigError, match=sentence):
        load(file, lambda sentence: None)


# Counting


def test_lost_and_doubled_are_counted_by_message() -> None:
    posts = [{"body": {"to": name}, "key": key} for name, key in (("a", "1"), ("a", "2"), ("b", "3"), ("a", "1"))]
    assert count_posts(["a", "b", "c"], [*posts, {"body": "not ours", "key": None}]) == (["c"], {"a": 2})


def test_takeover_counts_from_the_fall_to_the_next_claim_of_another() -> None:
    def claim(second: float, who: str, epoch: int) -> str:
        return f"1970-01-01 00:00:{second:06.3f}Z {who} claimed it: epoch {epoch}, incarnation 1"

    taken = [claim(1, "c", 1), claim(2, "a", 2), claim(3.25, "b", 3), claim(9, "c", 4)]
    kept = [claim(2, "a", 2), "1970-01-01 00:00:02.500Z a finished it (epoch 2)"]
    unsent = [claim(4, "b", 3)]
    again = [claim(2, "a", 2), claim(5, "a", 3)]
    assert takeover([taken, kept, unsent, again], "a", 3.0) == [0.25, 1.0]
    assert takeover([[claim(3, "b", 3)]], "a", 3.0004) == [0.0]


@pytest.mark.anyio
async def test_the_story_of_a_real_replica_can_be_read(tmp_path: Path) -> None:
    agent = new_agent("kevin")

    @agent.task("echo")
    async def echo(ctx: Context, value: Any) -> Any:
        return value

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await (await replica.submit("echo", 1, key="k")).result(WAIT_S)
        wire = Wire(int(replica.address.rpartition(":")[2]))
        status, story = await wire.ask("GET", "/explain/echo%2Fk", limit_s=WAIT_S)
        wire.close()
    assert status == 200
    assert [claim.by for claim in claims_in(story["story"])] == ["a"]


def test_a_report_is_ok_only_if_nothing_is_wrong() -> None:
    assert report().ok
    assert [wrong.ok for wrong in (report(lost=1), report(doubled=1), report(convergence_s=None))] == [False] * 3
    assert report().as_json()["pause_takeover_s"] == 1.6
    assert dict(report().rows())["takeover after SIGKILL"] == "none (0 tasks)"


def test_with_json_the_story_is_apart_from_the_report(monkeypatch: pytest.MonkeyPatch) -> None:
    """`.ci/run` runs all of it."""

    async def told(*_: object, narrator: Narrator, **rest: object) -> Report:
        narrator.say("once upon a time")
        return report()

    monkeypatch.setattr(cli_demo, "run_demo", told)
    done = CliRunner().invoke(commands, ["demo", "--json"])
    assert (done.exit_code, json.loads(done.stdout), done.stderr) == (0, report().as_json(), "once upon a time\n")


# Parts


@pytest.mark.anyio
async def test_the_wire_keeps_its_connection_and_says_when_nobody_answers() -> None:
    async with Feed() as feed:
        wire = Wire(int(feed.url.rpartition(":")[2]))
        assert await wire.ask("POST", "/posts", {"n": 1}, limit_s=WAIT_S) == (200, {"id": 1})
        streams = wire._streams
        unknown = {"error": "this is a feed, not a replica: there is no GET /nothing"}
        assert await wire.ask("GET", "/nothing", limit_s=WAIT_S) == (404, unknown)
        assert wire._streams is streams
    with pytest.raises(Unreached):
        await wire.ask("GET", "/posts", limit_s=WAIT_S)
    wire.close()


@pytest.mark.anyio
async def test_the_wire_gives_up_in_time() -> None:
    gone = asyncio.Event()

    async def hold(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while await reader.read(1000):
                pass
        writer.close()
        gone.set()

    server = await asyncio.start_server(hold, "127.0.0.1", 0)
    wire = Wire(server.sockets[0].getsockname()[1])
    with pytest.raises(Unreached, match=r"within 0\.05 s"):
        await wire.ask("GET", "/", limit_s=0.05)
    await asyncio.wait_for(gone.wait(), WAIT_S)
    server.close()


# All of it


def descendants(pid: int) -> set[int]:
    direct = list[str]()
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # a thread that ended just now, as the one that waited for the killed replica
            direct += file.read_text().split()
    return {pid for child in map(int, direct) for pid in (child, *descendants(child))}


def has_ended(pid: int) -> bool:
    """A process that nobody has waited for stays in the table as a zombie."""
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError, ProcessLookupError:
        return True


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads the process table, and relies on prctl(2)")
@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGINT])
def test_no_process_outlives_the_demo(how: signal.Signals, tmp_path: Path) -> None:
    process = demo(tmp_path)
    process.line("killed")
    started = descendants(process.pid)
    assert len(started) >= 3
    process.signal(how)
    wait_until(lambda: all(map(has_ended, started)), WAIT_S)
    assert process.ended()[0] == (130 if how is signal.SIGINT else -how)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "status", "sentence"),
    [
        (("--rate", "fast"), 1, "actonce: --rate fast: write messages a second, as 20/s or 300\n"),
        (("--messages", "no/such/file"), 1, "actonce: the messages in no/such/file cannot be read: "),
        (("--replicas", str(REPLICAS_MAX + 1)), 2, "Usage: "),
    ],
)
def test_a_wrong_option_ends_it_at_once(arguments: tuple[str, ...], status: int, sentence: str, tmp_path: Path) -> None:
    with demo(tmp_path, *arguments) as process:
        found, _, err = process.ended()
    assert (found, err[: len(sentence)]) == (status, sentence)


@pytest.mark.parametrize(("checks_fences", "kept"), [(True, [35, 35, 40]), (False, [35, 31, 35, 40])])
def test_the_feed_refuses_only_a_replaced_owner(checks_fences, kept):
    async def post_all():
        async with Feed(checks_fences=checks_fences) as feed, httpx.AsyncClient(trust_env=False) as client:
            for fence in ("35", "31", "35", "40"):
                await client.post(
                    f"{feed.url}/posts", json={}, headers={"Idempotency-Key": "k", "Actonce-Fence": fence}
                )
            return [post.fence for post in feed.posts], len((await client.get(f"{feed.url}/fenced")).json())

    assert asyncio.run(post_all()) == (kept, 4 - len(kept))


@pytest.mark.parametrize(("fenced", "resent", "is_ok"), [(1, 1, True), (1, 0, False), (2, 2, False)])
def test_a_pause_explains_one_late_post_that_was_in_doubt(fenced, resent, is_ok):
    assert replace(report(), fenced=fenced, resent=resent).ok is is_ok

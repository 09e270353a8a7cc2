"""What `actonce run` tells of a replica while it runs."""

import logging
from collections.abc import Callable
from typing import Any, cast

import anyio
import pytest
from rich.console import Console
from rich.live import Live
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.cli.screen import Screen, _Lines, _Table, make_screen
from actonce.cli.show import print_lines
from actonce.cli.stopping import Stop
from actonce.cli.watching import _check_denials, _tell_degraded, watch, watch_leaving
from actonce.core.errors import ConfigError, JournalFailed
from actonce.engine.engine import Engine
from actonce.engine.queries import MeshStatus
from actonce.engine.status.health import DENIAL_S
from actonce.server.replica import Replica


def test_what_goes_on_is_told_once(capsys: pytest.CaptureFixture[str]) -> None:
    told: list[str] = []
    with make_screen("a", as_json=False) as screen:
        for facts in (["no link to b", "no lock service since 1 s"], ["no lock service since 2 s"], []):
            _tell_degraded(screen, told, facts)
            told = facts
    assert [line.removeprefix("a: ") for line in capsys.readouterr().out.splitlines()] == [
        "degraded: no link to b",
        "degraded: no lock service since 1 s",
        "no longer: no link to b",
        "no longer: no lock service since 2 s",
    ]


@pytest.mark.parametrize(
    "facts",
    [
        (
            "source 'room' failed once: no route; it starts again in 1 s",
            "source 'room' failed 2 times in a row: no route; it runs again",
            "source 'room' failed 3 times in a row: no route; it starts again in 4 s",
        ),
        (
            "source 'news': 1 calls in a row failed, the last with X",
            "source 'news': 2 calls in a row failed, the last with X",
        ),
        (
            "sink room is backing off after 5 failures in a row: X",
            "sink room is backing off after 6 failures in a row: X",
        ),
        (
            "llm/tokens: 12 more units were used here than estimated",
            "llm/tokens: 3400 more units were used here than estimated",
        ),
        (
            "minority side (1 of 3 voters reachable): 1 task waits for a majority",
            "minority side (1 of 3 voters reachable): 2 tasks wait for a majority",
        ),
        (
            "no live replica has a handler for kind 'old'. 8 tasks wait for one.",
            "no live replica has a handler for kind 'old'. 9 tasks wait for one.",
        ),
        (
            "stamps of b are 60 minutes ahead of the local clock. X",
            "stamps of b are 59 minutes ahead of the local clock. X",
        ),
        (
            "copying the archive of b: 900 of at most 30,000 rows, 9 MB. X",
            "copying the archive of b: 1,200 of at most 30,100 rows, 12 MB. X",
        ),
        ("the archive has 1 damaged row, such as X", "the archive has 2 damaged rows, such as X"),
    ],
    ids=["listener", "poll", "sink", "overshoot", "minority", "handler", "clock", "catch-up", "damage"],
)
def test_what_goes_on_failing_is_told_once(facts: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    told: list[str] = []
    with make_screen("a", as_json=False) as screen:
        for fact in facts:
            _tell_degraded(screen, told, [fact])
            told = [fact]
    assert capsys.readouterr().out.splitlines() == [f"a: degraded: {facts[0]}"]


def test_words_of_strangers_do_not_command_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    """Errors quote them: in what is degraded, in the log, in the story of a task."""
    strange = "no room \x1b]0;title\x07\r\n"
    screens: tuple[Screen, ...] = (_Lines("a", False), _Table("a", Live(console=Console(force_terminal=False))))
    for screen in screens:
        screen.event("degraded", strange)
        print(screen.log_handler().format(logging.makeLogRecord({"msg": strange})))
    print_lines([strange])
    told = capsys.readouterr().out
    assert told.count("title") == 5
    assert told.replace("\n", "").isprintable()


def refused(reason: str, *last_view: str) -> MeshStatus:
    """A replica that only its `--join` address could let in."""
    view = {"number": 0, "members": list(last_view), "lingering": []}
    return MeshStatus(settled=None, view=view, linked=False, denials={"b:7420": reason}, patient=False)


def test_who_was_a_member_waits_until_the_others_have_its_secret() -> None:
    _check_denials(refused("wrong secret", "a", "b"), ("b:7420",))
    for found in (refused("wrong secret"), refused("name taken: another live replica is called 'a'", "a", "b")):
        with pytest.raises(ConfigError, match="b:7420 refuses this replica"):
            _check_denials(found, ("b:7420",))


class Watched:
    """As much of a replica as `watch` needs for one look."""

    def __init__(self, engine: Engine) -> None:
        self.engine, self.looked = engine, False

    async def settled(self) -> None:
        await anyio.sleep_forever()

    async def inspect(self, look: Callable[[Engine], Any]) -> Any:
        self.looked = True
        return look(self.engine)

    def came(self) -> bool:
        """As `Stop.came`."""
        return self.looked


def test_a_refusal_of_long_ago_ends_nobody() -> None:
    """Who slept has to settle anew, and may have no network yet. It had refused `b`, whose disk was lost."""

    async def scenario() -> None:
        lab = Lab(new_agent("kevin"))
        watched = Watched(lab.start("a"))
        reason = "name taken: a replica called 'b' with another journal is live, or was a moment ago"
        watched.engine.views.denied("b:7420", reason)
        await lab.lapse(DENIAL_S + 1)
        with make_screen("a", as_json=False) as screen:
            await watch(cast(Replica, watched), screen, cast(Stop, watched), ("b:7420",))
        assert watched.looked

    run(scenario)


class Busy(Watched):
    """A handler blocks the loop to which the answer goes."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab.start("a"))
        self.lab, self.looks = lab, 0

    async def inspect(self, look: Callable[[Engine], Any]) -> Any:
        self.looks += 1
        await self.lab.lapse(10.0)
        return look(self.engine)

    def came(self) -> bool:
        return self.looks == 3


def test_a_handler_that_blocks_for_seconds_does_not_silence_a_replica_for_minutes() -> None:
    async def scenario() -> None:
        lab = Lab(new_agent("kevin"))
        busy, began_s = Busy(lab), lab.loop.time()
        with make_screen("a", as_json=False) as screen:
            await watch(cast(Replica, busy), screen, cast(Stop, busy), ())
        assert lab.loop.time() - began_s < 40.0

    run(scenario)


class Broken(Watched):
    """Its disk failed."""

    async def inspect(self, look: Callable[[Engine], Any]) -> Any:
        raise JournalFailed("disk full")


def test_who_tells_what_a_leaving_replica_waits_for_raises_nothing_when_it_fails() -> None:
    """Whoever entered the replica gets that error, and `actonce run` would end with the traceback of a group."""

    async def scenario() -> None:
        broken = Broken(Lab(new_agent("kevin")).start("a"))
        with make_screen("a", as_json=False) as screen:
            await watch_leaving(cast(Replica, broken), screen)

    run(scenario)

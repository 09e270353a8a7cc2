"""What `actonce run` tells of a replica while it runs."""

import json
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
from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.queries import MeshStatus, Queries
from actonce.facade.status.health import DENIAL_S
from actonce.facade.status.steps import finish
from actonce.server.replica import Replica


def tell(*snapshots: list[Problem], as_json: bool = False) -> None:
    told: dict[str, str] = {}
    with make_screen("a", as_json=as_json) as screen:
        for problems in snapshots:
            _tell_degraded(screen, told, problems)


def test_what_goes_on_is_told_once_whatever_its_words(capsys: pytest.CaptureFixture[str]) -> None:
    link = Problem("no link: b", "no link to b")
    tell([link, Problem("locks", "no lock service since 1 s")], [Problem("locks", "it refuses us")], [])
    assert [line.removeprefix("a: ") for line in capsys.readouterr().out.splitlines()] == [
        "degraded: no link to b",
        "degraded: no lock service since 1 s",
        "no longer: no link to b",
        "no longer: no lock service since 1 s",
    ]


def test_a_problem_that_gets_worse_is_told_and_is_not_over(capsys: pytest.CaptureFixture[str]) -> None:
    near, reached = Problem("near", "9 of 10"), Problem("reached", "10 of 10", implies=["near"])
    tell([near], [reached], [near], [], as_json=True)
    events = map(json.loads, capsys.readouterr().out.splitlines())
    assert [(event["event"], event["problem"], event["fact"]) for event in events] == [
        ("degraded", "near", "9 of 10"),
        ("degraded", "reached", "10 of 10"),
        ("recovered", "reached", "10 of 10"),
        ("recovered", "near", "9 of 10"),
    ]


async def watch_for(lab: Lab, told: dict[str, str], seconds: float) -> None:
    with make_screen("a", as_json=False) as screen:
        for _ in range(round(seconds * 10)):
            _tell_degraded(screen, told, finish(Queries(lab.engine("a")).read_problems()))
            await lab.lapse(0.1)


def test_a_disk_that_goes_on_filling_has_not_recovered(capsys: pytest.CaptureFixture[str]) -> None:
    async def scenario() -> None:
        lab, told = Lab(new_agent("kevin")), {}
        engine = await lab.form()
        for free_mib in (50, 40, 30):
            lab.nodes["a"].disk.free_bytes = free_mib << 20
            await watch_for(lab, told, 1.0)
        lines = capsys.readouterr().out
        assert (lines.count("degraded: the disk has"), lines.count("no longer")) == (1, 0)
        lab.nodes["a"].disk.free_bytes = 100 * engine.settings.disk_reserve_bytes
        await watch_for(lab, told, 1.0)
        assert "no longer: the disk has 50.0 MiB free" in capsys.readouterr().out

    run(scenario)


def test_a_replica_that_stays_away_is_not_told_to_be_back(capsys: pytest.CaptureFixture[str]) -> None:
    """Its warning changes: it is silent, then unreachable, and then the majority is gone too."""

    async def scenario() -> None:
        lab, told = Lab(new_agent("kevin", guard="majority"), "abc", roster=("a", "b", "c")), {}
        await lab.form()
        for name in "bc":
            lab.pause(name)
            await watch_for(lab, told, 4.0)
        assert told.keys() >= {"silent: b", "missing replicas", "no majority"}
        lines = capsys.readouterr().out.splitlines()
        assert [line for line in lines if "no longer" in line and "no longer: contact" not in line] == []
        for name in "bc":
            lab.resume(name)
        await watch_for(lab, told, 8.0)
        assert told == {}

    run(scenario)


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

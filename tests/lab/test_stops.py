"""SIGSTOP of a replica at work: when it wakes no effect passes the gate until contact is fresh; others are doubts.

The handlers' own diary says what passed the gate and when; the other replicas say since when they hold it to be live
again. Nothing here is believed of the replica that slept.
"""

import asyncio
import signal
import time
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lab.support import Loaded, loaded

from actonce.core.settings import LAN
from actonce.lab.bench.event_log import BEGAN, FINISHED, PASSED, REFUSED, Line, elsewhere, under_way
from actonce.lab.demo.report import count_posts
from actonce.lab.mesh import Replica
from actonce_transports.limits import Timings

ROWS = 10_000
RATE = 40.0
FEED_DELAY_MS = 150.0
"""Long, so that some effects are on their way at any moment."""
GIVEN_UP_S = LAN.suspicion_s + LAN.grace_s
LONG_S = GIVEN_UP_S + 0.4
UNANSWERED_S = Timings().handshake_s + 1.0
"""Long enough for the others to have dialled it in vain."""
pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@dataclass(frozen=True, slots=True)
class Stop:
    """A replica that was stopped. Times are monotonic seconds."""

    name: str
    pid: int
    stopped: float
    woke: float
    missing: float
    """When another replica last did not hold it to be live; `woke` if they never missed it."""
    whole: float
    running: list[str]


def early(lines: list[Line], stop: Stop) -> list[Line]:
    """Effects that passed the gate of the sleeper after it woke and before the others had it back.

    Others were refused there, or their handlers were cancelled before they came to it: that is a race of two threads.
    A sink asks twice: one that was stopped between its first check and its note of that is refused by the second.
    """
    came = [line for line in lines if line.pid == stop.pid and stop.woke < line.at < stop.missing]
    refused = {line.subject for line in came if line.what == REFUSED}
    return [line for line in came if line.what == PASSED and line.subject not in refused]


def overtaken(lines: list[Line], stop: Stop) -> list[str]:
    """Tasks of the sleeper that began elsewhere while it slept."""
    began = (line for line in lines if line.what == BEGAN and line.pid != stop.pid)
    taken = {line.subject for line in began if stop.stopped < line.at < stop.whole}
    return [task for task in stop.running if task in taken]


def finished_elsewhere(lines: list[Line], stop: Stop) -> set[str]:
    """Tasks that came to their end elsewhere while it slept: nobody had its word on what was under way."""
    ended = (line for line in lines if line.what == FINISHED and line.pid != stop.pid)
    return {line.subject for line in ended if stop.stopped < line.at < stop.woke}


def left_before(lines: list[Line], stop: Stop) -> set[str]:
    """Keys of effects of its running tasks that had passed the gate shortly before it was stopped."""
    since = stop.stopped - FEED_DELAY_MS / 1000
    return {
        line.subject
        for line in lines
        if line.what == PASSED and line.pid == stop.pid and since < line.at < stop.stopped
        if line.subject.rpartition("/")[0] in stop.running
    }


def in_the_window(lines: list[Line], stop: Stop, posts: list[dict]) -> set[str]:
    """The effect, if any, that the sleeper held between the gate and its socket: the gate is its last event, and the
    post arrived after it woke. Only a sink that checks the fence refuses it (runtime/docs/reference/faults.md)."""
    last = [line for line in lines if line.pid == stop.pid and line.at < stop.woke][-1]
    woke_at = stop.woke + time.time() - time.monotonic()
    late = {
        f"reply/{post['body']['to']}/#1" for post in posts if post["body"]["by"] == stop.name and post["at"] > woke_at
    }
    return {last.subject} & late if last.what == PASSED else set()


async def freeze_while_posting(stage: Loaded) -> tuple[Replica, float] | None:
    """A replica that now stands still with a post on its way, and since when. None if we were too late for one."""
    for replica in stage.mesh.replicas:
        if posting(stage, replica, time.monotonic()):
            replica.child.freeze()
            stopped = time.monotonic()
            if posting(stage, replica, stopped):
                return replica, stopped
            replica.child.signal(signal.SIGCONT)
    return None


async def stop_for(stage: Loaded, seconds: float) -> Stop:
    """Stop a replica at work, wake it, and wait until the mesh is whole. A stop that outlasts the grace also lasts
    until the others have given it up and finished its tasks."""
    mesh = stage.mesh
    await mesh.until_whole()
    await mesh.until("load", lambda: len(stage.relay.deliveries) > RATE)
    victim, stopped = await mesh.until("a post", lambda: freeze_while_posting(stage))
    pid = victim.child.pid
    running = under_way([line for line in stage.diary.read() if line.at <= stopped], pid)
    others = [replica for replica in mesh.replicas if replica is not victim]

    async def is_replaced() -> bool:
        ended = elsewhere([line for line in stage.diary.read() if line.at > stopped], FINISHED, pid)
        return ended.keys() >= set(running) and not any([await sees(replica, victim.name) for replica in others])

    await asyncio.sleep(seconds)
    if seconds > GIVEN_UP_S:
        await mesh.until("the takeover", is_replaced)
    woke = missing = time.monotonic()
    victim.child.signal(signal.SIGCONT)
    while True:
        asked = time.monotonic()
        if all([await sees(replica, victim.name) for replica in others]):
            break
        missing = asked
    await mesh.until_whole()
    return Stop(victim.name, pid, stopped, woke, missing, time.monotonic(), running)


def posting(stage: Loaded, replica: Replica, now: float) -> bool:
    """Whether an effect of it is on its way, and stays so for a while."""
    lines, pid, since = stage.diary.read(), replica.child.pid, now - FEED_DELAY_MS / 2000
    left = (line for line in lines if line.what == PASSED and line.pid == pid and line.at > since)
    passed = {line.subject.rpartition("/")[0] for line in left}
    return bool(passed.intersection(under_way(lines, pid)))


async def sees(replica: Replica, name: str) -> bool:
    return name in (await replica.get("/status"))["view"]["members"]


async def run_stops(folder: Path, lengths: list[float], **environment: str) -> tuple[Loaded, list[Stop], list[str]]:
    """The stops one after the other, to the end of all work; what is wrong with what the feed got."""
    environment |= {"ACTONCE_BENCH_DAWDLE_S": "0.3"}
    async with loaded(folder, RATE, work_s=0.05, feed_delay_ms=FEED_DELAY_MS, **environment) as stage:
        stops = [await stop_for(stage, seconds) for seconds in lengths]
        await stage.end()
        assert await stage.mesh.converge(len(stage.messages)) == 1
        posts = await stage.mesh.posts()
        rows = await stage.mesh.replicas[0].get(f"/posts?limit={ROWS}")
        refused = sum(facts["gossip"].get("refused", 0) for facts in await stage.mesh.statuses())
        stage.diary.read()
    doubts = {row["effect"]: row["doubt"] for row in rows if row["doubt"]}
    answered = {row["effect"]: row["by"] for row in rows}
    lost, doubled = count_posts([message.id for message in stage.messages], posts)
    wrong = [f"{refused} messages between replicas were refused"] * bool(refused)
    wrong += [f"{name} is lost" for name in lost if doubts.get(f"reply/{name}/#1") != "skipped"]
    slipped = {key for stop in stops for key in in_the_window(stage.diary.lines, stop, posts)} & set(doubts)
    wrong += [f"{name} is doubled" for name in doubled if f"reply/{name}/#1" not in slipped]
    for stop in stops:
        over = finished_elsewhere(stage.diary.lines, stop)
        left = {key for key in left_before(stage.diary.lines, stop) if key.rpartition("/")[0] in over}
        left -= {key for key in left if answered[key] == stop.name}  # it had heard the answer, and said so, in time
        wrong += [f"{key} had left, its task was done again, and it is no doubt" for key in sorted(left - set(doubts))]
    print(f"{[(len(s.running), round(s.missing - s.woke, 3)) for s in stops]}, {len(doubts)} doubts, {wrong[:5]}")
    return stage, stops, wrong


@pytest.mark.soak
@pytest.mark.parametrize("askable", ["1", "0"], ids=["lookup", "no lookup"])
async def test_a_stopped_replica_lets_nothing_out_when_it_wakes(tmp_path: Path, askable: str) -> None:
    lengths = [0.5, UNANSWERED_S] if askable == "1" else [LONG_S]
    stage, stops, wrong = await run_stops(tmp_path, lengths, ACTONCE_BENCH_ASKABLE=askable)
    assert wrong == []
    for seconds, stop in zip(lengths, stops, strict=True):
        assert stop.running
        if seconds > GIVEN_UP_S:
            assert sorted(overtaken(stage.diary.lines, stop)) == sorted(stop.running)
            assert early(stage.diary.lines, stop) == []
        else:
            assert overtaken(stage.diary.lines, stop) == []
    assert any(left_before(stage.diary.lines, stop) for stop in stops)


async def test_a_replica_that_goes_on_regardless_is_found(tmp_path: Path, bug_patch: pytest.MonkeyPatch) -> None:
    environment: dict[str, str] = {}
    bug_patch.setitem(environment, "ACTONCE_LAB_PLANT", "deaf")
    stage, stops, wrong = await run_stops(tmp_path, [LONG_S, LONG_S], **environment)
    assert wrong or any(early(stage.diary.lines, stop) for stop in stops)

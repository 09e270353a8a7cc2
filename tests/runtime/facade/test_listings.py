"""Listings, counts, `explain` and `report` give the same answers whether tasks are resident or archived."""

import asyncio
import json
from typing import Any

import pytest
from tests.runtime.facade.histories import NULL, archived, ask, get, history, make_agent, next_page, pages
from tests.runtime.facade.listed import finish
from tests.runtime.harness import Lab, run

import actonce
from actonce.cli.show import status_lines
from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.facade.status import archived_disputes, paging
from actonce.facade.status.selection import Cursor, Selection
from actonce.mesh.archive_sync import CatchUpProgress
from actonce.storage.archive_rows import task_key
from actonce_crdt import Done, Task, stamp_wall_s

LISTINGS = (
    "/tasks",
    "/tasks?state=done",
    "/tasks?state=failed",
    "/tasks?state=held",
    "/tasks?kind=post",
    "/dead",
    "/dead?state=cancelled",
    "/posts",
    "/posts?kind=old&state=posted",
    "/posts?state=skipped",
    "/doubts?all=1",
)


async def answers(engine: Engine) -> dict[str, Any]:
    found = {target: await get(engine, target) for target in (*LISTINGS, "/report", "/result/post/k1")}
    status = await get(engine, "/status")
    found["counts"] = [status["tasks"], status["effects"], status["doubts"]]
    for row in found["/tasks"]:
        story = await get(engine, f"/explain/{row['task']}")
        found[row["task"]] = [story[name] for name in ("state", "payload", "result", "held", "story")]
    return found


def test_answers_are_the_same_after_archiving_and_on_a_fresh_replica() -> None:
    async def scenario() -> None:
        lab = await history("ab")
        before = await answers(lab.engine("a"))
        assert [len(before[target]) for target in LISTINGS] == [13, 7, 4, 1, 6, 5, 1, 15, 2, 1, 2]
        assert [len(before["/report"][name]) for name in ("ran_twice", "doubled", "doubts")] == [1, 1, 2]
        assert before["counts"][2] == 2
        await archived(lab)
        assert await answers(lab.engine("a")) == before
        fresh = lab.start("b")
        await lab.sure(lambda: fresh.ledger.digest == lab.engine("a").ledger.digest)
        assert await answers(fresh) == before

    run(scenario)


def test_a_resident_task_with_a_row_is_listed_and_counted_once() -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        before = await answers(engine)
        await archived(lab)
        for task in ("post/k1", "old/found", "old/doubled"):
            engine.ledger.write(engine.ledger.task(task).done)
            assert task in engine.ledger.residency.rows
        assert await answers(engine) == before

    run(scenario)


def test_an_archived_dead_letter_can_be_dropped() -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        await archived(lab)
        assert (await ask(engine, "/drop/fails/k2", "POST")).status == 200
        for number in range(4):  # enough entries for another compaction
            await lab.outcome("post", key=f"more{number}")
        for _ in range(2):
            assert [row["task"] for row in await get(engine, "/dead?kind=fails")] == [f"fails/k{n}" for n in (3, 1, 0)]
            counts = (await get(engine, "/status"))["tasks"]
            assert (counts["failed"], counts["dropped"]) == (3, 1)
            await lab.sure(lambda: "fails/k2" not in engine.ledger.state.tasks)

    run(scenario)


@pytest.mark.parametrize("path", ["/tasks", "/posts", "/dead", "/doubts"])
def test_pages_join_up_although_tasks_are_archived_and_submitted_in_between(path: str) -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        whole = await get(engine, f"{path}?all=1")
        first = await ask(engine, f"{path}?all=1&limit=1")
        await archived(lab)
        await lab.outcome("post", key="newer")
        rest = await pages(engine, next_page(first))
        assert [json.loads(first.body), *rest] == [[row] for row in whole]

    run(scenario)


@pytest.mark.parametrize("steps_before", [1, 2, 7])
def test_tasks_that_are_archived_while_a_page_is_read_appear_once(steps_before: int) -> None:
    async def scenario() -> None:
        lab = await history()
        queries = Queries(lab.engine("a"))
        whole = finish(queries.tasks(Selection(limit=100)))
        steps = queries.tasks(Selection(limit=100))
        for _ in range(steps_before):
            next(steps)
        await archived(lab)
        assert finish(steps) == whole

    run(scenario)


def test_since_is_inclusive_and_until_is_exclusive() -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        since = next(row["submitted"] for row in await get(engine, "/tasks") if row["task"] == "post/k1")
        until = stamp_wall_s(engine.ledger.task("post/k3").task.stamp)
        for _ in range(2):
            rows = await get(engine, f"/tasks?kind=post&since={since}&until={until}")
            assert [row["task"] for row in rows] == ["post/k2", "post/k1"]
            assert len(await get(engine, "/tasks?until=1e300")) == 13
            await archived(lab)

    run(scenario)


def test_a_filter_that_matches_little_gives_short_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        whole = await get(engine, "/posts")
        await archived(lab)
        monkeypatch.setattr(paging, "UNMATCHED_MAX", 1)
        found = await pages(engine, "/posts")
        assert len(found) > 2
        assert [row for page in found for row in page] == whole

    run(scenario)


def test_a_long_history_is_read_in_parts_and_only_as_far_as_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        ledger = engine.ledger
        for number in range(300):
            task = f"kind{number % 10}/{number}"
            ledger.write(Task(task, ledger.stamp(), "x", f"kind{number % 10}", NULL))
            ledger.write(Done(task, ledger.stamp(), "x", 1, True, NULL))
        await archived(lab)
        read: list[int] = []
        by_state = engine.world.archive.by_state

        def counted(*arguments: Any, reverse: bool) -> Any:
            rows = by_state(*arguments, reverse=reverse)
            read.append(len(rows))
            return rows

        monkeypatch.setattr(engine.world.archive, "by_state", counted)
        assert len(await get(engine, "/tasks?limit=5")) == 5
        assert sum(read) < 50
        listing = asyncio.ensure_future(get(engine, "/tasks?limit=1000"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert not listing.done()
        assert len(await listing) == 313

    run(scenario)


def test_the_report_says_how_many_archived_disputes_it_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        lab = await history()
        await archived(lab)
        monkeypatch.setattr(archived_disputes, "ROWS_MAX", 1)
        report = await get(lab.engine("a"), "/report")
        assert ([row["task"] for row in report["doubts"]], report["not_looked_at"]) == (["old/skipped"], 2)

    run(scenario)


@pytest.mark.parametrize(
    ("target", "complaint"),
    [
        ("/dead?state=done", "use one of failed"),
        ("/posts?state=failed", "use one of posted"),
        ("/tasks?state=dead&kind=post", "use one of unfinished"),
        ("/tasks?kind=", "name a task kind"),
        ("/tasks?since=yesterday", "use unix seconds"),
        ("/tasks?since=nan", "use unix seconds"),
        ("/tasks?until=2026-11-21T09:00", "needs a time zone"),
        ("/tasks?since=9&until=8", "since is later than until"),
        ("/tasks?cursor=é", "is not a cursor"),
        ("/doubts?cursor=", "is not a cursor"),
        (f"/tasks?cursor={Cursor(2**63, 'post/k').encode()}", "is not a cursor"),
    ],
)
def test_a_bad_filter_is_explained(target: str, complaint: str) -> None:
    async def scenario() -> None:
        response = await ask(await Lab(make_agent()).form(), target)
        assert response.status == 400
        assert complaint in json.loads(response.body)["error"]

    run(scenario)


def test_a_damaged_row_is_never_an_unknown_task() -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        await archived(lab)
        engine.world.archive.flip(task_key("post/k1"))
        for _ in range(2):  # before and after the row is replaced by a placeholder
            for response in (
                await ask(engine, "/explain/post/k1"),
                await ask(engine, "/result/post/k1"),
                await ask(engine, "/retry/post/k1", "POST"),
                await ask(engine, "/doubts/post/k1/%231", "POST", b'{"answer": "skip"}'),
            ):
                assert (response.status, response.headers["retry-after"]) == (503, "1")
            await lab.lapse(0.1)
        with pytest.raises(actonce.ArchiveDamaged):
            Queries(engine).explain("post/k1")
        listing = await ask(engine, "/tasks")
        assert (len(json.loads(listing.body)), listing.headers["actonce-damaged-rows"]) == (12, "1")
        warning, skipped = Queries(engine).warnings()
        assert skipped.startswith("1 post was skipped in doubt")
        assert warning.startswith("the archive has 1 damaged row, such as that of task post/k1. ")
        assert b"\nactonce_archive_damaged_rows 1\n" in (await ask(engine, "/metrics")).body

    run(scenario)


def test_status_shows_the_archive_and_a_catch_up() -> None:
    async def scenario() -> None:
        lab = await history()
        engine = lab.engine("a")
        await archived(lab)
        assert "archive 12 tasks, 0 memory keys, 0.0 MB" in status_lines(await get(engine, "/status"))
        engine.archive_sync.progress = CatchUpProgress("b", 1_200, 30_000, 12_000_000)
        engine.ledger.archive.head.complete = False
        progress = "copying the archive of b: 1,200 of at most 30,000 rows, 12 MB"
        assert f"archive 12 tasks, 0 memory keys, 0.0 MB; {progress}" in status_lines(await get(engine, "/status"))
        copying, incomplete, skipped = json.loads((await ask(engine, "/readyz")).body)["degraded"]
        assert skipped.startswith("1 post was skipped in doubt")
        assert copying.startswith(progress)
        assert incomplete.startswith("the archive is incomplete")
        metrics = (await ask(engine, "/metrics")).body.decode().splitlines()
        gauges = {"tasks 12", "complete 0", "catch_up_rows 28800", f"bytes {engine.ledger.archive.head.size}"}
        assert {f"actonce_archive_{gauge}" for gauge in gauges} <= set(metrics)

    run(scenario)

"""Filters and bulk actions, through a client's network in virtual time: what they select, and what survives a fault."""

import asyncio
import inspect
from collections import Counter
from datetime import UTC, datetime, timedelta

import click
import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.cells.deployment import AGENT
from tests.simulation.tasks.bulk import LosesAnswers, Shop, small_pages, states  # noqa: F401

from actonce import NonRetryable
from actonce.cli.main import commands
from actonce.client.operations import Operations
from actonce.client.session import RouteCall
from actonce.core.errors import NeedsUpgrade, NoSuchTarget, NotSettled, PayloadInvalid
from actonce.core.filters import Filters, error_group
from actonce.facade.bulk import BulkAction
from actonce.server.http.route import RouteTable


async def start(names="a", *, two="", **options):
    shop = Shop(**options)
    await shop.add("home", names)
    if two:
        await shop.add("two", two)
        await shop.split()
    return shop


def ids(rows):
    return [row["task"] for row in rows]


@pytest.mark.parametrize("two", ["", "d"])
def test_each_filter_selects_the_same_tasks_for_listing_and_for_each_action(two):
    async def scenario():
        shop = await start(two=two)
        client = shop.client()
        old = await shop.fail(7, error="request 17 timed out")
        await asyncio.sleep(8)
        middle = datetime.fromtimestamp(shop.engine("a").world.wall(), UTC)
        others = await shop.fail(5, "other", error="the request req_9f3 timed out")
        await shop.say("ada", "lunch", "soup")
        await shop.say("adam", "lunch", "salad")
        adam, ada = await client.dead_letters(kind="reply")
        turns = [ada["task"], adam["task"]]
        for filters, expected in [
            ({"kind": "job"}, old),
            ({"kind": "jbo"}, []),
            ({"until": middle}, old),
            ({"until": "10s"}, old),
            ({"since": timedelta(seconds=10)}, others + turns),
            ({"error": "timed out"}, old + others),
            ({"error": "timed out", "kind": "other"}, others),
            ({"error_group": "NonRetryable: request * timed out"}, old),
            ({"user": "ada"}, turns[:1]),
            ({"user": "eve"}, []),
            ({"conversation": adam["conversation"]}, turns[1:]),
        ]:
            assert ids(await client.dead_letters(**filters)) == ids(await client.tasks(**filters)) == expected[::-1]
            for action in (client.retry_tasks, client.drop_tasks):
                assert sorted(ids(await action(dry_run=True, **filters))) == sorted(expected)
        first = await client.dead_letters(limit=4)
        assert ids(first + await client.dead_letters(after=first[-1]["cursor"])) == (old + others + turns)[::-1]
        assert len({row.get("cell") for row in await client.tasks()}) == 1 + bool(two)
        groups = (await shop.backend().call(RouteCall(path="/dead/groups")))["groups"]
        assert [(group["count"], group["kinds"]) for group in groups[:2]] == [(7, ["job"]), (5, ["other"])]
        for group in groups:
            assert len(await client.dead_letters(error_group=group["error_group"])) == group["count"]

        assert states(await client.drop_tasks(kind="other")) == {("dropped", None): 5}
        shop.is_down = False
        assert states(await client.retry_tasks(all=True)) == {("retried", None): 9}
        await asyncio.sleep(3)
        assert shop.runs == dict.fromkeys(others, 1) | dict.fromkeys(old + turns, 2)
        assert await client.dead_letters() == []

    run(scenario)


def test_no_empty_or_mistyped_filter_selects_everything():
    async def scenario():
        shop = await start()
        client, http = shop.client(), shop.backend()
        await shop.fail(1)
        await client.submit("job", "later", delay="1h")
        before = await client.tasks()
        names = ("kind", "state", "since", "until", "error", "error_group", "user", "conversation")
        wrong = [{name: value} for name in names for value in ("", " \t", None, False, [], b"job")]
        wrong += [{}, {"knid": "job"}, {"all": "no"}, {"all": 1}, {"since": 0}, {"until": float("inf")}]
        wrong += [{"since": 3600}, {"since": float("nan")}, {"since": -1}, {"since": "1h", "until": "2h"}]
        wrong += [{"since": 0.5}, {"since": "+7200"}, {"since": "1e3"}, {"since": "23:59:59"}, {"until": "0:00:01.5"}]
        wrong += [{"conversation": "ada"}, {"state": "done"}, {"kind": "job", "user": None}, {"all": True, "kind": ""}]
        for action in (client.retry_tasks, client.drop_tasks, client.cancel_tasks):
            for filters in wrong:
                with pytest.raises(PayloadInvalid):
                    await action(**filters)
        for query in ({"all": "false"}, {"limit": "5"}, {"all": "true", "usr": "ada"}, {"all": "true", "search": "j"}):
            with pytest.raises(PayloadInvalid):
                await http.call(RouteCall(path="/select/drop", query=query))
        with pytest.raises(NoSuchTarget):
            await http.call(RouteCall(path="/select/drop", query={"all": "true", "cell": "tow"}))
        for query in ({"state": "unknown"}, {"user": ""}, {"error": " "}):
            for path in ("/dead", "/tasks", "/select/drop"):
                with pytest.raises(PayloadInvalid):
                    await http.call(RouteCall(path=path, query={"state": "failed", **query}))
        for query in ({"usr": "ada"}, {"Kind": "job"}, {"version": "1"}):
            for path in ("/dead", "/tasks"):  # a listing ignores an unknown parameter
                assert len(await http.call(RouteCall(path=path, query={"state": "failed", **query}))) == 1
            with pytest.raises(PayloadInvalid):
                await http.call(RouteCall(path="/select/drop", query={"state": "failed", **query}))
        assert await client.tasks(since="23:59:59") == before
        assert len(await http.call(RouteCall(path="/dead", query={"_": "17"}))) == 1
        refs = [row["ref"] for row in before]
        bodies = [({}, {}), ({"refs": ids(before)}, {}), ({"refs": refs, "dryrun": True}, {})]
        for fields, query in [*bodies, ({"refs": refs}, {"dry_run": "true"})]:
            with pytest.raises(PayloadInvalid):
                await http.call(RouteCall(method="POST", path="/bulk/drop", fields=fields, query=query))
        assert ids(await client.tasks(state="failed")) + ids(await client.tasks(state="held")) == ids(before)[::-1]

    run(scenario)


def test_a_cell_of_an_earlier_release_makes_the_action_fail_before_it_changes_anything():
    async def scenario():
        shop = await start(two="d")
        await shop.fail(6)
        api = shop.apis[shop.engine("d")]
        api._table = RouteTable(route for route in api._table.routes if route.subject != "Bulk")
        for name in "ad":
            with pytest.raises(NeedsUpgrade):
                await shop.client(name).retry_tasks(error="down")
        assert set(shop.runs.values()) == {1}

    run(scenario)


def test_only_an_admin_acts_and_only_a_reader_selects():
    async def scenario():
        shop = await start()
        await shop.say("ada", "lunch", "soup")
        refs = [row["ref"] for row in await shop.client().dead_letters()]
        tokens = {"user": await shop.client().user_token("reply", "ada")}
        for scope in ("read", "submit", "chat"):
            made = await shop.backend().call(RouteCall(method="POST", path="/tokens", fields={"scopes": [scope]}))
            tokens[scope] = made["token"]
        for scope, token in tokens.items():
            for action in ("retry", "drop", "cancel"):
                assert (await shop.send(token, f"POST /bulk/{action}", {"refs": refs})).status == 403
            for path in ("/select/dead", "/dead/groups"):
                assert (await shop.send(token, f"GET {path}")).status == (200 if scope == "read" else 403)

    run(scenario)


def test_a_child_is_retried_before_its_parent_and_a_cancelled_task_is_not():
    async def scenario():
        shop = await start()
        client = shop.client()
        parent = await client.submit("parent", None)
        await (await client.submit("job", "unwanted", delay="1h")).cancel()
        await asyncio.sleep(5)
        shop.is_down = False
        rows = await client.retry_tasks(all=True)
        assert [row["task"].partition("/")[0] for row in rows if row["state"] == "retried"] == ["job", "parent"]
        assert states(rows) == {("retried", None): 2, ("skipped", "cancelled"): 1}
        await parent.result(10)

    run(scenario)


async def runs_after_lost_answers():
    shop = await start("ab")
    await shop.fail(6)
    client = shop.client("ab", network=LosesAnswers)
    assert states(await client.retry_tasks(kind="job")) == {("retried", None): 6}
    await asyncio.sleep(3)
    assert states(await client.drop_tasks(kind="job")) == {("dropped", None): 6}
    return set(shop.runs.values())


def test_a_batch_whose_answer_is_lost_does_not_retry_what_has_failed_again():
    assert run(runs_after_lost_answers) == {2}


def test_a_batch_that_ignores_which_failure_was_selected_is_caught(bug_patch):
    bug_patch.setattr(BulkAction, "_is_applied", lambda self, ref, state: False)
    bug_patch.setattr(BulkAction, "_reason_to_skip", lambda self, ref, state: None)
    assert run(runs_after_lost_answers) == {3}


def test_a_retry_goes_on_at_another_replica_when_its_own_dies_halfway():
    async def scenario():
        shop = await start("abc")
        tasks = await shop.fail(12)
        shop.is_down = False
        seen = []

        def progress(rows, total):
            seen.append((len(rows), total))
            if len(seen) == 1:
                asked = next(name for _, name, line in reversed(shop.requests) if "/bulk/" in line)
                asyncio.get_running_loop().call_later(0.0015, shop.cells["home"].kill, asked)

        assert states(await shop.client("abc").retry_tasks(all=True, progress=progress)) == {("retried", None): 12}
        assert seen == [(4, 12)] * 3
        for task in tasks:
            await shop.client("abc").result(task, 60)

    run(scenario)


def test_a_task_that_a_replica_with_a_fast_clock_has_retried_can_be_retried_again():
    async def scenario():
        shop = await start("ab")
        shop.cells["home"].force_skew("b", 3600)
        await shop.fail(6)
        for name in "ba":
            await shop.client(name).retry_tasks(all=True)
            await asyncio.sleep(3)
        assert set(shop.runs.values()) == {3}

    run(scenario)


def test_a_retry_follows_its_tasks_into_a_new_cell():
    async def scenario():
        shop = await start()
        tasks = await shop.fail(12)
        refs = sorted(row["ref"] for row in await shop.client().dead_letters())
        await shop.add("two", "d")
        await shop.split()
        shop.is_down = False
        rows = await shop.backend().call(RouteCall(method="POST", path="/bulk/retry", fields={"refs": refs}))
        assert states(rows) == {("retried", None): 12}
        await asyncio.sleep(3)
        assert shop.runs == dict.fromkeys(tasks, 2)

    run(scenario)


def test_a_bulk_cancel_spares_what_arrives_meanwhile():
    async def scenario():
        shop = await start()
        client = shop.client()
        waiting = await shop.fail(6, "patient", error="provider down")
        await shop.fail(1, "patient", error="bank down")
        arrivals = []

        def progress(rows, total):
            arrivals.append(asyncio.create_task(client.submit("patient", "provider down")))

        assert ids(await client.cancel_tasks(error="provider", progress=progress)) == waiting
        await asyncio.gather(*arrivals, asyncio.sleep(3))
        assert Counter(row["state"] for row in await client.tasks()) == {"cancelled": 6, "waiting": 3}

    run(scenario)


def test_a_guarded_minority_confirms_no_bulk_action():
    async def scenario():
        shop = await start("abc", guard="majority")
        await shop.fail(2)
        await shop.fail(2, error="later", delay="1h")
        shop.cells["home"].isolate("a")
        await asyncio.sleep(10)
        alone = shop.client("a", timeout_s=1)
        for action in (alone.retry_tasks, alone.drop_tasks, alone.cancel_tasks):
            with pytest.raises(NotSettled, match="cut off"):
                await action(kind="job")
        assert states(await shop.client("ab").cancel_tasks(kind="job")) == {("cancelled", None): 2}

    run(scenario)


def test_a_turn_that_is_replaced_or_overtaken_after_the_selection_is_skipped():
    async def scenario():
        shop = await start()
        for chat in ("replaced", "continued", "untouched"):
            await shop.say("ada", chat, "soup")
        refs = sorted(row["ref"] for row in await shop.client().dead_letters())
        shop.is_down = False
        await shop.say("ada", "replaced", "soup", "regenerate-message")
        token = await shop.client().user_token("reply", "ada")
        await shop.send(token, "POST /chat/reply/continued", {"text": "salad"})
        await asyncio.sleep(2)

        async def retry(**options):
            rows = await shop.backend().call(
                RouteCall(method="POST", path="/bulk/retry", fields={"refs": refs, **options})
            )
            return [(row["reason"], row["continued"]) for row in rows]

        assert await retry(dry_run=True) == [("replaced", False), (None, True), (None, False)]
        assert await retry(skip_continued=True) == [("replaced", False), ("continued", True), (None, False)]
        await asyncio.sleep(2)
        assert sorted(shop.runs.values()) == [1, 1, 1, 1, 2]

    run(scenario)


@pytest.mark.parametrize(
    ("error", "group"),
    [
        ("APIError: req_Ab3x failed after 1.5 s", "APIError: * failed after * s"),
        ("APIError: req_AbCd failed\nafter 12 s", "APIError: * failed after * s"),
        ("S3Error: 550e8400-e29b-41d4-a716-446655440000 at 10.0.0.1:443", "S3Error: * at *"),
        ("", "(no message)"),
    ],
)
def test_errors_that_differ_in_numbers_and_ids_are_one_group(error, group):
    assert error_group(error) == group


@pytest.mark.parametrize(
    ("words", "method"), [("dead retry", "retry_tasks"), ("dead drop", "drop_tasks"), ("cancel", "cancel_tasks")]
)
def test_a_client_takes_each_option_that_a_command_takes_for_many_tasks(words, method):
    command = commands
    for word in words.split():
        command = command.get_command(click.Context(command), word)
    options = {option.opts[0] for option in command.params if isinstance(option, click.Option)}
    for_one_task = {"--from", "--void-answers", "--repeat", "--yes"}
    for_the_connection = {one for one in options if one in ("--at", "--json") or one.endswith("-file") or "tls" in one}
    parameters = {*inspect.signature(getattr(Operations, method)).parameters, *Filters.__annotations__}
    assert options - for_one_task - for_the_connection <= {"--" + name.replace("_", "-") for name in parameters}


@pytest.mark.parametrize(
    ("deployed", "answer", "sent"),
    [
        ("pay", {"accept_differences": True}, []),
        ("transfer", {"same": "pay"}, []),
        ("transfer", {"unrelated": ["pay"]}, ["new"]),
    ],
)
def test_a_client_answers_the_stops_of_many_tasks(deployed, answer, sent):
    class Deployed(Shop):
        def _agent(self, world, feed):
            agent = new_agent(AGENT)

            async def pay(account):
                self.runs[account] += 1

            @agent.task("job", retries=0)
            async def job(ctx, _):
                name, account = ("pay", "old") if self.is_down else (deployed, "new")
                await ctx.effect(name, pay, account)
                if self.is_down:
                    raise NonRetryable("down")

            return agent

    async def scenario():
        shop = Deployed()
        await shop.add("home", "a")
        await shop.fail(5)
        shop.is_down = False
        for options in ({}, answer):  # the first retry stops
            assert states(await shop.client().retry_tasks(kind="job", **options)) == {("retried", None): 5}
            await asyncio.sleep(3)
        assert shop.runs == Counter(["old", *sent] * 5)
        assert await shop.client().dead_letters() == []

    run(scenario)


def test_a_client_repairs_one_cell_while_another_is_down():
    async def scenario():
        shop = await start(two="d")
        await shop.fail(9)
        at_home = ids(await shop.client().dead_letters(cell="home"))
        assert 0 < len(at_home) < 9
        shop.cells["two"].kill("d")
        assert sorted(ids(await shop.client().drop_tasks(all=True, cell="home"))) == sorted(at_home)

    run(scenario)

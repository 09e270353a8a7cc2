"""One answer for all doubts of one name, through a client's network in virtual time: whom it reaches, and whom not."""

import asyncio
from collections import Counter

import pytest
from tests.runtime.harness import run
from tests.simulation.effects.doubting import start
from tests.simulation.tasks.bulk import LosesAnswers, small_pages, states  # noqa: F401

from actonce.client.session import RouteCall
from actonce.core.errors import NoSuchTarget, PayloadInvalid
from actonce.facade import bulk_answers

RESOLVED = ("resolved", None)


def tasks_of(rows):
    return sorted(row["task"] for row in rows)


@pytest.mark.parametrize("two", ["", "d"])
@pytest.mark.parametrize(
    ("answer", "result", "requests"), [("posted", "done", 1), ("resend", "done", 2), ("skip", "given up", 1)]
)
def test_an_answer_reaches_all_doubts_of_one_name_and_no_others(two, answer, result, requests):
    async def scenario():
        shop = await start(two=two)
        client = shop.client()
        charges = await shop.fail(9, "call", "charge")
        others = await shop.fail(2, "call", "mail")
        posts = await shop.fail(2, "post")
        assert tasks_of(await client.doubts(sink="charge")) == posts
        shown = await client.doubts(effect="charge")
        assert tasks_of(shown) == charges
        if two:
            assert {row["cell"] for row in shown} == {"home", "two"}
            assert await client.doubts(effect="charge", cell="two") == [row for row in shown if row["cell"] == "two"]
        late = (await client.submit("call", "charge", key="late")).id
        await asyncio.sleep(3)
        shop.is_down = False

        planned = await client.resolve_doubts(shown, answer, dry_run=True)
        assert len(await client.doubts()) == 14
        assert await client.resolve_doubts(shown, answer) == planned
        assert (states(planned), tasks_of(planned)) == ({RESOLVED: 9}, charges)
        assert await shop.results(charges) == [result] * 9
        await asyncio.sleep(3)
        assert await client.resolve_doubts(shown, answer) == planned  # a repeat, also for archived tasks
        assert tasks_of(await client.doubts()) == sorted([*others, *posts, late])
        assert shop.runs == dict.fromkeys(charges, requests) | dict.fromkeys([*others, *posts, late], 1)

    run(scenario)


async def a_colleague_answers_after_the_preview(answer, guard=None):
    shop = await start("abc", guard=guard)
    ann, bob = shop.client("a"), shop.client("b")
    resent, confirmed, untouched = await shop.fail(3, "call", "charge")
    shown = await ann.doubts(effect="charge")
    await bob.resolve_doubts([row for row in shown if row["task"] == resent], "resend")
    await bob.resolve_doubts([row for row in shown if row["task"] == confirmed], "posted")
    await asyncio.sleep(3)
    shop.is_down = False
    rows = await ann.resolve_doubts(shown, answer)
    await asyncio.sleep(3)
    assert shop.runs[resent] == 2
    assert {row["task"]: row["reason"] for row in rows} == {
        resent: "asked again",
        confirmed: "answered",
        untouched: None,
    }
    assert tasks_of(await ann.doubts()) == [resent]


@pytest.mark.parametrize("guard", ["majority", "available"])
@pytest.mark.parametrize("answer", ["resend", "skip"])
def test_a_later_round_and_a_colleagues_answer_are_left_alone(answer, guard):
    run(lambda: a_colleague_answers_after_the_preview(answer, guard))


def test_an_answer_for_a_request_that_nobody_has_checked_is_caught(bug_patch):
    bug_patch.setattr(bulk_answers, "current_round", lambda effect: 0)
    with pytest.raises(AssertionError):
        run(lambda: a_colleague_answers_after_the_preview("resend"))


def test_of_two_contrary_answers_at_once_only_one_is_reported_as_resolved():
    async def scenario():
        shop = await start("abc")
        tasks = await shop.fail(4, "call", "charge")
        shown = await shop.client().doubts()
        shop.is_down = False
        resends, skips = await asyncio.gather(
            shop.client("a").resolve_doubts(shown, "resend"), shop.client("b").resolve_doubts(shown, "skip")
        )
        results = dict(zip(tasks, await shop.results(tasks), strict=True))
        for resend, skip in zip(resends, skips, strict=True):
            was_resent = results[resend["task"]] == "done"
            assert (resend["state"] == "resolved", skip["state"] == "resolved") == (was_resent, not was_resent)

    run(scenario)


def test_a_batch_whose_answer_is_lost_does_not_resend_what_is_in_doubt_again():
    async def scenario():
        shop = await start("ab")
        tasks = await shop.fail(6, "call", "charge")
        client = shop.client("ab", network=LosesAnswers)
        rows = await client.resolve_doubts(await client.doubts(), "resend")
        assert (states(rows), shop.runs) == ({("skipped", "asked again"): 6}, Counter(tasks * 2))

    run(scenario)


def test_an_answer_goes_on_at_another_replica_when_its_own_dies_halfway():
    async def scenario():
        shop = await start("abc")
        tasks = await shop.fail(12, "call", "charge")
        client = shop.client("abc")
        shown = await client.doubts()
        killed = []

        def progress(rows, total):
            if not killed:
                killed.append(next(name for _, name, line in reversed(shop.requests) if "/bulk/" in line))
                asyncio.get_running_loop().call_later(0.0015, shop.cells["home"].kill, *killed)

        assert states(await client.resolve_doubts(shown, "posted", progress=progress)) == {RESOLVED: 12}
        assert (await shop.results(tasks, at="abc"), shop.runs) == (["done"] * 12, Counter(tasks))

    run(scenario)


def test_skipped_effects_are_resent_once_and_a_resend_under_way_is_left_alone():
    async def scenario():
        shop = await start()
        client = shop.client()
        posts = await shop.fail(5, "careless")
        assert await client.doubts() == []
        shown = await client.doubts(skipped=True, sink="charge")
        await client.control("pause", kind="careless")
        shop.is_down = False
        for _ in range(2):
            assert states(await client.resolve_doubts(shown, "resend")) == {RESOLVED: 5}
        assert states(await client.resolve_doubts(shown, "skip")) == {("skipped", "answered"): 5}
        await client.control("run", kind="careless")
        await asyncio.sleep(5)
        assert (await client.doubts(skipped=True), shop.runs) == ([], Counter(posts * 2))

    run(scenario)


def test_a_reader_may_list_doubts_but_not_answer_and_a_mistake_selects_nothing():
    async def scenario():
        shop = await start()
        client = shop.client()
        await shop.fail(2, "call", "charge")
        [first, _] = shown = await client.doubts()
        for scope, listing in (("read", 200), ("submit", 403)):
            made = await shop.backend().call(RouteCall(method="POST", path="/tokens", fields={"scopes": [scope]}))
            assert await shop.status_of(made["token"], "GET /select/doubts") == listing
            assert await shop.status_of(made["token"], "POST /bulk/skip", {"refs": [first["ref"]]}) == 403
        for wrong in ({"effect": ""}, {"effect": "charge", "sink": "charge"}, {"sink": ["charge"]}):
            with pytest.raises(PayloadInvalid):
                await client.doubts(**wrong)
        with pytest.raises(NoSuchTarget):
            await client.doubts(cell="two")
        with pytest.raises(PayloadInvalid, match="no filter"):
            await shop.backend().call(RouteCall(path="/select/doubts", query={"efect": "mail"}))
        for rows, answer in ((shown, "cancel"), ("charge", "skip"), (first, "skip"), (await client.tasks(), "skip")):
            with pytest.raises(PayloadInvalid):
                await client.resolve_doubts(rows, answer)
        with pytest.raises(PayloadInvalid, match="no ref for cancel"):
            await shop.backend().call(RouteCall(method="POST", path="/bulk/cancel", fields={"refs": [first["ref"]]}))
        assert await client.doubts() == shown

    run(scenario)

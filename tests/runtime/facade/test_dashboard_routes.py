"""The routes that the dashboard added: search, timelines, activity, and its static files."""

import asyncio
import json
import re
from posixpath import dirname, normpath

import pytest
from tests.runtime.facade.histories import (
    SETTINGS,
    archived,
    ask,
    get,
    history,
    make_agent,
    next_page,
    pages,
    write_disputed,
)
from tests.runtime.harness import Lab, run

from actonce.facade.queries import Queries
from actonce.facade.status import search, timeline
from actonce.server.http import ui
from actonce.server.http.api import HttpApi
from actonce.tasks import throughput
from actonce_transports import HttpRequest

SEARCHES = {
    "search=k1": ["fails/k1", "post/k1"],
    "search=post/k": ["post/k0", "post/k1", "post/k2", "post/k3"],
    "search=post/k2": ["post/k2"],
    "search=f": ["fails/k0", "fails/k1", "fails/k2", "fails/k3", "old/found"],
    "search=k&state=failed": ["fails/k0", "fails/k1", "fails/k2", "fails/k3"],
    "search=f&kind=old": ["old/found"],
    "search=he": ["post/held"],
    "search=k&until=1000000000": [],
    "search=ost": [],
    "search=K1": [],
    "search=%25": [],
}


async def found(engine, query):
    return [row["task"] for page in await pages(engine, f"/tasks?{query}") for row in page]


async def ready(agent=None, names="a"):
    lab = Lab(agent or make_agent(), names, SETTINGS)
    for name in names:
        lab.start(name, new=name == "a")
    await lab.sure(
        lambda: all(Queries(lab.engine(name)).is_ready() for name in names) and lab.engine("a").ledger.is_founded
    )
    return lab


def test_a_search_finds_the_same_tasks_before_and_after_archiving():
    async def scenario():
        lab = await history()
        for _ in range(2):
            for query, expected in SEARCHES.items():
                assert await found(lab.engine("a"), query) == expected, query
                assert await found(lab.engine("a"), f"{query}&limit=1") == expected, query
            await archived(lab)

    run(scenario)


def test_a_search_that_scans_in_vain_ends_its_page_and_goes_on(monkeypatch):
    monkeypatch.setattr(search, "UNMATCHED_MAX", 1)

    async def scenario():
        lab = await history()
        await archived(lab)
        listed = await pages(lab.engine("a"), "/tasks?search=post/&state=held&until=inf")
        assert [row["task"] for page in listed for row in page] == ["post/held"]
        listed = await pages(lab.engine("a"), "/tasks?search=k&until=1000000000")
        assert len(listed) > 1
        assert not any(listed)

    run(scenario)


def test_conversations_are_found_by_the_start_of_their_key_or_id():
    async def scenario():
        agent = make_agent()

        @agent.task("chat", conversation=lambda name: name)
        async def chat(ctx, name):
            ctx.conversation["seen"] = True

        lab = await ready(agent)
        for name in ("ada", "adam", "ben"):
            await lab.outcome("chat", name, key=name)
        for query, expected in {
            "search=ada": ["ada", "adam"],
            "search=chat/b": ["ben"],
            "search=ch&limit=2": ["ada", "adam"],
            "search=ada&kind=chat&after=chat/ada": ["adam"],
            "search=ada&kind=post": [],
        }.items():
            assert [row["key"] for row in await get(lab.engine("a"), f"/conversations?{query}")] == expected, query

    run(scenario)


@pytest.mark.modes(guard="available")  # the claims of this history are made up, and have no grants
def test_a_timeline_names_the_takeover_and_survives_archiving():
    async def scenario():
        lab = await history()
        before = await get(lab.engine("a"), "/timeline/old/found")
        assert [(event["type"], event["replica"], event["name"]) for event in before["events"]] == [
            ("submit", "x", None),
            ("claim", "x", None),
            ("post", "x", "old/found/#1"),
            ("takeover", "y", "x"),
            ("resolution", "y", "old/found/#1"),
            ("receipt", "y", "old/found/#1"),
            ("outcome", "y", "done"),
        ]
        await archived(lab)
        assert await get(lab.engine("a"), "/timeline/old/found") == before
        assert (await ask(lab.engine("a"), "/timeline/old/never")).status == 404

    run(scenario)


def test_a_claim_after_an_unloaded_wait_is_no_takeover_and_large_values_come_singly(monkeypatch):
    text = "x" * 20_000

    async def scenario():
        agent = make_agent()

        async def think():
            return text

        @agent.task("asks")
        async def asks(ctx, payload):
            await ctx.step("think", think)
            return await ctx.wait_for("approval")

        lab = await ready(agent)
        engine = lab.engine("a")
        lab.submit("a", "asks", None, "one")
        await lab.lapse(12)
        assert (await get(engine, "/activity"))["attention"] == {"signals": 1, "doubts": 0, "skipped": 0, "held": 0}
        await ask(engine, "/signal", "POST", b'{"task": "asks/one", "name": "approval", "value": true}')
        await lab.sure(lambda: Queries(engine).has_outcome("asks/one"))
        events = [one for one in (await get(engine, "/timeline/asks/one"))["events"] if one["type"] != "note"]
        assert [one["type"] for one in events] == [
            "submit",
            "claim",
            "step",
            "wait",
            "unload",
            "signal",
            "claim",
            "outcome",
        ]
        assert "value" not in events[2]
        [whole] = (await get(engine, f"/timeline/asks/one?event={events[2]['id']}"))["events"]
        assert whole["value"] == text
        monkeypatch.setattr(timeline, "EVENTS_MAX", 2)
        short = await get(engine, "/timeline/asks/one")
        assert [one["type"] for one in short["events"]] == ["submit", "outcome"]
        assert short["omitted"] >= len(events) - 2

    run(scenario)


def test_every_replica_says_which_open_waits_need_a_value():
    async def scenario():
        agent = make_agent()

        @agent.task("asks")
        async def asks(ctx, payload):
            await ctx.wait_for("price", returns=int)
            await ctx.wait_for("price", returns=bool)
            await asyncio.gather(ctx.wait_for("note:long", returns=str), ctx.wait_for("note"))

        async def needs_value(name):
            await lab.lapse(12)  # long enough to unload the handler
            return (await get(lab.engine(name), "/timeline/asks/one")).get("needs_value")

        async def answer(value):
            body = json.dumps({"task": "asks/one", "name": "price", "value": value}).encode()
            await ask(lab.engine("a"), "/signal", "POST", body)

        lab = await ready(agent, names="ab")
        lab.submit("a", "asks", None, "one")
        assert [await needs_value(name) for name in "ab"] == [["price"], ["price"]]
        await answer(40)
        assert await needs_value("a") is None
        await answer(True)
        assert await needs_value("b") == ["note:long"]

    run(scenario)


def test_every_replica_counts_each_outcome_once_and_forgets_old_ones(monkeypatch):
    monkeypatch.setattr(throughput, "INTERVALS", 15)

    async def scenario():
        lab = await ready(names="ab")
        for number in range(6):
            await lab.outcome("post", number, key=f"k{number}")
        await lab.outcome("fails", key="k")
        lab.submit("a", "post", None, "held", after=("post/never",))
        await lab.lapse(12)  # archives them, which touches their keys again
        for name in "ab":
            counted = (await get(lab.engine(name), "/activity"))["history"]
            assert (sum(counted["succeeded"]), sum(counted["failed"])) == (6, 1)
            assert (counted["unfinished"][0], counted["unfinished"][-1]) == (None, 1)
        await lab.lapse(30)
        assert not any((await get(lab.engine("a"), "/activity"))["history"]["succeeded"])

    run(scenario)


def test_the_report_takes_a_limit_and_skipped_effects_keep_their_filter_on_the_next_page():
    async def scenario():
        lab = await history()
        engine = lab.engine("a")
        write_disputed(engine, "again", "skipped")
        await archived(lab)
        assert (await get(engine, "/report?limit=1"))["not_looked_at"] == 3
        assert "skipped=1" in next_page(await ask(engine, "/doubts?skipped=1&limit=1"))
        listed = await pages(engine, "/doubts?skipped=1&limit=1")
        assert [row["task"] for page in listed for row in page] == ["old/again", "old/skipped"]

    run(scenario)


def test_the_files_need_no_token_and_the_data_does():
    async def scenario():
        api = HttpApi((await ready()).engine("a"), b"a secret that is long enough to be used")

        def fetch(path, **headers):
            return api(HttpRequest("GET", path, {}, {"host": "example.org", **headers}, b"", False))

        page = await fetch("/ui/")
        assert page.status == 200
        assert "default-src 'none'" in page.headers["content-security-policy"]
        assert "unsafe" not in page.headers["content-security-policy"]
        assert (await fetch("/ui/", **{"if-none-match": page.headers["etag"]})).status == 304
        assert (await fetch("/ui")).headers["location"] == "ui/"
        for path in ("/ui/../status", "/ui/../http/ui.py", "/ui/lib", "/ui//etc/passwd"):
            assert (await fetch(path)).status == 404
        for path in ("/activity", "/timeline/post/k0", "/tasks"):
            assert (await fetch(path)).status == 401

    run(scenario)


def test_the_page_refers_to_every_shipped_file_and_to_no_other():
    assets = ui.dashboard_assets()
    reached = {ui.INDEX}
    pending = [ui.INDEX]
    while pending:
        current = pending.pop()
        for target in re.findall(r'(?:^import .* from |src=|href=)"([^"]+)"', assets[current].decode(), re.MULTILINE):
            path = normpath(f"{dirname(current) or '.'}/{target}")
            assert path in assets, f"{current} refers to {target}"
            if path not in reached:
                reached.add(path)
                pending.append(path)
    assert reached == assets.keys()

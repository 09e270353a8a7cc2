"""The listing of doubts shows each send, page by page, and an answer counts only for the send that it names."""

import asyncio
import json
from urllib.parse import quote

import pytest
from tests.runtime.harness import run
from tests.simulation.effects.doubting import start

from actonce.client.router import GaveUp
from actonce.client.session import RouteCall
from actonce.core.http_protocol import JSON


async def listed(shop, at="a", **query):
    return await shop.backend(at).call(RouteCall(method="GET", path="/doubts", query=query))


async def post(shop, path, body, at="a"):
    """The route for an answer takes only JSON, which a client does not send."""
    request = RouteCall(method="POST", path=path, body=json.dumps(body).encode(), content_type=JSON)
    await shop.backend(at).router.send(request)


async def give(shop, row, answer, at="a"):
    await post(shop, f"/doubts/{quote(row['effect'], safe='')}", {"answer": answer, "round": row["round"]}, at)


@pytest.mark.parametrize("kind", ["call", "post"])
@pytest.mark.parametrize("answer", ["resend", "posted", "skip"])
def test_an_answer_about_an_earlier_send_is_refused_at_any_replica(kind, answer):
    async def scenario():
        shop = await start("abc")
        [task] = await shop.fail(1, kind, "charge")
        [seen] = await listed(shop)
        assert seen["sends"] == [{"at": seen["since"], "by": seen["sent_by"]}]
        await give(shop, seen, "resend")
        await asyncio.sleep(4)
        with pytest.raises(GaveUp, match="has changed since it was shown"):
            await give(shop, seen, answer, at="b")
        await asyncio.sleep(4)
        assert shop.runs[task] == 2

        [latest] = await listed(shop, at="b")
        first, second = latest["sends"]
        assert (first, second["at"] > first["at"]) == (seen["sends"][0], True)
        await give(shop, latest, "posted", at="b")
        assert await shop.results([task]) == ["done"]

    run(scenario)


def test_a_skipped_effect_takes_no_second_resend_while_the_first_is_due():
    async def scenario():
        shop = await start()
        [task] = await shop.fail(1, "careless")
        [seen] = await listed(shop, skipped="1")
        await post(shop, "/control", {"mode": "pause"})
        await give(shop, seen, "resend")
        with pytest.raises(GaveUp, match="already being sent again"):
            await give(shop, seen, "resend")
        assert shop.runs[task] == 1

    run(scenario)


async def pages(shop, **query):
    """The tasks on each page."""
    found = []
    while True:
        answer = await shop.backend().router.send(RouteCall(method="GET", path="/doubts", query=query))
        found.append([row["task"] for row in answer.value])
        if "link" not in answer.headers:
            return found
        query["cursor"] = answer.headers["link"].partition("cursor=")[2].partition(">")[0]


def test_open_and_resolved_doubts_are_paged_and_filtered():
    async def scenario():
        shop = await start()
        calls = await shop.fail(3, "call", "charge")
        posts = await shop.fail(2, "post")
        assert await pages(shop, limit="2") == [calls[:2], [calls[2], posts[0]], posts[1:]]
        assert await pages(shop, kind="post") == [posts]
        assert await pages(shop, search=calls[1]) == [[calls[1]]]

        await give(shop, (await listed(shop))[0], "posted")
        assert await pages(shop, limit="2", all="1") == [calls[1:], posts, calls[:1]]
        assert await pages(shop, all="1", search="post/") == [posts]

    run(scenario)

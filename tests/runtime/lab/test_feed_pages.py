"""The feed lists the posts after a cursor."""

import httpx
import pytest

from actonce.lab.demo.feed import Feed, Post


@pytest.mark.anyio
async def test_a_cursor_gets_one_page_and_no_cursor_gets_all():
    async with Feed() as feed, httpx.AsyncClient(base_url=feed.url, trust_env=False) as client:
        feed.posts += [Post(id=number, key=None, body={}, fence=None, at=0) for number in range(1, 1003)]

        async def ids(**query):
            return [post["id"] for post in (await client.get("/posts", params=query)).json()]

        assert await ids() == list(range(1, 1003))
        assert await ids(after=0) == await ids(after=None) == list(range(1, 1001))
        assert await ids(after=1000) == [1001, 1002]
        assert await ids(after=1002) == []
        for wrong in (-1, "first", "9" * 5000):
            assert (await client.get("/posts", params={"after": wrong})).status_code == 400

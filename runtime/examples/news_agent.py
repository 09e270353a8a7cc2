"""Posts each new entry of an RSS or Atom feed, once, however many replicas run: one of them polls, the others stand by.

It needs `pip install feedparser`. NEWS_URL, in the environment of each replica, names the feed. Each of these in a
terminal of its own:

    actonce feed --port 7430
    export ACTONCE_BOOTSTRAP_EXPECT=3 ACTONCE_JOIN=127.0.0.1:7421,127.0.0.1:7422,127.0.0.1:7423    # in each terminal
    actonce run news_agent.py:agent --name a --listen 127.0.0.1:7421
    actonce run news_agent.py:agent --name b --listen 127.0.0.1:7422
    actonce run news_agent.py:agent --name c --listen 127.0.0.1:7423
"""

import hashlib
import html
import io
import os
import re
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urljoin
from xml.sax import SAXException

import anyio
import feedparser
import httpx

from actonce import Agent, Context, HttpSink, Item, Polled, SourceContext

URL = os.environ.get("NEWS_URL", "http://127.0.0.1:8000/feed.xml")
FEED = "http://127.0.0.1:7430/posts"
BYTES_MAX = 5_000_000
ENTRIES_MAX = 500
"""The newest of a feed; what is older is not looked at."""
SEEN_MAX = 900
"""So many entries are remembered, also when the feed leaves them out for a while. A cursor has room for no more."""
AT_FIRST = 3
"""Of the entries that are there at the first look at a feed so many are new."""

agent = Agent("news")
agent.sink("room", HttpSink(FEED, lookup_url=FEED + "?key={key}", lookup_lag_s=0, quote_key=False))


@agent.poll("1m", kind="entry", timeout="40s")
async def news(ctx: SourceContext, cursor: dict[str, Any] | None) -> Polled:
    """The cursor remembers which entries the feed has held, and what lets the server say that nothing changed."""
    feed = hashlib.blake2b(URL.encode(), digest_size=8).hexdigest()
    known: dict[str, Any] = cursor or {}
    if not known or known.get("feed", feed) != feed:  # of another one all entries would be new
        known = {"feed": feed, "etag": "", "modified": "", "seen": None}
    conditions = {"if-none-match": known["etag"], "if-modified-since": known["modified"]}
    async with (
        httpx.AsyncClient(timeout=20, follow_redirects=True) as client,
        client.stream("GET", URL, headers={name: value for name, value in conditions.items() if value}) as answer,
    ):
        if answer.status_code == 304:
            return Polled([], known)
        answer.raise_for_status()
        data = bytearray()
        async for part in answer.aiter_bytes():
            data += part
            if len(data) > BYTES_MAX:
                raise ValueError(f"the feed has more than {BYTES_MAX:,} bytes")
    content_type = answer.headers.get("content-type", "application/xml")
    entries = await anyio.to_thread.run_sync(read_feed, bytes(data), str(answer.url), content_type)
    del entries[ENTRIES_MAX:]
    seen = dict.fromkeys(known["seen"] or ())
    new = [entry for entry in entries if entry.digest not in seen]
    if known["seen"] is None:
        new = new[:AT_FIRST]
    known = {
        "feed": feed,
        "etag": answer.headers.get("etag", ""),
        "modified": answer.headers.get("last-modified", ""),
        "seen": list(dict.fromkeys(entry.digest for entry in entries) | seen)[:SEEN_MAX],
    }
    items = [Item(feed + entry.digest, {"title": entry.title, "link": entry.link}) for entry in reversed(new)]
    return Polled(items, known)


@agent.task("entry", example={"title": "an example", "link": "https://example.org/1"})
async def entry(ctx: Context, found: dict[str, str]) -> None:
    await ctx.post("room", {"text": f"{found['title']} {found['link']}".strip()})


@dataclass(frozen=True)
class Entry:
    """One entry of a feed."""

    id: str
    title: str
    link: str

    @property
    def digest(self) -> str:
        """Names it: ids may be as long as they like."""
        return hashlib.blake2b(self.id.encode(), digest_size=8).hexdigest()


def read_feed(data: bytes, url: str = "", content_type: str = "application/xml") -> list[Entry]:
    """The entries of an RSS or Atom document, in its order, each once.

    Args:
        url: where it came from, which relative links refer to.
        content_type: the response's header, which may name the encoding.

    Raises:
        ValueError: not a feed.
    """
    prolog = re.split(rb"<\w", data.replace(b"\0", b""), maxsplit=1)[0]
    if b"<!ENTITY" in prolog:  # they can expand without end
        raise ValueError("the feed declares entities: it is not read")
    # As a stream, or feedparser would take it for a file name. Without `url`, or ids would change with a redirect.
    feed = feedparser.parse(io.BytesIO(data), response_headers={"content-type": content_type})
    if not feed.entries and (not feed.get("version") or isinstance(feed.get("bozo_exception"), SAXException)):
        raise ValueError(f"not a feed: {feed.get('bozo_exception', 'it is neither RSS nor Atom')}")
    found: dict[str, Entry] = {}
    for item in feed.entries:
        title = _title(item)
        link = item.get("link", "")
        name = (link if feed.version == "rss10" else item.get("id")) or link or title
        if link == item.get("id") and not link.startswith(("http://", "https://")):
            link = ""  # feedparser takes any id for a missing link
        with suppress(ValueError):  # a malformed link stays as it is
            link = link and urljoin(url, link)
        if name:
            found.setdefault(name, Entry(name, title[:500], link[:2000]))
    return list(found.values())


def _title(item: Any) -> str:
    """As plain text. feedparser has sanitized an HTML title, so a `<` in it can only begin a tag."""
    title: str = item.get("title", "")
    if "html" in item.get("title_detail", {}).get("type", ""):
        title = html.unescape(re.sub("<[^>]*>", "", title))
    return " ".join(title.split())

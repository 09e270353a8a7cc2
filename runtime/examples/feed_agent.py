"""Posts what a calendar of posts says, when it says so: once, however many replicas run.

The calendar is a file of JSON lines, of which every replica has a copy; lines may be added while they run:

    {"id": "herons-1", "text": "The herons are back.", "at": "2026-11-21T08:00:00Z"}

Try it with a copy of this file in a folder of its own, each of the long commands in a terminal of its own:

    echo '{"id": "first", "text": "Hello, feed.", "at": "'$(date -u +%FT%TZ)'"}' >> calendar.jsonl
    actonce feed --port 7430
    export ACTONCE_BOOTSTRAP_EXPECT=3 ACTONCE_JOIN=127.0.0.1:7421,127.0.0.1:7422,127.0.0.1:7423    # in each terminal
    actonce run feed_agent.py:agent --name a --listen 127.0.0.1:7421
    actonce run feed_agent.py:agent --name b --listen 127.0.0.1:7422
    actonce run feed_agent.py:agent --name c --listen 127.0.0.1:7423

For an account at a Mastodon server, which refuses a repeated key for an hour, start each replica with FEED_TOKEN, an
access token that may write statuses, and FEED_URL=https://mastodon.example/api/v1/statuses.
"""

import logging
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import anyio

from actonce import Agent, Context, HttpSink, PayloadInvalid, PayloadTooLarge, SourceContext, follow_jsonl

CALENDAR = Path(os.environ.get("CALENDAR", "calendar.jsonl"))
FEED = os.environ.get("FEED_URL", "http://127.0.0.1:7430/posts")
TOKEN = os.environ.get("FEED_TOKEN")
LOOK_S = 2.0
LATE = timedelta(days=1)
"""What is later than this is not posted any more: replicas do not remember for ever what they have posted."""

agent = Agent("calendar")
if TOKEN is None:
    agent.sink("feed", HttpSink(FEED, lookup_url=FEED + "?key={key}", lookup_lag_s=0, quote_key=False))
else:
    headers = {"Authorization": f"Bearer {TOKEN}"}
    agent.sink("feed", HttpSink(FEED, headers=headers, dedupe_window_s=3600.0, quote_key=False))

log = logging.getLogger("feed_agent")


@agent.source
async def calendar(ctx: SourceContext) -> None:
    """Runs on every replica. The id makes one task of what all of them read."""
    seen: set[str] = set()
    version = None
    while True:
        if (saved := await anyio.to_thread.run_sync(saved_version)) != version:
            version = saved
            for entry in await anyio.to_thread.run_sync(read_entries, ctx):
                if repr(entry) not in seen:
                    seen.add(repr(entry))
                    await plan(ctx, entry)
        await anyio.sleep(LOOK_S)


def saved_version() -> tuple[int, int] | None:
    """Changes whenever the calendar is saved."""
    try:
        stat = CALENDAR.stat()
    except FileNotFoundError:
        return None
    return stat.st_mtime_ns, stat.st_size


def read_entries(ctx: SourceContext) -> list[Any]:
    """The whole calendar, because any line may have been edited. `follow_jsonl` warns of lines that it cannot read."""
    read = follow_jsonl(CALENDAR, id_field="id")
    entries = []
    cursor = None
    more = True
    while more:
        items, cursor, more = read(ctx, cursor)
        entries += [item[1] for item in items]
    return entries


async def plan(ctx: SourceContext, entry: dict[str, Any]) -> None:
    """One line of the calendar."""
    text = entry.get("text")
    if not isinstance(text, str) or not text.strip():
        log.warning('%s: entry %r has no "text", and is not posted', CALENDAR, entry["id"])
        return
    try:
        wait = datetime.fromisoformat(entry["at"].strip().upper()) - datetime.now(UTC)  # a TypeError without a zone
    except ValueError, KeyError, TypeError, AttributeError:
        log.warning('%s: entry %r needs an "at" with its zone, such as 2026-11-21T08:00:00Z', CALENDAR, entry["id"])
        return
    if wait > -LATE:
        try:
            await ctx.submit("post", {"text": text}, key=str(entry["id"]), delay=max(wait, timedelta()))
        except (PayloadInvalid, PayloadTooLarge) as error:  # else the lines behind this one would wait for ever
            log.warning("%s: entry %r: %s", CALENDAR, entry["id"], error)


@agent.task("post", retries=5, timeout="2m", example={"text": "hello"})
async def post(ctx: Context, entry: dict[str, Any]) -> None:
    """If two lines have one id, the first that a replica read is posted."""
    await ctx.post("feed", {"status": entry["text"]})

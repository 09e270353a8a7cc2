"""`actonce feed`: an HTTP endpoint to post to, for experiments."""

from __future__ import annotations

import errno
from contextlib import suppress

import anyio
import click

from actonce.cli.durations import MillisecondRange
from actonce.cli.failure import Failure
from actonce.cli.screen import unread
from actonce.cli.show import cell
from actonce.lab.demo.feed import Feed, Post


@click.command(epilog="Example: actonce feed --port 7430, and in the agent HttpSink('http://127.0.0.1:7430/posts')")
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=7430,
    show_default=True,
    help="Port to listen on; 0 picks a free one.",
)
@click.option(
    "--delay-ms",
    type=MillisecondRange(min=0),
    default=0.0,
    metavar="MS",
    help="Average delay before answering a post, which gives a sender time to die mid-request.",
)
@click.option("--check-fences", is_flag=True, help="Refuse a post whose key has come with a higher Actonce-Fence.")
@click.option("--quiet", is_flag=True, help="Do not print the posts.")
def feed(port: int, delay_ms: float, check_fences: bool, quiet: bool) -> None:
    """Run a test server that records and prints posts.

    It keeps duplicates: what is posted twice is listed twice. POST /posts takes JSON, GET /posts lists all, and
    GET /posts?after=ID the next 1,000. GET /posts?key=KEY or /posts/by-key/KEY answers whether a post with that
    Idempotency-Key came.
    """
    seen: set[str | None] = set()

    def show(post: Post) -> None:
        again = " AGAIN" if post.key is not None and post.key in seen else ""
        seen.add(post.key)
        with unread():
            click.echo(f"{post.id}{again} {cell(post.key)} {cell(post.body)}")

    async def serve() -> None:
        try:
            async with Feed(
                port=port, delay_ms=delay_ms, checks_fences=check_fences, on_post=None if quiet else show
            ) as server:
                click.echo(f"feed at {server.url}/posts")
                await anyio.sleep_forever()
        except OSError as error:
            busy = "another process listens there; choose another with --port"
            why = busy if error.errno == errno.EADDRINUSE else error.strerror
            raise Failure(f"the feed cannot listen on port {port}: {why}") from None

    with suppress(KeyboardInterrupt):
        anyio.run(serve)

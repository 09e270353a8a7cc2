"""Watches the HTTP requests of an MCP client, since the SDK's errors tell too little about them.

The SDK turns most statuses into the error -32603. It also resumes a broken stream with a GET, and then reports that
GET's error as the cause of the call's failure. So only the POSTs themselves can prove that a call has not run.
"""

import inspect
import json
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

import httpx2
from mcp.client.streamable_http import MCP_SESSION_ID, streamable_http_client

from actonce.core.outage_errors import is_unsent
from actonce.sinks.routes import direct_mounts

TIMEOUT = httpx2.Timeout(30.0, read=300.0)
"""That of the HTTP client which the SDK makes for a URL."""
TURNED_AWAY = (307, 308, 401, 403, 429)
"""A server gives these in place of running a tool. A proxy may give a 502, 503 or 504 after the tool has run."""

_watching: ContextVar[Posts | None] = ContextVar("actonce_mcp_posts", default=None)
"""The SDK sends each message in the context of its caller, so concurrent calls see only their own requests."""


@dataclass(slots=True)
class _Post:
    request: httpx2.Request
    response: httpx2.Response | None = None

    @property
    def status(self) -> int:
        """It is 0 without a response."""
        return 0 if self.response is None else int(self.response.status_code)

    @property
    def has_session(self) -> bool:
        return MCP_SESSION_ID in self.request.headers

    @property
    def is_turned_away(self) -> bool:
        is_session_lost = self.status == 404 and self.has_session
        return is_session_lost or self.status in TURNED_AWAY

    @property
    def is_tool_call(self) -> bool:
        """A body that cannot be read might be one."""
        if not _has_type(self.request, "application/json"):  # such as the form that refreshes a token
            return False
        try:
            return bool(json.loads(self.request.content).get("method") == "tools/call")
        except httpx2.StreamError, ValueError, AttributeError:
            return True


class Posts:
    """The POSTs of one call, or of one attempt to connect. There are none if the transport is not watched."""

    def __init__(self) -> None:
        self.sent: list[_Post] = []

    @property
    def is_session_refused(self) -> bool:
        """Whether a new session may help. The protocol asks for a 404, but many servers answer 400 for a lost one."""
        return any(post.status in (400, 404) and post.has_session for post in self.sent[-1:])

    @property
    def is_answered_by_server(self) -> bool:
        """Whether the last answer came from the MCP server itself, and not from a proxy or a rate limit."""
        if not self.sent:
            return False
        last = self.sent[-1]
        return last.status == 200 or (last.status == 500 and _has_type(last.response, "application/json"))

    @property
    def is_throttled(self) -> bool:
        """Whether the last answer was a 429."""
        return any(post.status == 429 for post in self.sent[-1:])

    @property
    def has_streamed(self) -> bool:
        """Whether the last answer had begun as a stream of events."""
        return any(_has_type(post.response, "text/event-stream") for post in self.sent[-1:])

    def prove_no_call(self, error: Exception) -> bool:
        """Whether no `tools/call` has reached its tool. A redirect, a login or a request for input adds more POSTs."""
        if not self.sent:
            return False
        has_not_connected = self.sent[-1].response is None and is_unsent(error.__cause__ or error)
        delivered = self.sent[:-1] if has_not_connected else self.sent
        return all(post.is_turned_away for post in delivered if post.is_tool_call)

    def explain(self, error: Exception) -> None:
        """Give the error the cause that the SDK has dropped, so that `retry_for` sees the status and `Retry-After`."""
        if not self.sent or error.__cause__ is not None:
            return
        last = self.sent[-1]
        is_tools_own_error = last.is_tool_call and self.is_answered_by_server
        if self.is_session_refused:
            error.__cause__ = ConnectionError("the MCP server has lost the session")
        elif last.response is not None and last.response.is_error and not is_tools_own_error:
            text = f"the MCP server has answered {last.status}"  # without the URL, which may hold a key
            error.__cause__ = httpx2.HTTPStatusError(text, request=last.request, response=last.response)


@contextmanager
def watching() -> Iterator[Posts]:
    """Collect the POSTs that watched transports send for this block."""
    posts = Posts()
    token = _watching.set(posts)
    try:
        yield posts
    finally:
        _watching.reset(token)


def watched_transports(client: Any) -> Callable[[], Any] | None:
    """Return what makes watched transports to the client's server, or None unless that speaks Streamable HTTP."""
    server = client.server
    if isinstance(server, str):
        return partial(_transport, server, auth=client.auth)
    # A program that sets headers passes `streamable_http_client(url, http_client=...)`, which can be entered only once.
    # Until then, contextlib keeps its arguments.
    if getattr(server, "func", None) is inspect.unwrap(streamable_http_client):
        return partial(_transport, *server.args, **server.kwds)
    return None


@asynccontextmanager
async def _transport(url: str, *, auth: Any = None, http_client: Any = None, **options: Any) -> AsyncIterator[Any]:
    async with AsyncExitStack() as stack:
        if http_client is None:
            http_client = httpx2.AsyncClient(timeout=TIMEOUT, auth=auth, mounts=direct_mounts(url))
            await stack.enter_async_context(http_client)
        hooks = http_client.event_hooks
        if _observe_request not in hooks["request"]:  # a program may share its HTTP client among all turns
            hooks["request"].append(_observe_request)
            hooks["response"].insert(0, _observe_response)  # first, since the program's own hook may raise
        options["keep_open_on_network_error"] = True  # so that an error belongs to one request
        yield await stack.enter_async_context(streamable_http_client(url, http_client=http_client, **options))


async def _observe_request(request: httpx2.Request) -> None:
    posts = _watching.get()
    if posts is not None and request.method == "POST":
        posts.sent.append(_Post(request))


async def _observe_response(response: httpx2.Response) -> None:
    posts = _watching.get()
    if posts is None:
        return
    for post in reversed(posts.sent):  # a login sends one request twice
        if post.request is response.request:
            post.response = response
            return


def _has_type(message: httpx2.Request | httpx2.Response | None, media_type: str) -> bool:
    return message is not None and message.headers.get("content-type", "").lower().startswith(media_type)

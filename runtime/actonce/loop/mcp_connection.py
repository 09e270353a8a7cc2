"""Keeps a connection to an MCP server for the length of a block, and connects again when its session is lost.

**Invariant: an action is called unsent only if it provably has not reached its tool.** Either a check before it has
failed, so that it never left, or its HTTP requests prove it (`mcp_http.py`).
"""

import copy
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import copy_context
from typing import Any

import anyio
import httpx2
from anyio.abc import TaskGroup
from mcp import MCPError, StdioServerParameters
from mcp.server import Server
from mcp.server.mcpserver import MCPServer
from mcp.shared.exceptions import ConnectionClosedError, SessionNotFoundError
from mcp.types import INVALID_PARAMS, CallToolResult, TextContent

from actonce import SinkUnknown, is_outage
from actonce.core.outage_errors import outage_wait_s
from actonce.loop.mcp_http import Posts, watched_transports, watching

CLOSE_S = 10.0
"""How long the end of the block waits for a server to close its sessions."""
SHORT_WAIT_S = 2.0
SHORT_WAITS_MAX = 3
"""A `Retry-After` of up to `SHORT_WAIT_S` is waited out on the spot so often. A task's own waits soon grow longer."""

log = logging.getLogger("actonce.handlers")


class Unsent(Exception):
    """An action has not reached its tool. Its cause says why. Stored errors hold this class's name and module."""


class _Session:
    """One connected client. A task of its own holds it, since the SDK must leave a client where it has entered it."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.tools: list[Any] = []
        self.error: Exception | None = None
        self.has_connected = False
        self.is_lost = False
        self.has_settled = anyio.Event()
        """It has connected, or has failed to."""
        self.has_closed = anyio.Event()
        self.scope = anyio.CancelScope()

    async def hold(self, until: anyio.Event) -> None:
        """Connect, list the tools, and stay connected. An error ends only this session, and not the handler."""
        try:
            with self.scope, watching() as posts:
                async with self.client:
                    self.tools = await _list_tools(self.client)
                    self.has_connected = True
                    self.has_settled.set()
                    await until.wait()
        except Exception as group:
            self.error = ungrouped(group)
            if self.has_connected:
                log.warning("the connection to an MCP server has ended with an error", exc_info=self.error)
            elif isinstance(self.error, ConnectionClosedError) and isinstance(self.error.__cause__, Exception):
                self.error = self.error.__cause__  # a handler may catch the HTTP client's error
            else:
                posts.explain(self.error)
        finally:
            self.is_lost = True
            self.has_settled.set()
            self.has_closed.set()

    async def check(self) -> None:
        """Find out whether this session is lost, and raise the error of an outage.

        It lists the tools, since not all servers and protocol versions have a ping. Servers report a lost session with
        all kinds of codes. But this session has listed its tools before, so it is lost if the server now declines that.
        """
        try:
            with watching() as posts:
                await self.client.session.list_tools()
        except Exception as error:
            self.note_failure(error, posts)
            posts.explain(error)
            is_down = is_outage(error) and not posts.is_answered_by_server
            if is_down and not self.is_lost:
                raise
            self.is_lost = True

    async def cancel_when_silent(self, call: anyio.CancelScope, own: anyio.CancelScope, patience_s: float) -> None:
        """Check the server at intervals until `own` is cancelled. Cancel the call if a check gets no answer in time."""
        with own:
            while not call.cancel_called:
                await anyio.sleep(patience_s)
                with anyio.move_on_after(patience_s) as waiting, suppress(Exception):  # a 429 is a sign of life too
                    await self.check()
                if waiting.cancelled_caught:
                    call.cancel()

    def note_failure(self, error: Exception, posts: Posts) -> None:
        """Give this session up if the error has ended it. Over HTTP, a broken connection does not."""
        is_closed = isinstance(error, ConnectionClosedError | SessionNotFoundError) and not posts.sent
        if is_closed or posts.is_session_refused:
            self.is_lost = True


class Connection:
    """The sessions of one block. A lost one stays open to the end, since another call may still await its answer."""

    def __init__(self, client: Any, tasks: TaskGroup) -> None:
        self._client = client
        self._template = copy.copy(client)  # a client can be entered only once
        self._new_transport = watched_transports(client)
        self._is_in_process = isinstance(client.server, Server | MCPServer)
        self._tasks = tasks
        self._variables = copy_context()
        """Those of the block. A session must not belong to the step or the effect that has asked for it."""
        self._sessions: list[_Session] = []
        self._is_ending = anyio.Event()
        self._checked: _Session | Exception | None = None
        """What the next `act` takes in place of a check."""

    async def list_tools(self, limit_s: float | None) -> list[Any]:
        """Connect if that is needed, and return the server's tools."""
        with anyio.fail_after(limit_s):
            for _ in range(SHORT_WAITS_MAX):
                try:
                    return (await self._session(None)).tools
                except Exception as error:
                    asked_s = outage_wait_s(error) or 0.0
                    if not 0 < asked_s <= SHORT_WAIT_S:
                        raise
                await anyio.sleep(asked_s)
            return (await self._session(None)).tools

    async def read(self, name: str, arguments: dict[str, Any], limit_s: float | None) -> Any:
        """Call a tool that is safe to repeat. If the session turns out to be lost, call it once more in a new one.

        `limit_s` is how long the server may take to connect, or to answer a check. The tool itself may take longer.
        """
        may_repeat = True
        while True:
            session = await self._session(limit_s)
            try:
                with watching() as posts, self._while_alive(session, limit_s):
                    return await session.client.call_tool(name, arguments)
            except Exception as error:
                session.note_failure(error, posts)
                posts.explain(error)
                is_servers_answer = posts.is_answered_by_server or not is_outage(error)
                if may_repeat and is_servers_answer and not session.is_lost:
                    with anyio.move_on_after(limit_s), suppress(Exception):  # an outage says nothing about the session
                        await session.check()
                if not (session.is_lost and may_repeat):
                    return _result_or_raise(error)
            may_repeat = False

    async def prepare(self, limit_s: float) -> None:
        """Check the server for the next `act`. Inside the effect, a crash or a timeout meanwhile would be a doubt."""
        self._checked = await self._check(limit_s)

    async def act(self, name: str, arguments: dict[str, Any], key: str, limit_s: float) -> Any:
        """Send the call of a tool that acts, at most once.

        Raises:
            Unsent: it has not reached the tool. After any other error, it may have.
        """
        checked = self._checked or await self._check(limit_s)
        self._checked = None
        if isinstance(checked, Exception):
            raise unavailable(checked) from checked
        try:
            with watching() as posts:
                return await checked.client.call_tool(name, arguments, meta={"actonce/idempotency-key": key})
        except Exception as error:
            checked.note_failure(error, posts)
            if posts.is_throttled:  # a check before the next try would use up the request that the server then allows
                self._checked = checked
            if posts.prove_no_call(error):
                posts.explain(error)
                raise Unsent(f"the MCP server has not taken the call: {_told(error)}") from error
            if isinstance(error.__cause__, httpx2.RequestError) and not posts.has_streamed:
                raise SinkUnknown(f"the MCP server has not answered: {_told(error)}") from error
            return _result_or_raise(error)

    async def close(self) -> None:
        """End all sessions, and wait for that."""
        self._is_ending.set()
        for session in self._sessions:
            session.scope.deadline = anyio.current_time() + CLOSE_S
            if not session.has_settled.is_set():
                session.scope.cancel()
        for session in self._sessions:
            await session.has_closed.wait()

    @contextmanager
    def _while_alive(self, session: _Session, limit_s: float | None) -> Iterator[None]:
        """End the block with a `TimeoutError` if the server falls silent. Without a limit, it is not checked."""
        if limit_s is None:
            yield
            return
        checks = anyio.CancelScope()
        with anyio.CancelScope() as call:
            self._variables.run(self._tasks.start_soon, session.cancel_when_silent, call, checks, limit_s)
            try:
                yield
            finally:
                checks.cancel()
        if call.cancelled_caught:
            raise TimeoutError(f"the MCP server has not answered a check within {limit_s:g} s")

    async def _check(self, limit_s: float) -> _Session | Exception:
        """Return a session that has just answered, or the reason why there is none.

        A dead process, a proxy's 503 and a 400 for a lost session prove nothing as the answer to an action. So a
        harmless request goes first.
        """
        try:
            with anyio.fail_after(limit_s):
                is_new = not self._sessions or self._sessions[-1].is_lost
                session = await self._session(None)
                if is_new or self._is_in_process:
                    return session
                await session.check()
                return await self._session(None)
        except Exception as error:
            return error

    async def _session(self, limit_s: float | None) -> _Session:
        """Return the current session, or a new one. After a timeout, that goes on connecting for the next caller."""
        if not self._sessions or self._sessions[-1].is_lost:
            self._sessions.append(_Session(self._new_client()))
            self._variables.run(self._tasks.start_soon, self._sessions[-1].hold, self._is_ending)
        session = self._sessions[-1]
        with anyio.fail_after(limit_s):
            await session.has_settled.wait()
        if session.error is not None:
            raise session.error
        return session

    def _new_client(self) -> Any:
        """The first that connects is the program's own, which it may also use in the block."""
        client = self._client
        if any(session.has_connected for session in self._sessions):
            client = copy.copy(self._template)
        elif self._sessions:
            vars(client).clear()
            vars(client).update(vars(self._template))
        if self._new_transport is not None:
            # The SDK refuses the other fields beside a transport. Without `cache`, it keeps the one that it has made.
            fields = {"server": self._new_transport(), "auth": None, "cache": None, "keep_open_on_network_error": False}
            _reconfigure(client, fields)
        elif self._sessions and (self._is_in_process or isinstance(client.server, StdioServerParameters)):
            _reconfigure(client, {})
        elif self._sessions:
            raise ConnectionError("the MCP client's transport has closed, and only a replay of the handler has another")
        return client


@asynccontextmanager
async def connecting(client: Any) -> AsyncIterator[Connection]:
    """Yield a connection that connects when it is first used. An error of the block leaves it as it is."""
    try:
        async with anyio.create_task_group() as tasks:
            connection = Connection(client, tasks)
            try:
                yield connection
            finally:
                await connection.close()
    except ExceptionGroup as group:  # the task group would hide an error such as `NonRetryable`
        error = ungrouped(group)
        raise error from error.__cause__


def unavailable(error: Exception) -> Unsent:
    """Return the error of an action that has not left, because this error came before it."""
    return Unsent(f"the MCP server is not available: {_told(error)}")


def ungrouped(error: Exception) -> Exception:
    """Take an error out of the groups that hold nothing else."""
    while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


def _reconfigure(client: Any, fields: dict[str, Any]) -> None:
    """Let a client that has not connected choose its transport anew, as if it had been made with these fields."""
    own_fields = {name: getattr(client, name) for name in fields}
    vars(client).update(fields)
    client.__post_init__()
    vars(client).update(own_fields)


async def _list_tools(client: Any) -> list[Any]:
    pages = [await client.list_tools()]
    while pages[-1].next_cursor:
        pages.append(await client.list_tools(cursor=pages[-1].next_cursor))
    return [tool for page in pages for tool in page.tools]


def _result_or_raise(error: Exception) -> CallToolResult:
    """Turn a server's complaint about a call's arguments into a result that the model reads. Raise any other error."""
    if not (isinstance(error, MCPError) and error.code == INVALID_PARAMS):
        raise error
    # This is no refusal: the TypeScript SDK also sends it after a tool has acted, if its result is malformed.
    return CallToolResult(content=[TextContent(type="text", text=error.message)], is_error=True)


def _told(error: BaseException) -> str:
    """The SDK's own text says little, so prefer that of the cause."""
    reason = error.__cause__ if isinstance(error, MCPError) and error.__cause__ else error
    return f"{type(reason).__name__}: {reason}".removesuffix(": ")

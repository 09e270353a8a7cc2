"""Lets a leaving replica finish the chat answers that it is sending, wherever their turns run, and begin no others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import replace

from actonce.core.errors import NotSettled
from actonce.facade.queries import Queries
from actonce.server.http.responses import hold_while_streaming
from actonce_transports import HttpResponse

TAIL_S = 1.0
"""For the end of an answer, once no replica is left that could run its turn."""


class OpenAnswers:
    """The requests to routes with `Route.holds_drain`. Use it on the engine thread."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries
        self._count = 0
        self._held_until: float | None = None

    async def send(
        self, respond: Callable[[], Awaitable[HttpResponse]], refuse: Callable[[NotSettled], HttpResponse]
    ) -> HttpResponse:
        """The response, which counts as open until its stream has ended."""
        if self._queries.is_leaving():
            refusal = refuse(NotSettled("this replica is leaving, and has stored nothing: ask another one"))
            return replace(refusal, headers={**refusal.headers, "retry-after": "1", "connection": "close"})
        with ExitStack() as held:
            self._count += 1
            held.callback(self._close)
            return await hold_while_streaming(held, await respond())

    def holds_drain(self) -> bool:
        """Whether an answer is open that can still go on. Ask once no handler runs here any more."""
        now = self._queries.now()
        if self._held_until is None or self._queries.reaches_others():
            self._held_until = now + TAIL_S
        return self._count > 0 and now < self._held_until

    def _close(self) -> None:
        self._count -= 1

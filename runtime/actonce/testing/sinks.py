"""The sinks of a test: they record what was posted."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from actonce.core.errors import SinkUnknown
from actonce.core.sink import Gate, Sink, SinkProperties, SinkWrapper, is_stamping, look_up


@dataclass(frozen=True, slots=True)
class Post:
    """A post that a sink has performed."""

    sink: str
    body: Any
    key: str
    """Its idempotency key."""
    at: datetime = field(compare=False)
    """By the virtual clock."""


class RecordingSink(SinkWrapper):
    """Stands in for a declared sink, and deduplicates and looks up keys if that does.

    With `is_called`, it passes each call on. Otherwise it accepts every post, and its receipt holds the post's id.
    """

    def __init__(
        self,
        name: str,
        sink: Sink,
        *,
        agent: str,
        is_called: bool,
        sent: list[Post],
        wall: Callable[[], float],
        loses_answer: Callable[[str], bool],
        fake_timeout_s_max: float = 0.0,
    ) -> None:
        properties = SinkProperties.of(sink)
        if not is_called:
            properties = replace(properties, publish_timeout_s=min(properties.publish_timeout_s, fake_timeout_s_max))
        self.declare(properties)
        self._name = name
        self._agent = agent
        self._called = sink if is_called else None
        self._sent = sent
        self._wall = wall
        self._loses_answer = loses_answer
        if is_called and is_stamping(sink):
            self.stamped = sink.stamped

    async def publish(self, body: Any, key: str, fence: int, gate: Gate) -> Any:
        if self._called is None:
            gate()
            receipt = self._receipt(key)
        else:
            receipt = await self._called.publish(body, key, fence, gate)
        now = datetime.fromtimestamp(self._wall(), UTC)
        earlier = self._find(key) if self.dedupe_window_s else None
        if earlier is None or (now - earlier.at).total_seconds() >= self.dedupe_window_s:
            self._sent.append(Post(self._name, body, key, now))
        if self._loses_answer(f"post {self._name}"):
            raise SinkUnknown("the test has lost the answer")
        return receipt

    async def lookup(self, key: str) -> Any:
        return await self.locate(key, None)

    async def locate(self, key: str, body: Any) -> Any:
        if self._called is not None:
            return await look_up(self._called, key, body)
        return self._receipt(key) if self._find(key) is not None else None

    async def aclose(self) -> None:
        """The harness closes the sinks that it was given, since they outlive a crash."""

    def _receipt(self, key: str) -> dict[str, str]:
        return {"id": key.removeprefix(f"{self._agent}/")}

    def _find(self, key: str) -> Post | None:
        return next((post for post in reversed(self._sent) if (post.sink, post.key) == (self._name, key)), None)

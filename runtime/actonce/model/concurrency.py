"""A limit on the tasks of one user or tenant that run at once."""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import blake2b
from typing import NamedTuple

from actonce.core.errors import ConfigError, PayloadInvalid
from actonce.core.naming import key_text
from actonce.model.conversations import KeyFunction, call_payload_function, check_key_function
from actonce.model.rate import Rate


@dataclass(frozen=True, slots=True)
class Concurrency:
    """At most `limit` tasks of a kind with the same key run at once, across all replicas. See `Agent.task`.

    The other tasks wait without a worker slot, and start by priority and then by age. A task keeps its place between
    attempts and while it gathers, so `ctx.gather` refuses a task that shares its limit. In a durable wait, a task gives
    its place up after 1 s, and is first in line when the wait ends. The key function runs where the task is submitted.
    """

    limit: int
    key: KeyFunction | None = None
    """A function from the payload to text, an integer or a UUID. Without one, the limit is for the whole kind."""
    per_cell: bool = False
    """Accept that each cell applies the limit on its own. That loses nothing if a key's tasks share a conversation."""

    def __post_init__(self) -> None:
        if type(self.limit) is not int or self.limit < 1:
            example = "Concurrency(2, key=lambda payload: payload['user'])"
            raise ConfigError(f"a concurrency of {self.limit!r}: use a whole number of 1 or more, or {example}")
        check_key_function(self.key, option="key")


class Groups(NamedTuple):
    """The ids of a task's concurrency group and of its rate key. Each is "" if it has none."""

    concurrency: str
    rate: str

    @classmethod
    def read(cls, text: str) -> Groups:
        """Parse `Policy.group`."""
        concurrency, _, rate = text.partition(" ")
        return cls(concurrency, rate)

    @property
    def text(self) -> str:
        """The value of `Policy.group`. No id holds a blank."""
        return f"{self.concurrency} {self.rate}" if self.rate else self.concurrency


def group_of(kind: str, limit: Concurrency | Rate, payload: object) -> str:
    """The id of the tasks that share a limit with this one. It holds a digest, because a key may be personal data.

    Raises:
        PayloadInvalid: the function raised, or returned no valid key.
    """
    if limit.key is None:
        return kind
    what = "rate key" if isinstance(limit, Rate) else "concurrency key"
    key = call_payload_function(what, kind, limit.key, payload)
    try:
        return f"{kind}/{blake2b(key_text(key).encode(), digest_size=12).hexdigest()}"
    except PayloadInvalid as error:
        raise PayloadInvalid(f"the {what} of a {kind!r} task: {error}") from None

"""What a caller asks of a listing: filters, a limit, and the cursor of the previous page. Pure."""

from __future__ import annotations

import base64
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, NamedTuple

import msgspec

from actonce.core.errors import PayloadInvalid
from actonce_crdt.stamps import COUNTER_BITS

STAMP_MAX = 2**63 - 1

_Stamp = Annotated[int, msgspec.Meta(ge=0, le=STAMP_MAX)]


class Cursor(NamedTuple):
    """A place in a listing: a task by its submission, and one of its effects. Archiving does not move it.

    Without an effect, the place is behind all rows of the task.
    """

    stamp: int
    task: str
    effect_stamp: int = 0
    effect: str = ""

    def encode(self) -> str:
        """As opaque text that is safe in a URL."""
        return base64.urlsafe_b64encode(msgspec.msgpack.encode(self)).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Cursor:
        """The cursor that `encode` gave this text for.

        Raises:
            PayloadInvalid: there is none.
        """
        try:
            data = base64.urlsafe_b64decode(text + "==")
            return cls._make(msgspec.msgpack.decode(data, type=tuple[_Stamp, str, _Stamp, str]))
        except (ValueError, msgspec.MsgspecError):
            raise PayloadInvalid(f"cursor={text!r} is not a cursor: use the Link header of the previous page") from None


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """One page of a listing. `kind`, `since` and `until` apply to the task, also where the rows are effects."""

    limit: int
    kind: str | None = None
    state: str | None = None
    since: int = 0
    """The lowest stamp of a submission that is included."""
    until: int = STAMP_MAX
    """The lowest stamp of a submission that is excluded."""
    cursor: Cursor | None = None

    @classmethod
    def parse(cls, query: Mapping[str, str], *, limit: int, states: Sequence[str]) -> Selection:
        """Read the parameters `kind`, `state`, `since`, `until` and `cursor`.

        Raises:
            PayloadInvalid: one of them is invalid; the message says what to write.
        """
        state = query.get("state")
        if state is not None and state not in states:
            raise PayloadInvalid(f"state={state!r}: use one of {', '.join(states)}")
        kind = query.get("kind")
        if kind == "":
            raise PayloadInvalid("kind='': name a task kind, or leave the filter out")
        since = _parse_stamp("since", query["since"]) if "since" in query else 0
        until = _parse_stamp("until", query["until"]) if "until" in query else STAMP_MAX
        if since > until:
            raise PayloadInvalid("since is later than until, so nothing can match: swap them")
        cursor = Cursor.decode(query["cursor"]) if "cursor" in query else None
        return cls(limit=limit, kind=kind, state=state, since=since, until=until, cursor=cursor)


def parse_time(text: str) -> float | None:
    """The unix seconds for a number or an ISO 8601 time with a zone; None for any other text."""
    try:
        seconds = float(text)
    except ValueError:
        try:
            time = datetime.fromisoformat(text)
        except ValueError:
            return None
        if time.tzinfo is None:
            return None
        seconds = time.timestamp()
    return seconds if math.isfinite(seconds) and seconds >= 0 else None


def _parse_stamp(name: str, text: str) -> int:
    seconds = parse_time(text)
    if seconds is None:
        raise PayloadInvalid(
            f"{name}={text!r}: use unix seconds, or a time with its zone such as 2026-11-21T09:00:00Z "
            "(write a plus sign as %2B)"
        )
    return round(min(seconds * 1000, STAMP_MAX >> COUNTER_BITS)) << COUNTER_BITS

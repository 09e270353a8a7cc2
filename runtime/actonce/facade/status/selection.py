"""What a caller asks of a listing: filters, a limit, and the cursor of the previous page. Pure."""

from __future__ import annotations

import base64
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, NamedTuple

import msgspec

from actonce.core.attributes import check_where, has_attributes
from actonce.core.errors import PayloadInvalid
from actonce.core.filters import error_group, read_filter_time
from actonce.core.user_keys import user_of
from actonce.facade.status.blobs import show_value
from actonce.facade.status.states import WAIT_TYPES, check_state_filter
from actonce.model.conversations import conversation_id, split_conversation
from actonce.model.outages import error_of
from actonce_crdt import TaskState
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
            data = base64.b64decode(text.replace("-", "+").replace("_", "/") + "==")  # `urlsafe_` would warn of a "/"
            return cls._make(msgspec.msgpack.decode(data, type=tuple[_Stamp, str, _Stamp, str]))
        except ValueError, msgspec.MsgspecError:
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
    waiting_for: str | None = None
    """One of `WAIT_TYPES`. It applies to the listing of tasks."""
    is_question: bool | None = None
    """Whether the signal that a task waits for must be an approval, or must be none."""
    search: str = ""
    """The start of a task's id or key. It applies to the listing of tasks."""
    conversation: str | None = None
    """Only the turns of this conversation. Like the next four, it applies to tasks and dead letters."""
    user: str | None = None
    error: str | None = None
    error_group: str | None = None
    where: Mapping[str, str] | None = None
    """Only tasks with these attributes, from `check_where`."""

    @property
    def is_filtered(self) -> bool:
        """Whether any filter can exclude a task."""
        return self != Selection(limit=self.limit, cursor=self.cursor)

    def admits(self, state: TaskState) -> bool:
        """Whether a task passes the filters of its conversation, its attributes and its error."""
        conversation = state.turn.conversation if state.turn is not None else ""
        if self.conversation not in (None, conversation):
            return False
        if self.user is not None and self.user != user_of(split_conversation(conversation)[1]):
            return False
        if self.where is not None and not has_attributes(state, self.where):
            return False
        if self.error is None and self.error_group is None:
            return True
        error = _latest_error(state)
        if error is None or (self.error is not None and self.error not in error):
            return False
        return self.error_group is None or self.error_group == error_group(error)

    @classmethod
    def parse(
        cls, query: Mapping[str, str], *, limit: int, states: Sequence[str], wall_s: float = 0.0, acts: bool = False
    ) -> Selection:
        """Read the filters and the cursor. An age, such as `since=2h`, counts back from `wall_s`.

        `acts` says that the caller will change the selected tasks. An ambiguous time is then refused.

        Raises:
            PayloadInvalid: one of them is invalid; the message says what to write.
        """
        state = query.get("state")
        check_state_filter(state, states)
        kind = query.get("kind")
        if kind == "":
            raise PayloadInvalid("kind='': name a task kind, or leave the filter out")
        for name in ("user", "error", "error_group"):
            if name in query and not query[name].strip():
                raise PayloadInvalid(f"{name} is empty: give a value, or leave it out")
        since = _parse_stamp("since", query["since"], wall_s, acts=acts) if "since" in query else 0
        until = _parse_stamp("until", query["until"], wall_s, acts=acts) if "until" in query else STAMP_MAX
        if since > until:
            raise PayloadInvalid("since is later than until, so nothing can match: swap them")
        cursor = Cursor.decode(query["cursor"]) if "cursor" in query else None
        waiting_for = query.get("waiting_for")
        if waiting_for is not None and waiting_for not in WAIT_TYPES:
            raise PayloadInvalid(f"waiting_for={waiting_for!r}: use one of {', '.join(WAIT_TYPES)}")
        return cls(
            limit=limit,
            kind=kind,
            state=state,
            since=since,
            until=until,
            cursor=cursor,
            waiting_for=waiting_for,
            is_question=_parse_is_question(query["is_question"], waiting_for) if "is_question" in query else None,
            search=query.get("search", ""),
            conversation=_parse_conversation(query["conversation"]) if "conversation" in query else None,
            user=query.get("user"),
            error=query.get("error"),
            error_group=query.get("error_group"),
            where=_parse_where(query["where"]) if "where" in query else None,
        )


def _latest_error(state: TaskState) -> str | None:
    """The error with which a task ended, or else that of its last attempt. None if it has succeeded or never failed."""
    if state.done is None:
        return error_of(state.tries) if state.tries is not None and state.attempts else None
    if state.done.ok:
        return None
    error = show_value(state.done.result)
    return error if isinstance(error, str) else ""


def _parse_is_question(text: str, waiting_for: str | None) -> bool:
    if text not in ("true", "false") or waiting_for != "signal":
        raise PayloadInvalid(f"is_question={text!r:.80}: write true or false, together with waiting_for=signal")
    return text == "true"


def _parse_where(text: str) -> dict[str, str]:
    try:
        return check_where(json.loads(text))
    except ValueError, RecursionError:
        raise PayloadInvalid(f'where={text!r:.80}: write a JSON object, such as {{"stage": "packing"}}') from None


def _parse_conversation(text: str) -> str:
    if "/" not in text:
        raise PayloadInvalid(f"conversation={text!r}: write it as KIND/KEY")
    return conversation_id(*split_conversation(text))


def _parse_stamp(name: str, text: str, wall_s: float, *, acts: bool) -> int:
    """Turn a time into the lowest stamp of its millisecond. A stamp holds unix milliseconds above a counter."""
    try:
        seconds = read_filter_time(text, wall_s, acts=acts, in_url=True)
    except ValueError as error:
        raise PayloadInvalid(f"{name}={text!r}: {error}") from None
    if seconds == math.inf:
        return STAMP_MAX
    unix_ms = round(min(seconds * 1000, STAMP_MAX >> COUNTER_BITS))
    return unix_ms << COUNTER_BITS

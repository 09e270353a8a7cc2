"""The rows of listings. They are plain dicts, with the keys of the HTTP API and of `--json`.

A release may add keys, so during a rolling upgrade the rows of an older replica may lack the newest ones.
"""

from typing import Any, NotRequired, TypedDict

# Tasks


class TurnPreview(TypedDict):
    """The conversation of a turn, and the start of its message or the placeholder of a large value."""

    conversation: str | None
    message: str | dict[str, Any] | None


class WaitRow(TypedDict):
    """One open wait of a handler. Times are in ISO 8601.

    `type` is "sleep", "signal", "message", "deploy", "task" or "call".
    A wait for a signal has an `id`, which an answer sends as its `question`. `is_question`: it waits for an approval.
    """

    type: str
    name: str | None
    since: str
    until: str | None
    until_unix_s: float | None
    id: NotRequired[str]
    is_question: NotRequired[bool]


class TaskRow(TurnPreview):
    """One task. `waits` is its wait reason. `replaced`: it was dropped because its user has replaced its turn."""

    task: str
    state: str
    submitted: str
    ended: str | None
    claimed_by: str | None
    epoch: int | None
    retries: int
    deaths: int
    result: Any
    waits: str | None
    waiting_for: list[WaitRow]
    replaced: bool
    attributes: dict[str, Any]


class DeadRow(TurnPreview):
    """A dead letter. `continued`: its chat has gone on since.

    `not_posted` has the state of each effect that is not known to be posted. Unless that is "refused", the effect may
    have been sent.
    """

    task: str
    state: str
    submitted: str
    ended: str
    retries: int
    deaths: int
    error: Any
    not_posted: dict[str, str]
    continued: bool
    attributes: dict[str, Any]


class Selected(TypedDict):
    """Further keys of a row of `/tasks`, `/dead` or `/doubts`.

    `ref` is for `POST /bulk/ACTION`; `cursor` continues after it.
    """

    kind: str
    ref: str
    cursor: str
    cell: NotRequired[str]


class ListedTask(TaskRow, Selected):
    """A row of `tasks`."""


class ListedDeadLetter(DeadRow, Selected):
    """A row of `dead_letters`."""


class BulkRow(TypedDict):
    """What was done to a task: retried, dropped or cancelled; or else skipped or refused, with the reason.

    The row of an answer names its `effect`, which is resolved, skipped or refused.
    A cancellation is also listed as refused if it is stored, but its task's ending is not known yet.
    `continued` says of a turn that is to be retried that its chat has gone on since.
    """

    task: str
    conversation: str | None
    state: str
    reason: str | None
    continued: bool
    effect: NotRequired[str]


# In-doubt effects


class Send(TypedDict):
    """A request for an effect that may have arrived: when it left, and from which replica."""

    at: str
    by: str


class DoubtRow(TurnPreview):
    """An in-doubt effect: `waits` is set while it is open, `settled` once it is resolved.

    `sends` lists its requests, oldest first. `round` rises with each new one, so an answer can name what it is about.
    """

    effect: str
    waits: str | None
    settled: str | None
    task: str
    sink: str
    since: str
    sent_by: str
    sends: list[Send]
    round: int
    body: Any
    error: str | None
    user: str | None
    short_key: str
    paused_by_error: bool


class ListedDoubt(DoubtRow, Selected):
    """A row of `doubts`."""


# Memory, conversations and schedules


class MemoryName(TypedDict):
    """One name in memory. With `more`, its values were not all counted. If it is `damaged`, it awaits a repair."""

    name: str
    shape: str
    values: int
    conflicts: int
    more: NotRequired[bool]
    damaged: NotRequired[bool]


class ConversationRow(TypedDict):
    """One conversation. Its turns are given by their task ids."""

    conversation: str
    kind: str
    key: str
    open_turns: int
    current_turn: str | None
    last_turn: str | None
    last_active: str | None


class ListedConversation(ConversationRow):
    """A conversation with the start of the message of its current or last turn."""

    message: str | dict[str, Any] | None


class Scheduled(TypedDict):
    """A schedule that was made at run time. `next` is in UTC, and null while it is paused."""

    name: str
    conversation: str | None
    kind: str
    payload: Any
    when: str
    missed: str
    overlap: str
    paused: bool
    next: str | None


class ListedSchedule(Scheduled):
    """A schedule in a listing. Pass its `cursor` as `after` for those behind it."""

    cursor: str

"""The JSON bodies that `engine/status/results.py` does not define: requests, and the answers to commands.

Annotations are evaluated here, because `TypedDict` does not see `NotRequired` in a string.
"""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from msgspec import Meta

from actonce.engine.status.results import ControlResult
from actonce.engine.status.tokens import TokenRow

Duration = Annotated[float | str, Meta(description='Seconds, or text such as "2h".', examples=["30s"])]
Time = Annotated[float | str, Meta(description="Unix seconds, or ISO 8601.", examples=["2026-11-21T09:00:00Z"])]
Key = Annotated[str | int, Meta(description="A repeat with the same key has no further effect.", examples=["m-1"])]
TaskId = Annotated[str, Meta(description="KIND/KEY.", examples=["reply/m-1"])]


class Empty(TypedDict):
    """Every POST needs a JSON content type, which keeps web pages of other origins out."""


class Error(TypedDict):
    """A refusal."""

    error: str


class LimitReached(Error):
    """A refusal by admission control. The task was not stored."""

    limit: str
    retry_after_s: float


class Health(TypedDict):
    """`degraded` is present on the minority side of a partition."""

    ok: bool
    degraded: NotRequired[list[str]]


class Readiness(TypedDict):
    """`degraded` holds the health warnings, for callers who may read them. With `acting`, only guarded tasks wait."""

    ready: bool
    acting: NotRequired[bool]
    degraded: NotRequired[list[str]]


class Submission(TypedDict):
    """A task to run. `after` names tasks that must succeed first.

    With `first_counts`, another payload under a known key is accepted, and the first is kept.
    """

    kind: Annotated[str, Meta(examples=["reply"])]
    payload: NotRequired[Any]
    key: NotRequired[Key]
    priority: NotRequired[Annotated[int, Meta(ge=-1000, le=1000)]]
    delay: NotRequired[Duration]
    not_before: NotRequired[Time]
    after: NotRequired[list[TaskId]]
    conversation: NotRequired[str | int]
    first_counts: NotRequired[bool]


class Submitted(TypedDict):
    """An accepted task."""

    task: TaskId
    new: bool


class Outcome(TypedDict):
    """The outcome of a task. Unless `ok`, `result` describes the error."""

    task: TaskId
    ok: bool
    result: Any


class TaskChanged(TypedDict):
    """The state of a task after a command."""

    task: TaskId
    state: str


class Signal(TypedDict):
    """A signal for a task. A sender without a key can add a unique `request_id`, by which its retries are repeats."""

    task: TaskId
    name: Annotated[str, Meta(examples=["approval"])]
    value: NotRequired[Any]
    key: NotRequired[Key]
    request_id: NotRequired[str]


class Signalled(Submitted):
    """An accepted signal."""

    name: str


class Resolution(TypedDict):
    """An operator's answer about an in-doubt or skipped effect."""

    answer: Literal["posted", "resend", "skip"]


class Resolved(TypedDict):
    """The recorded resolution."""

    effect: str
    answer: str


class MemoryName(TypedDict):
    """One name in memory. With `more`, its values were not all counted."""

    name: str
    shape: str
    values: int
    conflicts: int
    more: NotRequired[bool]


class MemoryValue(TypedDict):
    """A value, or a page of a collection. `next` is the `after` of the next page."""

    name: str
    shape: str
    value: Any
    sources: NotRequired[Any]
    conflicts: list[dict[str, Any]]
    next: NotRequired[str]


class MemoryWrite(TypedDict, total=False):
    """Either `value` or `remove`. `field` selects a field of a map, and `text` stores a string as shared text."""

    value: Any
    remove: bool
    field: str
    text: bool
    ttl: Duration


class MemoryWritten(TypedDict):
    """A stored write."""

    name: str
    state: str


class ConversationRow(TypedDict):
    """One conversation."""

    conversation: str
    kind: str
    key: str
    open_turns: int
    current_turn: TaskId | None
    last_turn: TaskId | None
    last_active: str | None


class Conversation(ConversationRow):
    """A conversation with a page of its memory."""

    memory: dict[str, MemoryValue]


class ConversationDeleted(TypedDict):
    """A deleted conversation, and the number of its turns that were cancelled."""

    conversation: str
    cancelled: int


class Control(TypedDict):
    """A control command, for all tasks, one `kind` or one `replica`. `timeout_s` is at most a minute."""

    mode: Literal["run", "drain", "pause", "stop", "halt"]
    kind: NotRequired[str]
    replica: NotRequired[str]
    reason: NotRequired[str]
    timeout_s: NotRequired[Duration]


class Unconfirmed(ControlResult, Error):
    """A halt that some replicas did not confirm."""


class RosterChange(TypedDict, total=False):
    """One of: a replica to add, one to remove, or the `lost` voters to give up when there is no majority."""

    add: str
    remove: str
    recover: list[str]


class Rewind(TypedDict, total=False):
    """The first step that runs again, whether questions behind it are asked again, and the effects to repeat."""

    step: str | None
    void_answers: bool
    repeat: list[str]
    dry_run: bool


class Retirement(TypedDict):
    """A replica that is gone for good. `stopped` confirms that, where the mesh has no proof of its death.
    `lose_data` gives up data of which it may hold the last copy."""

    name: str
    stopped: NotRequired[bool]
    lose_data: NotRequired[bool]


class RetirementRefused(Error):
    """With `needs_confirmation`, it would be accepted with `stopped`."""

    needs_confirmation: NotRequired[bool]


class Upgrade(TypedDict):
    """Replicas that are gone, and shall not hold the mesh version back."""

    without: list[str]


class Caller(TypedDict):
    """What the caller may do. `secured` means that the mesh has a secret. `token` is null unless it is scoped."""

    secured: bool
    scopes: list[str]
    token: TokenRow | None


class Proof(TypedDict):
    """Shows that the holder of the certificate knows the caller's token."""

    proof: str


class TokenRequest(TypedDict):
    """A token to create. A scope is read, submit, admin or hook:PATH. Without an expiry it lasts until revoked."""

    scopes: Annotated[list[str], Meta(examples=[["read"]])]
    name: NotRequired[str]
    expires_in: NotRequired[Duration]
    expires_at: NotRequired[Time]


class CreatedToken(TokenRow):
    """A new token. No later answer holds `token` again."""

    token: str


class Founded(TypedDict):
    """This replica now creates the permits of new and raised limits."""

    founded: bool

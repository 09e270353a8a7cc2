"""Every route of the HTTP API. A test holds this table against the router and the reference."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from actonce.core.auth.certificate_proof import SWAPPED_STATUS
from actonce.core.http_protocol import DAMAGED_HEADER, ROWS_MAX
from actonce.engine.retirement import Retired
from actonce.engine.status import results
from actonce.engine.status.activity import Activity
from actonce.engine.status.states import DEAD, EFFECT_STATES, TASK_STATES, WAIT_TYPES
from actonce.engine.status.timeline import Timeline
from actonce.engine.status.tokens import TokenRow
from actonce.server.http.openapi import bodies
from actonce.server.http.openapi.operation import JSON, MSGPACK, Answer, Operation, Parameter
from actonce.server.http.rewinds import RewindResult


def _one_of(*values: str) -> Any:
    return Annotated[str, Meta(extra_json_schema={"enum": list(values)})]


def _page(row: Any) -> dict[int, Answer]:
    headers = {
        "Link": 'The next page, with rel="next". Follow it until it is absent: a page may be empty.',
        DAMAGED_HEADER: "The number of damaged archive rows, which are omitted.",
    }
    return {200: Answer("One page, newest first.", list[row], headers=headers)}


def _filters(*states: str) -> tuple[Parameter, ...]:
    return (
        Parameter("kind", "Only tasks of this kind, or their effects."),
        Parameter("state", "Only rows in this state.", _one_of(*states)),
        Parameter("since", "Only tasks submitted at or after this time: unix seconds, or ISO 8601."),
        Parameter("until", "Only tasks submitted before this time."),
        LIMIT,
        CURSOR,
    )


PATH_PARAMETERS = {
    "task": {"description": "KIND/KEY. The slash may be percent-encoded.", "example": "reply/m-1"},
    "effect": {"description": "The id of an effect, percent-encoded.", "example": "reply/m-1/#1"},
    "conversation": {"description": "KIND/KEY. The slash may be percent-encoded.", "example": "chat/ada"},
    "name": {"description": "A name in the agent's memory.", "example": "notes"},
    "id": {"description": "The id of a token."},
    "path": {"description": "The path of a webhook that the agent declares.", "example": "github"},
}
LIMIT = Parameter("limit", "The most rows to return; 100 by default.", Annotated[int, Meta(ge=0, le=ROWS_MAX)])
CURSOR = Parameter("cursor", "The next page, from the Link header. It works on every replica.")
AFTER = Parameter("after", "Continue after this name.")
IDEMPOTENCY_KEY = Parameter("Idempotency-Key", "The key, if the body has none.", place="header")
TRACE_CONTEXT = (
    Parameter("traceparent", "Puts a new task into the caller's trace (W3C Trace Context).", place="header"),
    Parameter("tracestate", "Travels with traceparent.", place="header"),
)
SEARCH = Parameter("search", "Only those whose id or key starts with this text. They are ordered by id.")
FLAG = _one_of("0", "1")
WITH_MSGPACK = (JSON, MSGPACK)
ACCEPTED = {
    200: Answer("The task was known.", bodies.Submitted),
    202: Answer("The task is new, on disk, and known to a peer.", bodies.Submitted),
    422: Answer("The key was used with another payload.", bodies.Error),
    429: Answer("A limit is reached.", bodies.LimitReached, headers={"Retry-After": "In seconds."}),
}
TASK_CHANGED = {200: Answer("The command is stored.", bodies.TaskChanged)}

TASKS = (
    Operation(
        route="POST /submit",
        name="submit",
        summary="Submit a task",
        parameters=(IDEMPOTENCY_KEY, *TRACE_CONTEXT),
        body=bodies.Submission,
        body_media_types=WITH_MSGPACK,
        answers=ACCEPTED,
    ),
    Operation(
        route="POST /signal",
        name="signal",
        summary="Send a signal to a task",
        parameters=(IDEMPOTENCY_KEY,),
        body=bodies.Signal,
        body_media_types=WITH_MSGPACK,
        answers={
            **ACCEPTED,
            200: Answer("The signal is a repeat.", bodies.Signalled),
            202: Answer("The signal is new.", bodies.Signalled),
        },
    ),
    Operation(
        route="GET /result/{task}",
        name="getResult",
        summary="Get or await the outcome of a task",
        parameters=(Parameter("wait", 'How long to wait, such as "10s"; at most a minute.'),),
        answers={200: Answer("The outcome.", bodies.Outcome, WITH_MSGPACK)},
    ),
    Operation(
        route="GET /stream/{task}",
        name="stream",
        summary="Read the events that a task emits",
        parameters=(
            Parameter("gaps", "Whether to skip events that are no longer kept.", _one_of("fail", "allow")),
            Parameter("encoding", "With msgpack, each value is sent in base64.", _one_of("json", "msgpack")),
            Parameter("Last-Event-ID", "Resume after this event.", place="header"),
        ),
        answers={
            200: Answer("Server-sent events: message, reset, and last end or lost.", str, ("text/event-stream",)),
            204: Answer("The caller has read the last event."),
        },
    ),
    Operation(
        route="GET /tasks",
        name="listTasks",
        summary="List live and archived tasks",
        parameters=(
            *_filters(*TASK_STATES),
            Parameter("waiting_for", "Only tasks with an open wait of this type.", _one_of(*WAIT_TYPES)),
            SEARCH,
        ),
        answers=_page(results.TaskRow),
    ),
    Operation(
        route="GET /explain/{task}",
        name="explain",
        summary="Get the history of a task, and why it waits",
        answers={200: Answer("The history.", results.Explanation, WITH_MSGPACK)},
    ),
    Operation(
        route="GET /timeline/{task}",
        name="getTimeline",
        summary="Get the history of a task as typed events",
        parameters=(Parameter("event", "Only the event with this id, with its whole value."),),
        answers={200: Answer("The events, oldest first.", Timeline)},
    ),
    Operation(
        route="GET /dead",
        name="listDeadLetters",
        summary="List failed tasks",
        parameters=_filters(*DEAD),
        answers=_page(results.DeadRow),
    ),
    Operation(
        route="POST /cancel/{task}", name="cancel", summary="Cancel a task", body=bodies.Empty, answers=TASK_CHANGED
    ),
    Operation(
        route="POST /retry/{task}", name="retry", summary="Retry a failed task", body=bodies.Empty, answers=TASK_CHANGED
    ),
    Operation(
        route="POST /rewind/{task}",
        name="rewind",
        summary="Retry a failed task from one of its steps",
        body=bodies.Rewind,
        answers={**TASK_CHANGED, 200: Answer("What was done, or what a dry run would do.", RewindResult)},
    ),
    Operation(
        route="POST /drop/{task}", name="drop", summary="Drop a dead letter", body=bodies.Empty, answers=TASK_CHANGED
    ),
    Operation(
        route="GET /schedules",
        name="listSchedules",
        summary="List schedules",
        answers={200: Answer("All schedules.", list[results.ScheduleRow])},
    ),
)

WEBHOOKS = (
    Operation(
        route="POST /hook/{path}",
        name="deliverWebhook",
        summary="Deliver a webhook event",
        parameters=(
            Parameter("access_token", "The webhook's own token, for senders that cannot set a header."),
            *TRACE_CONTEXT,
        ),
        body=Any,
        body_media_types=(JSON, "application/cloudevents+json", "application/x-www-form-urlencoded"),
        answers={**ACCEPTED, 200: Answer("The event was known, or the sender expects this answer.", Any)},
    ),
    Operation(
        route="OPTIONS /hook/{path}",
        name="validateWebhook",
        summary="Answer the validation request of a CloudEvents sender",
        answers={200: Answer("Consent.")},
        is_public=True,
    ),
)

EFFECTS = (
    Operation(
        route="GET /posts",
        name="listEffects",
        summary="List effects",
        parameters=_filters(*EFFECT_STATES),
        answers=_page(results.PostRow),
    ),
    Operation(
        route="GET /doubts",
        name="listDoubts",
        summary="List in-doubt effects",
        parameters=(
            Parameter("all", "Include resolved ones.", FLAG),
            Parameter("skipped", "List unresolved skipped effects instead.", FLAG),
            LIMIT,
            CURSOR,
        ),
        answers=_page(results.DoubtRow),
    ),
    Operation(
        route="POST /doubts/{effect}",
        name="resolveDoubt",
        summary="Resolve an in-doubt or skipped effect",
        body=bodies.Resolution,
        answers={200: Answer("The resolution is stored.", bodies.Resolved)},
    ),
)

MEMORY = (
    Operation(
        route="GET /memory",
        name="listMemory",
        summary="List the names in memory",
        parameters=(Parameter("prefix", "Only names that begin so."), AFTER, LIMIT),
        answers={200: Answer("One page, by name.", list[bodies.MemoryName])},
    ),
    Operation(
        route="GET /memory/{name}",
        name="readMemory",
        summary="Read a value",
        parameters=(Parameter("history", "Return its writes instead.", _one_of("1")), AFTER, LIMIT),
        answers={200: Answer("The value, or its writes.", bodies.MemoryValue | list[dict[str, Any]], WITH_MSGPACK)},
    ),
    Operation(
        route="POST /memory/{name}",
        name="writeMemory",
        summary="Write or remove a value",
        body=bodies.MemoryWrite,
        answers={200: Answer("The write is stored.", bodies.MemoryWritten), 429: ACCEPTED[429]},
    ),
    Operation(
        route="GET /conversations",
        name="listConversations",
        summary="List conversations",
        parameters=(Parameter("kind", "Only those of this kind."), SEARCH, AFTER, LIMIT),
        answers={200: Answer("One page, by name.", list[bodies.ConversationRow])},
    ),
    Operation(
        route="GET /conversations/{conversation}",
        name="readConversation",
        summary="Read a conversation and its memory",
        parameters=(Parameter("name", "Page through this one collection."), AFTER),
        answers={200: Answer("The conversation.", bodies.Conversation, WITH_MSGPACK)},
    ),
    Operation(
        route="DELETE /conversations/{conversation}",
        name="deleteConversation",
        summary="Cancel a conversation's turns and delete its memory",
        answers={200: Answer("The deletion is stored.", bodies.ConversationDeleted)},
    ),
)

MONITORING = (
    Operation(
        route="GET /healthz",
        name="checkHealth",
        summary="Check that the replica runs",
        answers={200: Answer("It runs.", bodies.Health)},
        is_public=True,
    ),
    Operation(
        route="GET /readyz",
        name="checkReadiness",
        summary="Check that the replica takes work",
        answers={200: Answer("It is ready.", bodies.Readiness), 503: Answer("It is not.", bodies.Readiness)},
        is_public=True,
    ),
    Operation(
        route="GET /status",
        name="getStatus",
        summary="Get replicas, counts and health warnings",
        answers={200: Answer("The mesh, as this replica sees it.", results.Status)},
    ),
    Operation(
        route="GET /activity",
        name="getActivity",
        summary="Get recent throughput, and what needs an operator",
        answers={200: Answer("The last five minutes.", Activity)},
    ),
    Operation(
        route="GET /metrics",
        name="getMetrics",
        summary="Get Prometheus metrics",
        answers={200: Answer("The text exposition format.", str, ("text/plain",))},
    ),
    Operation(
        route="GET /quota",
        name="getQuotas",
        summary="Get quota limits, usage and permit holders",
        answers={200: Answer("All quotas.", results.QuotaReport)},
    ),
    Operation(
        route="GET /report",
        name="getPartitionReport",
        summary="Get duplicates and conflicts after a partition",
        parameters=(Parameter("limit", "The most archived tasks to examine.", LIMIT.type),),
        answers={200: Answer("The report.", dict[str, Any])},
    ),
    Operation(
        route="GET /openapi.json",
        name="getDescription",
        summary="Get this description",
        answers={200: Answer("OpenAPI 3.1.", dict[str, Any])},
        is_public=True,
    ),
)

ADMINISTRATION = (
    Operation(
        route="GET /control",
        name="listControls",
        summary="List the control commands in force",
        answers={200: Answer("The commands.", list[results.ControlRow])},
    ),
    Operation(
        route="POST /control",
        name="control",
        summary="Pause, drain, stop, halt or resume",
        body=bodies.Control,
        answers={
            200: Answer("The command is in force.", results.ControlResult),
            504: Answer("The halt is in force, but some replicas have not confirmed it.", bodies.Unconfirmed),
        },
    ),
    Operation(
        route="GET /roster",
        name="getRoster",
        summary="Get the replicas that vote",
        answers={200: Answer("The roster.", results.RosterStatus)},
    ),
    Operation(
        route="POST /roster",
        name="changeRoster",
        summary="Add or remove a voter, or recover from a lost majority",
        body=bodies.RosterChange,
        answers={200: Answer("The new roster.", results.RosterStatus)},
    ),
    Operation(
        route="POST /retire",
        name="retire",
        summary="Take the vote and the permits of a replica that is gone",
        body=bodies.Retirement,
        answers={200: Answer("It is retired.", Retired), 409: Answer("Refused.", bodies.RetirementRefused)},
    ),
    Operation(
        route="GET /upgrade",
        name="getUpgrade",
        summary="Get the mesh version and who holds it back",
        answers={200: Answer("The mesh version.", results.UpgradeStatus)},
    ),
    Operation(
        route="POST /upgrade",
        name="upgradeWithout",
        summary="Raise the mesh version without replicas that are gone",
        body=bodies.Upgrade,
        answers={200: Answer("The mesh version.", results.UpgradeStatus)},
    ),
    Operation(
        route="POST /quota/found",
        name="foundQuotas",
        summary="Make this replica the founder of quotas, when the founder is lost",
        body=bodies.Empty,
        answers={200: Answer("It is the founder.", bodies.Founded)},
    ),
)

TOKENS = (
    Operation(
        route="GET /whoami",
        name="getCaller",
        summary="Get the scopes of the caller's token",
        answers={200: Answer("The caller.", bodies.Caller)},
    ),
    Operation(
        route="GET /proof",
        name="proveCertificate",
        summary="Confirm a self-signed certificate before sending a token",
        parameters=(
            Parameter("id", "The id of a scoped token; absent for the admin token."),
            Parameter("nonce", "32 random bytes, in hex."),
            Parameter("certificate", "The SHA-256 of the certificate that the caller sees, in hex."),
            Parameter("mac", "Shows that the caller has the token. The HTTP reference has its formula."),
        ),
        answers={
            200: Answer("The certificate is the replica's.", bodies.Proof),
            SWAPPED_STATUS: Answer("It is another one.", bodies.Error),
        },
        is_public=True,
    ),
    Operation(
        route="GET /tokens",
        name="listTokens",
        summary="List scoped tokens",
        answers={200: Answer("All tokens, without their secret parts.", list[TokenRow])},
    ),
    Operation(
        route="POST /tokens",
        name="createToken",
        summary="Create a scoped token",
        body=bodies.TokenRequest,
        answers={201: Answer("The token.", bodies.CreatedToken)},
    ),
    Operation(
        route="DELETE /tokens/{id}",
        name="revokeToken",
        summary="Revoke a token",
        answers={200: Answer("The revocation is stored.", TokenRow)},
    ),
)

GROUPS = {
    "Tasks": TASKS,
    "Webhooks": WEBHOOKS,
    "Effects": EFFECTS,
    "Memory": MEMORY,
    "Monitoring": MONITORING,
    "Administration": ADMINISTRATION,
    "Tokens": TOKENS,
}

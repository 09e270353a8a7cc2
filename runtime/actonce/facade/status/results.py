"""Types of the results of `Queries`. The keys are those of the HTTP API and of `--json`, and are frozen."""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

from actonce.facade.status.token_usage import ModelUsage
from actonce.model.stalls import StallsStatus
from actonce.rows import TurnPreview, WaitRow


class ViewStatus(TypedDict):
    """A membership view. Lingering replicas are silent and keep their tasks for the grace period."""

    number: int
    members: list[str]
    lingering: list[str]


class ReplicaRow(TypedDict):
    """One replica. The optional keys are absent for the replica that answers."""

    name: str
    incarnation: int
    state: str
    linked: NotRequired[bool]
    contact_age_s: NotRequired[float | None]
    view: NotRequired[ViewStatus | None]
    address: NotRequired[str]
    version: NotRequired[int | None]
    leaving: NotRequired[bool]


class OverlayStatus(TypedDict):
    """The links that have a follower on at least one side."""

    follows: bool
    neighbours: list[str]
    known: int
    hops: float | None
    word_age_s: float | None
    eager: list[str]
    traffic: dict[str, int]


class UpgradeRow(TypedDict):
    """One remembered replica. `state` is "agreed", "retired", "ready", "old" or "absent"."""

    name: str
    state: str


class UpgradeStatus(TypedDict):
    """The mesh version. `replicas` is empty once it has reached `highest_version`, and on a follower."""

    mesh_version: int
    highest_version: int
    replicas: list[UpgradeRow]
    held_back_by: list[str]
    refused: list[str]


class VoterRow(TypedDict):
    """One voter. `in_reach` is None on a follower, which cannot tell."""

    name: str
    in_reach: bool | None
    journal: str
    self: bool


class RosterStatus(TypedDict):
    """The roster. Until there is one, `version` is None and `founding` says how it is created."""

    version: int | None
    voters: list[VoterRow]
    in_reach: int | None
    majority: int | None
    votes: bool
    never_seen: list[str]
    founding: NotRequired[str]
    autopilot: NotRequired[bool]
    can_decide: NotRequired[bool]
    indispensable: NotRequired[list[str]]
    """The replicas whose loss would stop tasks now. Empty if the mesh can lose any one replica."""
    lost: NotRequired[list[str]]
    """The voters that a recovery would give up. A follower has none of these last four."""


class TieBreakerStatus(TypedDict):
    """The tie-breaker, as this replica sees it."""

    service: str
    """Its URL, without credentials."""
    is_armed: bool
    """Whether the mesh is a pair in which either replica could go on alone now."""
    trouble: str | None


class ControlRow(TypedDict):
    """A control command in force, and which replicas have confirmed it."""

    target: str
    mode: str
    since_unix_s: float
    at: str
    reason: str
    sentence: str
    confirmed: list[str]
    missing: dict[str, str]
    beyond: list[str]


class ControlResult(TypedDict):
    """The outcome of a control command. `also` describes the other commands in force."""

    target: str
    mode: str
    confirmed: list[str]
    missing: dict[str, str]
    beyond: list[str]
    open: int
    also: list[str]


class DocumentStatus(TypedDict):
    """Size and digest of the replicated document."""

    entries: int
    digest: str


class AdmissionRow(TypedDict):
    """One admission limit. For the disk, `used` is the reserve and `allowed` the free space."""

    used: int
    allowed: int
    reached: bool
    refused: int


class BlobsStatus(TypedDict):
    """The blobs on this replica's disk, those that it is fetching, and those that it could not get."""

    count: int
    bytes: int
    fetching: int
    missing: int


class CopyRow(TypedDict):
    """What one replica lacks. While it is `starting`, it is not ready. `blobs_lacking` is a lower bound above 8,192."""

    replica: str
    starting: bool
    blobs_held: int
    blobs_lacking: int
    rows_lacking: int
    lacks_texts: bool


class CopiesStatus(TypedDict):
    """Whether any data has fewer copies than there are replicas in reach, and the replicas that lack it."""

    under_replicated: bool
    lacking: list[CopyRow]


class CatchUpStatus(TypedDict):
    """How much of a peer's archive has been copied. `rows_total` is an upper bound."""

    peer: str
    rows_checked: int
    rows_total: int
    bytes_fetched: int


class ArchiveStatus(TypedDict):
    """The archive of one replica. `damaged` counts rows, and `bytes` their data without the indexes."""

    tasks: int
    memory_keys: int
    bytes: int
    damaged: int
    complete: bool
    catch_up: CatchUpStatus | None


class EncryptionStatus(TypedDict):
    """This replica's direct links, by the names of the peers. `secrets` is above 1 during a rotation."""

    required: bool
    secrets: int
    encrypted: list[str]
    unencrypted: list[str]
    lacking_secret: list[str]


class OverdueRow(TurnPreview):
    """Due tasks of one kind that one cause has kept back for 10 s. The keys but `count` describe one of them."""

    kind: str
    cause: str
    count: int
    task: str
    waited_s: float
    reason: str


class AvailabilityStatus(TypedDict):
    """Whether tasks wait here for a majority. `warning` is the entry of `degraded` that says what still works."""

    lacks_majority: bool
    warning: str | None


class Status(TypedDict):
    """The overview behind `actonce status`. `degraded` holds the health warnings, and `notices` other advice."""

    agent: str
    replica: str
    incarnation: int
    settled: str | None
    acting: bool
    degraded: list[str]
    availability: AvailabilityStatus
    notices: list[str]
    view: ViewStatus
    replicas: list[ReplicaRow]
    overlay: OverlayStatus
    encryption: EncryptionStatus
    tasks: dict[str, int]
    effects: dict[str, int]
    doubts: int
    roster: RosterStatus
    upgrade: UpgradeStatus
    orders: list[ControlRow]
    slots: dict[str, int]
    slot_shortages: list[str]
    overdue: list[OverdueRow]
    quotas: dict[str, dict[str, int]]
    home_uses: list[dict[str, str]]
    document: DocumentStatus
    archive: ArchiveStatus
    admission: dict[str, AdmissionRow]
    blobs: BlobsStatus
    copies: CopiesStatus
    locks: TieBreakerStatus | None
    sources: dict[str, Any]
    ignored: dict[str, dict[str, int]]
    stalls: StallsStatus
    gossip: dict[str, int]
    notes: list[str]


class PostRow(TypedDict):
    """One effect."""

    effect: str
    state: str
    doubt: str | None
    sink: str | None
    body: Any
    by: str | None
    receipt: Any


class ScheduleRow(TypedDict):
    """One schedule."""

    schedule: str
    when: str
    missed: str
    overlap: str
    next: str
    settled_up_to: str | None
    kept_by: str | None


class StoryLine(TypedDict):
    """Something that has happened to a task, in words for people. A line that counts omitted ones has no `replica`."""

    at_unix_s: float
    replica: str | None
    text: str


class Explanation(TypedDict):
    """The history of a task, its owner, and its wait reason."""

    task: str
    state: str
    payload: Any
    result: Any
    rank: list[str]
    owner_now: str | None
    guard: list[str]
    held: str | None
    waits: str | None
    waiting_for: list[WaitRow]
    replaced: bool
    attributes: dict[str, Any]
    takes_result: list[str]
    views: list[str]
    story: list[str]
    traceback: str | None
    notes: list[str]
    usage: list[ModelUsage]
    plain_story: NotRequired[list[StoryLine]]


class PoolStatus(TypedDict):
    """One quota on this replica."""

    waiting: int
    lease_s: float | None
    adaptive_factor: float
    cooling_s: dict[str, float]


class LimitRow(TypedDict):
    """One limit of a quota. In a cell, `units` is its share of the `declared` limit."""

    limit: str
    units: int
    declared: int
    per: str
    held: int
    free: int
    in_use: int
    waiting: int
    transfers: int
    rights_given: int
    overshoot: int
    spent: int | None
    holders: dict[str, int]
    needs: dict[str, int]
    gone: dict[str, int]


class QuotaReport(TypedDict):
    """All quotas, as one replica knows them."""

    replica: str
    founders: list[str]
    quotas: dict[str, PoolStatus]
    limits: list[LimitRow]
    warnings: list[str]


class Counters(TypedDict):
    """The figures behind `/metrics`, apart from those of quotas."""

    members: int
    may_act: bool
    degraded: int
    tasks_open: int
    tasks_running: int
    slots_free: int
    document_entries: int
    journal_bytes: int
    archive: ArchiveStatus
    overloaded: bool
    admission: dict[str, AdmissionRow]
    gossip: dict[str, int]
    agent: str
    replica: str
    role: str
    slots: int
    document_bytes: int
    journal_pending_entries: int
    blobs: BlobsStatus
    blobs_lacking: int
    mesh_under_replicated: bool
    mesh_version: int
    mesh_doubts: int
    mesh_skipped_posts: int
    mesh_blocked_schedules: int
    can_lose_replica: bool
    stalls: StallsStatus

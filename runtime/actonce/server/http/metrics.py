"""`GET /metrics`, in the Prometheus text format (exposition format 0.0.4).

Figures cover this process since its start, so a query sums them over the replicas. Those named `actonce_mesh_*`,
`actonce_archive_*` and `actonce_tasks_open` describe what all replicas share, so a query takes their maximum.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any

from actonce.core import cells
from actonce.facade.queries import Queries
from actonce.facade.status.backlog import Backlog, Phase
from actonce.facade.status.replication import Lag
from actonce.facade.status.results import ArchiveStatus, Counters, QuotaReport
from actonce.facade.status.states import DEAD
from actonce.facade.status.steps import Steps
from actonce.facade.status.wait_reasons import Cause
from actonce.features.telemetry.meters import BUCKETS_S, Counts, Histogram, Meters

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
Sample = tuple[Mapping[str, str], float]

GAUGES = (
    ("members", "Replicas in this replica's view."),
    ("may_act", "1 if this replica may claim tasks and send effects now."),
    ("can_lose_replica", "1 if the mesh can lose any one replica now, as this replica sees it."),
    ("degraded", "Health warnings that `actonce status` shows."),
    ("tasks_open", "Tasks in the mesh without an outcome, as known here."),
    ("tasks_running", "Handlers running on this replica."),
    ("slots_free", "Free worker slots on this replica."),
    ("document_entries", "Entries in the document."),
    ("journal_bytes", "Bytes of updates in the journal."),
    ("overloaded", "1 if this replica refuses new tasks now."),
    ("slots", "Worker slots of this replica."),
    ("document_bytes", "Bytes of the entries in the document."),
    ("journal_pending_entries", "Entries that this replica wrote and that are not on its disk yet."),
    ("mesh_under_replicated", "1 if this replica or a peer lacks stored data."),
    ("blobs_lacking", "Large values that this replica has yet to copy, or could not fetch."),
    ("mesh_version", "The version whose features the mesh uses."),
    ("mesh_doubts", "In-doubt effects in the mesh that nobody has answered. A lookup may still resolve them."),
    ("mesh_skipped_posts", "Posts in the mesh that were skipped in doubt, and that no operator has dealt with."),
    ("mesh_blocked_schedules", "Schedules in the mesh that stand still behind an unfinished occurrence."),
)
BLOBS = (
    ("count", "blobs", "Large values on this replica's disk."),
    ("bytes", "blobs_bytes", "Bytes of the large values on this replica's disk."),
    ("missing", "blobs_missing", "Large values that this replica lacks and could not fetch."),
)
STALLS = (
    ("count", "engine_stalls_total", "counter", "Ticks of this replica's engine that came half a contact window late."),
    ("seconds", "engine_stall_seconds_total", "counter", "Time that this replica's engine lost in stalls."),
    ("longest_s", "engine_longest_stall_seconds", "gauge", "The longest stall of this replica's engine."),
    ("gil", "engine_gil_stalls_total", "counter", "Stalls in which code in this process held the GIL."),
)
BOUNDS = (*(f"{bound:g}" for bound in BUCKETS_S), "+Inf")
ADMISSION = (
    ("used", "admission_used", "gauge", "Usage of an admission limit; for the disk, the reserve."),
    ("allowed", "admission_allowed", "gauge", "An admission limit; for the disk, the free space."),
    ("refused", "admission_refused_total", "counter", "Submissions refused at a limit."),
)
LIMITS = (
    ("units", "gauge", "Permits of all replicas together."),
    ("held", "gauge", "Permits that this replica holds."),
    ("free", "gauge", "Held permits that are not in use."),
    ("in_use", "gauge", "Held permits that are in use or not yet reusable."),
    ("waiting", "gauge", "Permits that calls on this replica wait for."),
    ("transfers", "counter", "Transfers of permits to other replicas."),
    ("rights_given", "counter", "Permits transferred to other replicas."),
    ("overshoot", "counter", "Units used beyond an estimate."),
)


def metrics(queries: Queries) -> Steps[str]:
    """The whole page."""
    backlog = yield from queries.backlog()
    counters = yield from queries.read_counters()
    meters = queries.meters()
    return "".join(
        [
            *_replica(counters, queries.cell().slots.cell),
            *_backlog(backlog, meters.kinds),
            *_events(meters),
            *_durations(meters),
            *_replication(queries.lags()),
            *_quotas(queries.quotas()),
            *_cell(queries),
        ]
    )


def _replica(counters: Counters, cell: str) -> Iterator[str]:
    values: Mapping[str, Any] = counters
    identity = {name: values[name] for name in ("agent", "replica", "role")} | ({"cell": cell} if cell else {})
    yield _family("info", "gauge", "Always 1. Names the agent and this replica.", [(identity, 1)])
    for name, text in GAUGES:
        yield _family(name, "gauge", text, [({}, values[name])])
    for key, name, text in BLOBS:
        yield _family(name, "gauge", text, [({}, values["blobs"][key])])
    for key, name, kind, text in STALLS:
        yield _family(name, kind, text, [({}, values["stalls"][key])])
    limits = values["admission"].items()
    for key, name, kind, text in ADMISSION:
        yield _family(name, kind, text, [({"limit": limit}, row[key]) for limit, row in limits])
    yield from _archive(counters["archive"])
    counts = [({"what": what}, count) for what, count in counters["gossip"].items()]
    yield _family("gossip_total", "counter", "Frames and bytes sent, updates refused, gaps, requests.", counts)


def _backlog(backlog: Backlog, declared: Sequence[str]) -> Iterator[str]:
    kinds = sorted({*declared, *(kind for kind, _ in (*backlog.open, *backlog.dead))})
    tasks = [({"kind": kind, "phase": phase.value}, backlog.open[kind, phase]) for kind in kinds for phase in Phase]
    yield _family("mesh_open_tasks", "gauge", "Tasks in the mesh without an outcome.", tasks)
    ages = [({"kind": kind}, round(backlog.queue_age_s.get(kind, 0.0), 3)) for kind in kinds]
    yield _family("mesh_queue_age_seconds", "gauge", "How long the oldest queued task in the mesh has waited.", ages)
    overdue = [({"cause": cause.value}, backlog.overdue[cause]) for cause in Cause]
    yield _family(
        "tasks_overdue", "gauge", "Due tasks that have not started for 10 s, as this replica sees them.", overdue
    )
    in_outage = [({"kind": kind}, backlog.in_outage[kind]) for kind in kinds]
    yield _family("mesh_outage_tasks", "gauge", "Tasks in the mesh that wait an outage out.", in_outage)
    dead = [({"kind": kind, "outcome": outcome}, backlog.dead[kind, outcome]) for kind in kinds for outcome in DEAD]
    yield _family("mesh_dead_letters", "gauge", "Retained tasks in the mesh that ended without a result.", dead)


def _events(meters: Meters) -> Iterator[str]:
    yield _counter("tasks_submitted", "Tasks that were new to this replica when it accepted them.", meters.submitted)
    yield _counter("tasks_finished", "Outcomes of tasks that this replica wrote.", meters.finished)
    yield _counter("takeovers", "Unfinished tasks that this replica took over from another process.", meters.takeovers)
    yield _counter("attempts", "Runs of handlers that ended on this replica.", meters.attempts)
    yield _counter("steps", "Calls of ctx.step that ended on this replica.", meters.steps)
    yield _counter("posts", "Calls of ctx.post and ctx.effect that ended on this replica.", meters.posts)
    yield _counter("post_errors", "Tries on this replica that a sink refused or left unconfirmed.", meters.post_errors)
    yield _counter("doubts", "Posts that this replica found in doubt, however that was resolved.", meters.doubts)
    yield _counter("spare_answers", "Requests of the agent loop that a spare model answered.", meters.spare_answers)
    yield _counter("model_tokens", "Tokens of model calls here. The input includes the cached.", meters.model_tokens)


def _durations(meters: Meters) -> Iterator[str]:
    yield _histogram("task_start_delay", "From when a task was due until it first started here.", meters.start_delay)
    yield _histogram("attempt_duration", "Runs of handlers here that succeeded or failed.", meters.attempt_duration)
    yield _histogram("step_duration", "Steps that ran here, with their retries.", meters.step_duration)
    yield _histogram("post_duration", "Posts here that were posted, skipped or failed.", meters.post_duration)


def _replication(lags: Mapping[str, Lag]) -> Iterator[str]:
    ages = [({"peer": peer}, round(lag.age_s, 3)) for peer, lag in lags.items() if lag.age_s is not None]
    yield _family("replication_lag_seconds", "gauge", "Time since this replica had read all that a peer knew.", ages)
    unread = [({"peer": peer}, lag.unread_entries) for peer, lag in lags.items()]
    yield _family("replication_lag_entries", "gauge", "Entries of this replica that a peer has not confirmed.", unread)


def _archive(archive: ArchiveStatus) -> Iterator[str]:
    catch_up = archive["catch_up"]
    rows_left = catch_up["rows_total"] - catch_up["rows_checked"] if catch_up is not None else 0
    for name, text, value in (
        ("tasks", "Tasks in this replica's archive.", archive["tasks"]),
        ("memory_keys", "Memory keys with a value in the archive.", archive["memory_keys"]),
        ("bytes", "Bytes of row data in the archive.", archive["bytes"]),
        ("damaged_rows", "Archive rows that wait for a repair from a peer.", archive["damaged"]),
        ("complete", "0 while rows that a damaged journal lost may be missing.", archive["complete"]),
        ("catch_up_rows", "Rows of a peer's archive that a catch-up has yet to check, at most.", rows_left),
    ):
        yield _family(f"archive_{name}", "gauge", text, [({}, value)])


def _quotas(report: QuotaReport) -> Iterator[str]:
    limits: Sequence[Mapping[str, Any]] = report["limits"]
    for key, kind, text in LIMITS:
        name = f"quota_{key}_total" if kind == "counter" else f"quota_{key}"
        yield _family(name, kind, text, [({"limit": limit["limit"]}, limit[key]) for limit in limits])
    pools = report["quotas"].items()
    calls = [({"quota": name}, pool["waiting"]) for name, pool in pools]
    yield _family("quota_calls_waiting", "gauge", "Calls on this replica that wait for a permit.", calls)
    factors = [({"quota": name}, pool["adaptive_factor"]) for name, pool in pools]
    yield _family("quota_adaptive_factor", "gauge", "Share of the limit in use after provider throttling.", factors)
    cooling = [({"quota": name, "scope": one}, left) for name, pool in pools for one, left in pool["cooling_s"].items()]
    yield _family("quota_cooling_seconds", "gauge", "Time until calls of a scope may continue.", cooling)


def _cell(queries: Queries) -> Iterator[str]:
    cell = queries.cell()
    name, layout = cell.slots.cell, cell.slots.layout
    if not name:
        return
    yield _family("cell_hash_slots", "gauge", "Hash slots that this cell owns.", [({}, len(cell.slots.owned))])
    move = layout.move if layout is not None else None
    phase = move.phase if move is not None and name in (move.source, move.target) else None
    phases = [({"phase": one.value}, one is phase) for one in cells.Phase]
    yield _family("cell_split", "gauge", "1 for the phase of a split in which this cell takes part.", phases)
    usable: list[Sample] = [({}, not cell.directory_trouble)]
    yield _family("cell_directory_usable", "gauge", "0 if the directory is unreachable or another mesh's.", usable)
    others = sorted(layout.cells.keys() - {name}) if layout is not None else []
    unreachable, errands = cell.calls.unreachable(), queries.errands()
    failing = [({"to": other}, other in unreachable) for other in others]
    yield _family("cell_unreachable", "gauge", "1 if no member of a cell answers this replica's calls.", failing)
    stored = [({"to": other}, errands.get(other, 0)) for other in others]
    yield _family("cell_errands", "gauge", "Messages and other requests that this cell stores for another.", stored)


def _counter(name: str, text: str, counts: Counts) -> str:
    samples = [(dict(zip(counts.labels, values, strict=True)), count) for values, count in counts.read().items()]
    return _family(f"{name}_total", "counter", text, samples)


def _histogram(name: str, text: str, histogram: Histogram) -> str:
    name = f"actonce_{name}_seconds"
    lines = [f"# HELP {name} {text}", f"# TYPE {name} histogram"]
    for value, distribution in histogram.read().items():
        label = f'{histogram.label}="{_escape(value)}"'
        buckets = zip(BOUNDS, accumulate(distribution.counts), strict=True)
        lines += [f'{name}_bucket{{{label},le="{bound}"}} {count}' for bound, count in buckets]
        lines.append(f"{name}_sum{{{label}}} {distribution.sum_s:.15g}")
        lines.append(f"{name}_count{{{label}}} {sum(distribution.counts)}")
    return "\n".join(lines) + "\n"


def _family(name: str, kind: str, text: str, samples: Sequence[Sample]) -> str:
    if not samples:
        return ""
    lines = [f"# HELP actonce_{name} {text}", f"# TYPE actonce_{name} {kind}"]
    lines += [f"actonce_{name}{_labels(labels)} {value:.15g}" for labels, value in samples]
    return "\n".join(lines) + "\n"


def _labels(labels: Mapping[str, str]) -> str:
    if not labels:
        return ""
    return "{" + ",".join(f'{name}="{_escape(value)}"' for name, value in labels.items()) + "}"


def _escape(value: str) -> str:
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")

"""`GET /metrics`, in the Prometheus text format (exposition format 0.0.4).

Figures cover this process since its start, unless their help text says otherwise.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from actonce.engine.queries import Queries
from actonce.engine.status.results import ArchiveStatus, Counters, QuotaReport

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
Sample = tuple[Mapping[str, str], float]

GAUGES = (
    ("members", "Replicas in this replica's view."),
    ("may_act", "1 if this replica may claim tasks and send effects now."),
    ("degraded", "Health warnings that `actonce status` shows."),
    ("tasks_open", "Tasks in the mesh without an outcome, as known here."),
    ("tasks_running", "Handlers running on this replica."),
    ("slots_free", "Free worker slots on this replica."),
    ("document_entries", "Entries in the document."),
    ("journal_bytes", "Bytes of updates in the journal."),
    ("overloaded", "1 if this replica refuses new tasks now."),
)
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


def metrics(queries: Queries) -> str:
    """The whole page."""
    return "".join([*_replica(queries.counters()), *_quotas(queries.quotas())])


def _replica(counters: Counters) -> Iterator[str]:
    values: Mapping[str, Any] = counters
    for name, text in GAUGES:
        yield _family(name, "gauge", text, [({}, values[name])])
    limits = values["admission"].items()
    for key, name, kind, text in ADMISSION:
        yield _family(name, kind, text, [({"limit": limit}, row[key]) for limit, row in limits])
    yield from _archive(counters["archive"])
    counts = [({"what": what}, count) for what, count in counters["gossip"].items()]
    yield _family("gossip_total", "counter", "Frames and bytes sent, updates refused, gaps, requests.", counts)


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

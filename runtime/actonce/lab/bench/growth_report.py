"""The table and sentences that present a growth run. They are made from its JSON."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from typing import Any, NamedTuple

from actonce.lab.bench.lasting import Checked, Performance
from actonce.lab.bench.recovery import Recovery

SHOWN = 10
"""About how many of the samples are shown."""


class Column(NamedTuple):
    heading: str
    key: str
    unit: float = 1
    digits: int = 0

    def cell(self, row: Mapping[str, Any]) -> str:
        return f"{row[self.key] / self.unit:,.{self.digits}f}"


COLUMNS = (
    Column("tasks", "tasks"),
    Column("tasks/s", "tasks_per_s"),
    Column("peak of a replica, MB", "peak_rss_bytes", 1e6),
    Column("memory of all, MB", "rss_bytes", 1e6),
    Column("longest turn, ms", "longest_turn_s", 1e-3),
    Column("document, MB", "document_bytes", 1e6, 1),
    Column("tasks in RAM", "remembered"),
    Column("disk, MB", "journal_bytes", 1e6, 1),
    Column("disk / user bytes", "disk_ratio", 1, 2),
    Column("takeovers", "takeovers"),
)


def sample_table(found: Mapping[str, Any]) -> tuple[list[str], list[list[str]]]:
    """The headings and rows. A row has the longest turn of all samples since the row before it."""
    samples = found["rows"]
    columns = [column for column in COLUMNS if samples[-1][column.key] is not None]
    each = max(1, len(samples) // SHOWN)
    rows = []
    for first in range(0, len(samples), each):
        group = samples[first : first + each]
        row = {**group[-1], "longest_turn_s": max(sample["longest_turn_s"] or 0.0 for sample in group)}
        rows.append([column.cell(row) for column in columns])
    return [column.heading for column in columns], rows


def summary(found: Mapping[str, Any]) -> list[str]:
    """The run's figures as sentences."""
    first_ms, second_ms = found["cpu_ms_per_task"]
    lines = [
        f"Disk: {found['disk_ratio']:.2f} times the {found['user_bytes'] / 1e6:,.1f} MB of payloads, step results and "
        f"posts ({found['value_bytes']:,} bytes each).",
        f"Memory of all three replicas in the second half: {found['rss_slope_bytes_per_task']:+,.0f} bytes a task "
        f"(two standard errors: {found['rss_noise_bytes_per_task']:,.0f}).",
        f"CPU a task, all three: {first_ms:.2f} ms in the first half, {second_ms:.2f} ms in the second.",
    ]
    if found["naive_tasks"]:
        lines.append(
            f"One key a task, with values of a few bytes, measured up to {found['naive_tasks']:,} tasks: a document "
            f"of {found['naive_document_bytes'] / 1e6:,.2f} MB, and {found['naive_rss_slope_bytes_per_task']:+,.0f} "
            "bytes of memory a task."
        )
    if not found["real"]:
        return lines
    performance = Performance(**_fields_of(Performance, found))
    recovery = Recovery(**_fields_of(Recovery, found))
    counts = ", ".join(f"{count:,} {name}" for name, count in _fields_of(Checked, found).items())
    return [*performance.describe(), *lines, *recovery.describe(), f"Counts: {counts}."]


def _fields_of(kind: type, found: Mapping[str, Any]) -> dict[str, Any]:
    return {field.name: found[field.name] for field in fields(kind)}

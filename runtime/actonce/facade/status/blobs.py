"""Blobs in reports: placeholders for large values, totals, warnings and wait reasons."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from actonce.core.problems import Problem
from actonce.core.values.receipts import is_unknown
from actonce.engine.engine import Engine
from actonce.facade.status.results import BlobsStatus
from actonce.mesh.blobs.service import describe
from actonce_crdt import BlobRef, ValueInvalid, parse_ref, unpack_value


class Placeholder(dict[str, Any]):
    """Stands in a report for a value that is stored as a blob: `{"$blob": sha256 in hex, "bytes": size}`."""

    def __init__(self, ref: BlobRef) -> None:
        super().__init__({"$blob": ref.digest.hex(), "bytes": ref.size})
        self.ref = ref


def show_value(stored: bytes) -> Any:
    """The value in an entry's field, or a `Placeholder` if reading it would need the disk."""
    if is_unknown(stored):  # it would read as None, which the function has not returned
        return {"$unknown": "the result could not be stored"}
    ref = parse_ref(stored)
    try:
        return unpack_value(stored) if ref is None else Placeholder(ref)
    except ValueInvalid:  # one faulty entry must not cost the whole listing
        return {"$unreadable": stored[:32].hex(), "bytes": len(stored)}


def status(engine: Engine) -> BlobsStatus:
    """How many blobs are stored, being fetched, and not to be found."""
    usage = engine.world.blobs.usage
    fetching = len(engine.blobs.downloads.active) + engine.blobs.repair.backlog
    return BlobsStatus(count=usage.blobs, bytes=usage.bytes, fetching=fetching, missing=len(_missing(engine)))


def _missing(engine: Engine) -> set[bytes]:
    return engine.blobs.repair.missing.keys() | {load.ref.digest for load in engine.blobs.loads if load.is_stuck}


def warnings(engine: Engine) -> Iterator[Problem]:
    """Full disks, and blobs that no reachable replica has."""
    blobs = engine.blobs
    if blobs.write_failure is not None:
        yield Problem(
            "blobs not stored here",
            f"Large values cannot be stored here: {blobs.write_failure.reason}. Large submissions are refused, and "
            "tasks that produce such a value wait. Free disk space.",
        )
    if full := sorted({name for upload in blobs.uploads.waiting() for name in upload.refused_by}):
        yield Problem(
            "blobs not stored on peers",
            f"Large values cannot be stored on {', '.join(full)}. Their tasks wait for a second copy. "
            "Free disk space there.",
        )
    if missing := _missing(engine):
        tasks = sorted({load.task for load in blobs.loads if load.is_stuck and load.task})
        waiting = f"{len(tasks)} tasks wait for them, such as {tasks[0]}." if tasks else "They cannot be read here."
        yield Problem(
            "missing blobs",
            f"{len(missing)} large values are missing here and could not be fetched. {waiting} "
            "Start the replicas that are down, or restore a backup.",
        )


def wait_reason(engine: Engine, task: str) -> str | None:
    """The blob that a task running here waits for, if any."""
    blobs = engine.blobs
    for load in blobs.loads:
        if load.task == task and load.is_stuck:
            return f"waits for {describe(load.ref)}, which no reachable replica has"
        if load.task == task and load.download is not None:
            return f"fetches {describe(load.ref)}: {load.download.received:,} bytes so far"
    for upload in blobs.uploads.waiting():
        if upload.terms.task == task:
            lacking = [] if upload.on_disk else [engine.me.name]
            lacking += blobs.uploads.lacking(upload)
            if lacking:
                return f"waits until {describe(upload.ref)} is stored on {', '.join(lacking)}"
    return None

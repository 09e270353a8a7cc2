"""Whether any stored data has fewer copies than there are replicas, and how far each copy has come. Read-only."""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status.results import CopiesStatus, CopyRow
from actonce.mesh.wire.copy_messages import CopyState


def status(engine: Engine) -> CopiesStatus:
    """The replicas that lack data."""
    rows = [
        CopyRow(
            replica=name,
            starting=state.is_starting,
            blobs_held=state.blobs_held,
            blobs_lacking=state.blobs_lacking,
            rows_lacking=state.rows_lacking,
            lacks_texts=state.lacks_texts,
        )
        for name, state in engine.copies.lacking().items()
    ]
    return CopiesStatus(under_replicated=bool(rows), lacking=rows)


def warnings(engine: Engine) -> Iterator[Problem]:
    """Copies that are incomplete, and the waits of a starting and of a leaving replica."""
    for name, state in engine.copies.lacking().items():
        is_own = name == engine.me.name
        if is_own and not state.lacks_texts and state.blobs_lacking <= len(engine.blobs.repair.missing):
            continue  # the archive and the missing blobs have warnings of their own
        who = "this replica" if is_own else name
        unready = ", and it is not ready" if state.is_starting else ""
        yield Problem(
            f"incomplete copy: {name}",
            f"{who} has an incomplete copy: it lacks {_lacking_text(state)}. That data has fewer copies than there "
            f"are replicas{unready}. Keep the other replicas running until it has caught up.",
        )
    if awaited := [name for name in engine.copies.awaited() if name not in engine.gossip.sessions]:
        yield Problem(
            "awaited copies",
            f"{', '.join(awaited)} may hold large values that are missing here. This replica is not ready while it "
            f"waits for them, for up to {engine.settings.compact_absent_after_s:g} s. Start them, or run "
            "`actonce retire` for each that is gone for good.",
        )
    if (last_copy := last_copy_warning(engine)) is not None:
        yield Problem("last copy", last_copy)


def last_copy_warning(engine: Engine) -> str | None:
    """The warning of a leaving replica whose data no peer that stays has confirmed."""
    peers = engine.copies.unconfirmed()
    if not peers:
        return None
    return (
        f"this replica may hold the last copy of some data: the copy on {', '.join(peers)} is incomplete. Deleting "
        "its data folder would lose that data. Keep the folder, and run the replica until another one is ready."
    )


def _lacking_text(state: CopyState) -> str:
    parts = []
    if state.blobs_lacking:
        parts.append(f"{state.blobs_lacking:,} of {state.blobs_held + state.blobs_lacking:,} large values")
    if state.rows_lacking:
        parts.append(f"{state.rows_lacking:,} archived rows")
    if state.lacks_texts:
        parts.append("edits of texts")
    return " and ".join(parts)

"""The tasks that wait an outage out, as a wait reason and as counts. Read-only."""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.model.outages import error_of, outage_of
from actonce_crdt import TaskState

ERROR_CHARS_MAX = 200


def reason(engine: Engine, state: TaskState) -> str | None:
    """Return the wait reason of a task that is between two attempts in an outage, or None."""
    tries = state.tries
    if tries is None or state.cancel is not None or tries.retry_at_ms <= engine.world.wall() * 1000:
        return None
    if (outage := outage_of(state)) is None:
        return None
    return (
        f"waits out an outage since {moment(outage.since_s)}: {error_of(tries)[:ERROR_CHARS_MAX]}. Its next attempt is "
        f"at {moment(tries.retry_at_ms / 1000)}, and it gives up after {moment(outage.until_s)}"
    )


def waiting(engine: Engine) -> dict[str, list[str]]:
    """Return the tasks that are between two attempts in an outage, by kind."""
    now_ms = engine.world.wall() * 1000
    found: dict[str, list[str]] = {}
    for task, (kind, retry_at_ms) in engine.census.outages().items():
        if retry_at_ms > now_ms:
            found.setdefault(kind, []).append(task)
    return found


def notices(engine: Engine) -> Iterator[str]:
    """Yield a line for each kind with such tasks."""
    for kind, tasks in sorted(waiting(engine).items()):
        example = reason(engine, engine.ledger.task(tasks[0])) or "is due"
        yield f"in an outage: {len(tasks):,} of kind {kind}, such as {tasks[0]}, which {example}"

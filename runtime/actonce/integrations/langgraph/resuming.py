"""Gives a graph that begins or resumes what an uninterrupted run would have beside its checkpoint."""

from __future__ import annotations

from typing import Any

from langgraph.checkpoint.base import WRITES_IDX_MAP, CheckpointTuple
from langgraph.checkpoint.serde.types import INTERRUPT, RESUME

from actonce.integrations.langgraph.calls import RUNTIME, enclosing_work
from actonce.integrations.langgraph.run import Run
from actonce.integrations.langgraph.thread import Thread
from actonce.integrations.langgraph.watched import GivenObject

COMMAND_TASK = "00000000-0000-0000-0000-000000000000"
"""The task id under which LangGraph stores the writes of a `Command` input."""
UNTRACKED = "untracked"
"""The kind of note that holds a write to an `UntrackedValue`."""
CALLERS = "callers"
"""That of a `@task` which has written to the state. LangGraph drops such writes when it skips a caller."""
RETURN = "__return__"


def prepare_graph(run: Run, options: dict[str, Any], loaded: CheckpointTuple | None) -> None:
    """The graph with this `configurable` has loaded its checkpoint, if it has one. Hold the session's lock."""
    namespace = options.get("checkpoint_ns", "")
    context = getattr(options.get(RUNTIME), "context", None)
    if context is not None and not run.mutations.is_watched(context) and (work := enclosing_work()):
        run.mutations.watch_inner(GivenObject(run.context, f"the context in {namespace}", context, owner=work[-1]))
    if loaded is not None:
        _drop_spent_answer(run.thread, namespace, loaded)
        _restore_unstored(run, namespace, loaded)


def _drop_spent_answer(thread: Thread, namespace: str, loaded: CheckpointTuple) -> None:
    """LangGraph keeps a plain `Command(resume=...)` with its checkpoint, and would give it to a later question too."""
    for record in reversed(thread.writes_after(namespace, loaded.checkpoint["id"])):
        channels = {channel for _, channel, _ in record.writes}
        if record.task == COMMAND_TASK and RESUME in channels:
            return
        if not channels.isdisjoint((INTERRUPT, RESUME)):
            loaded.pending_writes[:] = [one for one in loaded.pending_writes if one[:2] != (COMMAND_TASK, RESUME)]
            return


def _restore_unstored(run: Run, namespace: str, loaded: CheckpointTuple) -> None:
    """Add what an uninterrupted run would still have in RAM. LangGraph applies a `Command`'s writes before any task."""
    run.mutations.load_checkpoint(namespace, loaded.checkpoint)
    skipped = run.thread.finished_tasks(namespace)
    run.mutations.skip(skipped)
    run.skip(skipped)
    writes = loaded.pending_writes
    finished = {task for task, channel, _ in writes if channel not in WRITES_IDX_MAP}
    # Each finished caller inherits the writes. LangGraph applies only those of the outermost, since it skips the rest.
    heirs = {task: finished.intersection(callers) for task, callers in run.notes.recovered(CALLERS)}
    writes += [
        (heir, key, value) for task, key, value in writes if not key.startswith("__") for heir in heirs.get(task, ())
    ]
    values = {
        (task if task in finished else COMMAND_TASK, key): value
        for graph, task, key, value in run.notes.recovered(UNTRACKED)
        if graph == namespace
    }
    writes.extend((task, key, value) for (task, key), value in values.items())

"""What a dry run says about a task: whether new code could continue it, and if not, why and at which line.

`runs.py` replays an open task with the new code. The functions here turn what went wrong into a `Finding`. A
*divergence* is a replay that does not fit the task's recorded history.
"""

from __future__ import annotations

import inspect
import traceback
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from actonce.core.errors import PayloadInvalid, storable, told
from actonce.features.replay.approvals.questions import Change
from actonce.features.replay.operations import Divergence
from actonce.features.steps.errors import related
from actonce.model.agent import TaskSpec


class Verdict(StrEnum):
    """What would become of a task under the new code, from the worst to the best."""

    DIVERGES = "diverges"
    """The replay does not fit the task's history."""
    MISFITS = "misfits"
    """Its payload, or a recorded value, does not fit the declared type."""
    RAISES = "raises"
    """The handler raises an error that its last attempt did not."""
    UNHANDLED = "unhandled"
    """The code has no handler for the task's kind."""
    HANGS = "hangs"
    """The replay did not end within the time limit."""
    UNSURE = "unsure"
    """An operation without a record comes before the end of its history, so the rest was not replayed."""
    ADAPTS = "adapts"
    """Its policy lets a new step run before the end of its history, so the rest was not replayed."""
    ASKS = "asks"
    """It asks for its approval again, since the question has changed."""
    DIFFERS = "differs"
    """It continues, with a difference that a replica would report."""
    HEALS = "heals"
    """The task is held because it did not fit the running code, and it fits the new code."""
    FITS = "fits"


PROBLEMS = (Verdict.DIVERGES, Verdict.MISFITS, Verdict.RAISES, Verdict.UNHANDLED, Verdict.HANGS, Verdict.UNSURE)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result for one task."""

    verdict: Verdict
    why: str = ""
    where: str = ""
    """A line of the handler's file, as "bot.py:12"."""


def of_divergence(divergence: Divergence, error: BaseException | None, spec: TaskSpec) -> Finding:
    """The finding for a replay that has diverged.

    `error` is what ended the handler, if anything did. It is used only to find the line.
    """
    if divergence.voids is not None:  # the answer to an approval no longer counts
        return Finding(Verdict.ASKS, f"{divergence}, so it asks again")
    if divergence.is_accepted:
        outcome = "the task would restart"
    elif spec.on_changed == "hold":
        outcome = "the task would be held"
    else:
        outcome = "the task would fail"
    return Finding(Verdict.DIVERGES, f"{divergence}; {outcome}", _line_of_divergence(divergence, error, spec))


def _line_of_divergence(divergence: Divergence, error: BaseException | None, spec: TaskSpec) -> str:
    """The handler may have caught the error of the divergence and raised another, so search all related errors."""
    if not error:
        return ""
    for raised in related(error, implicit=True):
        if raised.__cause__ is divergence and (line := _line(raised, spec)):
            return line
    return ""


def of_change(change: Change, spec: TaskSpec) -> Finding:
    """The finding for an approval whose question the new code changes, and that has no answer yet."""
    if change.may_ask_again:
        return Finding(Verdict.ASKS, "its question has changed, so it asks again after a yes")
    return of_divergence(Divergence(change.why), None, spec)


def of_error(error: BaseException, spec: TaskSpec, *, last_error: str) -> Finding:
    """The finding for a handler that has raised `error`.

    `last_error` is the error of the task's last attempt. Code that fails as before has not broken the task.
    """
    if last_error and told(error).startswith(last_error):
        return Finding(Verdict.DIFFERS, f"it fails as its last attempt did: {told(error)}", _line(error, spec))
    if isinstance(error, PayloadInvalid):
        return Finding(Verdict.MISFITS, storable(str(error)), _line(error, spec))
    return Finding(Verdict.RAISES, told(error), _line(error, spec))


def _line(error: BaseException, spec: TaskSpec) -> str:
    """The innermost line of the handler's file that led to this error, as "bot.py:12"; "" if there is none."""
    code = getattr(inspect.unwrap(spec.handler), "__code__", None)
    file = "" if code is None else code.co_filename
    lines = [line for frame, line in traceback.walk_tb(error.__traceback__) if frame.f_code.co_filename == file]
    if isinstance(error.__cause__, Divergence) and error.__cause__.line:
        lines.append(error.__cause__.line)
    return f"{Path(file).name}:{lines[-1]}" if lines else ""

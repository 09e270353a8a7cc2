"""What a dry run says about a task."""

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
    """From the worst to the best."""

    DIVERGES = "diverges"
    MISFITS = "misfits"
    """Its payload, or a recorded value, does not fit the declared type."""
    RAISES = "raises"
    UNHANDLED = "unhandled"
    """The code lacks its kind."""
    HANGS = "hangs"
    UNSURE = "unsure"
    """An operation without a record comes before the end of its history, so the rest was not replayed."""
    ADAPTS = "adapts"
    """Its policy lets a new step run before the end of its history, so the rest was not replayed."""
    ASKS = "asks"
    """It asks for its approval again, since the question has changed."""
    DIFFERS = "differs"
    """It continues, with a difference that a replica would report."""
    HEALS = "heals"
    """It is held, and fits this code."""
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
    """`error` has ended the handler, which may also have caught the divergence."""
    if divergence.voids is not None:
        return Finding(Verdict.ASKS, f"{divergence}, so it asks again")
    if divergence.is_accepted:
        outcome = "the task would restart"
    else:
        outcome = "the task would be held" if spec.on_changed == "hold" else "the task would fail"
    raised = (one for one in (related(error, implicit=True) if error else ()) if one.__cause__ is divergence)
    return Finding(
        Verdict.DIVERGES, f"{divergence}; {outcome}", next(filter(None, (_line(one, spec) for one in raised)), "")
    )


def of_change(change: Change, spec: TaskSpec) -> Finding:
    """For an approval that has no answer yet."""
    if change.may_ask_again:
        return Finding(Verdict.ASKS, "its question has changed, so it asks again after a yes")
    return of_divergence(Divergence(change.why), None, spec)


def of_error(error: BaseException, spec: TaskSpec, *, last_error: str) -> Finding:
    """`last_error` is that of the task's last attempt. Code that fails as before has not broken the task."""
    if last_error and told(error).startswith(last_error):
        return Finding(Verdict.DIFFERS, f"it fails as its last attempt did: {told(error)}", _line(error, spec))
    if isinstance(error, PayloadInvalid):
        return Finding(Verdict.MISFITS, storable(str(error)), _line(error, spec))
    return Finding(Verdict.RAISES, told(error), _line(error, spec))


def _line(error: BaseException, spec: TaskSpec) -> str:
    code = getattr(inspect.unwrap(spec.handler), "__code__", None)
    file = "" if code is None else code.co_filename
    lines = [line for frame, line in traceback.walk_tb(error.__traceback__) if frame.f_code.co_filename == file]
    if isinstance(error.__cause__, Divergence) and error.__cause__.line:
        lines.append(error.__cause__.line)
    return f"{Path(file).name}:{lines[-1]}" if lines else ""

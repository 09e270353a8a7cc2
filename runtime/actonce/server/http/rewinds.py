"""The body and the answer of `POST /rewind/TASK`."""

from __future__ import annotations

from typing import TypedDict

from actonce.core.errors import PayloadInvalid
from actonce.features.steps.rewinds import Rewind, RewindRequest


class Behind(TypedDict):
    """An effect with its sink, or a child with its kind. It is made again only if `repeats` is set."""

    id: str
    target: str
    repeats: bool


class RewindResult(TypedDict):
    """The finished steps that run again, the waits whose answers are void, and what was made from the step on."""

    task: str
    state: str
    steps: list[str]
    questions: list[str]
    behind: list[Behind]


def read_rewind(body: object) -> tuple[RewindRequest, bool]:
    """The request, and whether it is a dry run.

    Raises:
        PayloadInvalid: a field is unknown or of the wrong type.
    """
    defaults: dict[str, object] = {"step": None, "void_answers": False, "repeat": [], "dry_run": False}
    match defaults | body if isinstance(body, dict) else None:
        case {
            "step": str() | None as step,
            "void_answers": bool(void_answers),
            "repeat": list(repeat),
            "dry_run": bool(dry_run),
            **rest,
        } if not rest and all(isinstance(key, str) for key in repeat):
            return RewindRequest(step=step, void_answers=void_answers, repeat=repeat), dry_run
    raise PayloadInvalid('the body is {"step": text, "void_answers": flag, "repeat": [text, ...], "dry_run": flag}')


def rewind_result(rewind: Rewind, state: str) -> RewindResult:
    """`state` is "retried", or "unchanged" for a dry run."""
    behind = [Behind(id=key, target=target, repeats=key in rewind.repeated) for key, target in rewind.behind.items()]
    return RewindResult(task=rewind.task, state=state, steps=rewind.steps, questions=rewind.questions, behind=behind)

"""Fixes the defaults of a payload that could not get them as it was submitted, by recording them in a step.

- All occurrences of a schedule share one stored payload, but each needs its own result of a `default_factory` such as
  `date.today`.
- A chat stores a long payload in pieces. Its readers expect the first field at the start, where the notes would be.
"""

from __future__ import annotations

from actonce.core.values.payloads import fix_defaults
from actonce.core.values.typed import has_model
from actonce.features.steps.api import StepRunner
from actonce.features.steps.options import Step
from actonce.model.run import Run
from actonce_crdt import add_type_notes, parse_ref, type_notes_of, without_type_notes


def may_lack_defaults(run: Run) -> bool:
    """Whether the task's payload needs `with_defaults`."""
    if run.is_legacy or not has_model(run.spec.payload_type):
        return False
    ref = parse_ref(run.payload)
    return run.is_occurrence or (ref is not None and bool(ref.pieces))


async def with_defaults(steps: StepRunner, packed: bytes) -> bytes:
    """Return the task's packed payload, with the defaults that its first run has got.

    Raises:
        PayloadInvalid: it does not fit its model.
    """
    fixed = fix_defaults(packed, steps.run.spec.payload_type)
    if fixed == packed:
        return packed

    async def record() -> bytes:
        return type_notes_of(fixed)

    notes: bytes = await steps.perform(steps.declare(Step("ctx.defaults"), record, (), {}, is_draw=True))
    return add_type_notes(without_type_notes(packed), notes)

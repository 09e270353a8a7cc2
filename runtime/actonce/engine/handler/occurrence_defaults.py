"""Fixes the defaults in the payload of a schedule's occurrence.

Any other payload gets them as it is submitted. But all occurrences of a schedule share one stored payload, and each
needs its own result of a `default_factory` such as `date.today`. So an occurrence records them in a step.
"""

from __future__ import annotations

from actonce.core.values.payloads import fix_defaults
from actonce.core.values.typed import has_model
from actonce.features.steps.api import StepRunner
from actonce.features.steps.options import Step


async def with_own_defaults(steps: StepRunner, packed: bytes) -> bytes:
    """Return the packed payload of an occurrence, with the defaults that its first run has got.

    Raises:
        PayloadInvalid: it does not fit its model.
    """
    run = steps.run
    if run.is_legacy or not has_model(run.spec.payload_type):
        return packed
    fixed = fix_defaults(packed, run.spec.payload_type)
    if fixed == packed:
        return packed

    async def record() -> bytes:
        return fixed

    recorded: bytes = await steps.perform(steps.declare(Step("ctx.defaults"), record, (), {}, is_draw=True))
    return recorded

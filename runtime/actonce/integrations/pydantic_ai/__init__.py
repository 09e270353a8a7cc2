"""Runs a PydanticAI agent durably: `Agent(..., capabilities=[ActonceDurability()])`. Needs the extra `pydantic-ai`."""

from actonce.features.detector.patches import warning_patches
from actonce.integrations.effects import effect
from actonce.integrations.extras import needs_extra

with needs_extra("pydantic-ai"):
    from actonce.integrations.approvals import ApprovalRequest
    from actonce.integrations.pydantic_ai.approvals import Approvals
    from actonce.integrations.pydantic_ai.capability import ActonceDurability, reads_of
    from actonce.integrations.pydantic_ai.declared import check_dynamic_toolsets
    from actonce.integrations.pydantic_ai.history import import_history, read_history
    from actonce.integrations.pydantic_ai.outputs import record_output_functions
    from actonce.integrations.pydantic_ai.plain_runs import warn_of_plain_runs
    from actonce.integrations.pydantic_ai.streamed_runs import connect
    from actonce.integrations.pydantic_ai.waits import split_token

connect()
check_dynamic_toolsets(reads_of)
record_output_functions()
warning_patches.add(warn_of_plain_runs)

__all__ = [
    "ActonceDurability",
    "ApprovalRequest",
    "Approvals",
    "effect",
    "import_history",
    "read_history",
    "split_token",
]

"""Runs agents of the OpenAI Agents SDK in a task, so that no finished model or tool call repeats after a failover.

Needs the extra `openai-agents`. See docs/howto/openai-agents.md.
"""

from actonce.integrations.extras import needs_extra

with needs_extra("openai-agents"):
    from actonce.integrations.openai_agents.compatibility import check_sdk

check_sdk()

with needs_extra("openai-agents"):
    from actonce.integrations.approvals import ApprovalRequest
    from actonce.integrations.effects import effect
    from actonce.integrations.openai_agents.approvals import wait_for_approval
    from actonce.integrations.openai_agents.events import default_event
    from actonce.integrations.openai_agents.running import StreamedRun, run, run_streamed, run_sync
    from actonce.integrations.openai_agents.seams import connect
    from actonce.integrations.openai_agents.session import ConversationSession, import_history, read_history
    from actonce.integrations.openai_agents.tools import unrecorded

connect()

__all__ = [
    "ApprovalRequest",
    "ConversationSession",
    "StreamedRun",
    "default_event",
    "effect",
    "import_history",
    "read_history",
    "run",
    "run_streamed",
    "run_sync",
    "unrecorded",
    "wait_for_approval",
]

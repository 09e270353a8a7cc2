"""An agent loop: its model answers a message, and calls typed functions on the way.

A finished tool call is a fact. No replay runs it again, and the next turn's model reads it, however its turn has ended.
"""

from actonce import needs_extra

with needs_extra("loop"):
    from actonce.loop.approvals import approve
    from actonce.loop.mcp import mcp_tools
    from actonce.loop.tools import Tool, ToolError, sent_at
    from actonce.loop.turn import run_turn

__all__ = ["Tool", "ToolError", "approve", "mcp_tools", "run_turn", "sent_at"]

"""Lets a tool ask its user for a yes or a no."""

from datetime import timedelta

from actonce import Context, WaitTimeout
from actonce.loop.tools import Unanswered, running_tool

EXPIRED = "Nobody approved this call in time."


async def approve(ctx: Context, question: str, *, timeout: str | float | timedelta | None = "1d") -> bool:  # noqa: ASYNC109
    """Ask the chat's user from within a tool, and return whether they have said yes. No process waits meanwhile.

    Outside a chat, the signal "approval" answers it. If a deploy changes the open question, the user is asked again.

    Raises:
        ToolError: nobody has answered within the timeout. The model then ends its turn.
    """
    ctx.emit({"type": "approval", "name": running_tool.get(), "question": question})
    try:
        return await ctx.wait_for("approval", timeout=timeout) is True
    except WaitTimeout:
        raise Unanswered(EXPIRED) from None

"""Lets a tool ask its user for a yes or a no."""

from datetime import timedelta

from actonce import Context, WaitTimeout
from actonce.loop.tools import Unanswered, running_tool

EXPIRED = "Nobody approved this call in time."
BUTTONS = "actonce buttons"
"""The patch under which a channel asks. A turn that has waited under release 0.7.0 takes only signals."""


async def approve(ctx: Context, question: str, *, timeout: str | float | timedelta | None = "1d") -> bool:  # noqa: ASYNC109
    """Ask the chat's user from within a tool, and return whether they have said yes. No process waits meanwhile.

    A channel shows its message's sender two buttons. The signal "approval" answers it too, in any task. If a deploy
    changes the open question, the user is asked again.

    Raises:
        ToolError: nobody has answered within the timeout. The model then ends its turn.
    """

    async def signalled() -> bool:
        ctx.emit({"type": "approval", "name": running_tool.get(), "question": question})
        return await ctx.wait_for("approval", timeout=timeout) is True

    try:
        if (ask := await ctx._channel_approver()) is not None and ctx.patched(BUTTONS):
            return await ask(question, limit=timeout, signalled=signalled)
        return await signalled()
    except WaitTimeout:
        raise Unanswered(EXPIRED) from None

"""Lets a tool ask its user, or an operator, for a yes or a no."""

from datetime import timedelta
from typing import Any, Literal

from actonce import ConfigError, Context, NonRetryable, StepsChanged, WaitTimeout
from actonce.core.json_text import digest
from actonce.engine.handler import adapter_api
from actonce.features.chats.operator_approvals import OPERATOR_APPROVAL
from actonce.features.steps.options import ValueStep, keyed_name
from actonce.features.waits.deadlines import check_deadline
from actonce.features.waits.questions import DEFAULT_QUESTION
from actonce.loop.tools import EXPIRED, Unanswered, denials, running_tool

STAFF_ASKED = "I have asked our staff to approve this."
"""All that the chat's user reads. The question is written for staff, and may hold what the user must not see."""
BUTTONS = "actonce buttons"
"""The patch under which a channel asks. A turn that has begun to wait without it takes only signals."""
ASKS_MAX = 3
"""How often an operator is asked if the question keeps changing."""

Timeout = str | float | timedelta | None


async def approve(
    ctx: Context,
    question: str,
    *,
    timeout: str | float | timedelta | None = "1d",  # noqa: ASYNC109
    by: Literal["user", "operator"] = "user",
) -> bool:
    """Ask for an approval from within a tool, and return whether the answer is yes. No process waits meanwhile.

    If a deploy changes the open question, a yes does not count, and the new question is asked.

    Args:
        by: who answers. "user" asks in the chat, where a channel shows its message's sender two buttons. The signal
            "approval" answers that too, in any task. "operator" asks in the dashboard, and only the question's own
            signal, "operator-approval:ID", answers. The chat's user reads only that staff have been asked.

    Raises:
        ToolError: nobody has answered within the timeout. The model then ends its turn.
    """
    if by not in ("user", "operator"):
        raise ConfigError(f'by must be "user" or "operator", not {by!r}')
    is_approved = False
    try:
        if by == "operator":
            is_approved = await _ask_operator(ctx, question or DEFAULT_QUESTION, limit=timeout)
        else:
            is_approved = await _ask_user(ctx, question, limit=timeout)
    except WaitTimeout:
        raise Unanswered(EXPIRED) from None
    finally:
        if not is_approved:
            denials.get([]).append(question)
    return is_approved


async def _ask_user(ctx: Context, question: str, *, limit: Timeout) -> bool:
    async def signalled() -> bool:
        ctx.emit({"type": "approval", "name": running_tool.get(), "question": question})
        return await ctx.wait_for("approval", timeout=limit) is True

    if (ask := await adapter_api.channel_approver(ctx)) is not None and ctx.patched(BUTTONS):
        return await ask(question, limit=limit, signalled=signalled)
    return await signalled()


async def _ask_operator(ctx: Context, question: str, *, limit: Timeout) -> bool:
    """Emit no approval event, since that would let the chat's user answer."""
    check_deadline(limit)
    call_id = (await ctx.uuid()).hex
    ctx.emit({"type": "message", "text": STAFF_ASKED})
    await adapter_api.tell_sender(ctx, STAFF_ASKED, key=f"staff asked {call_id}")
    for number in range(ASKS_MAX):
        key = f"{call_id} {number}"
        # A replay waits for the question that the operator sees, even if this run would word it differently.
        asked: str = await _recorded(ctx, ValueStep("operator question", key=key), question)
        # The text is a part of the name, because each side of a partition may have recorded another.
        shown = ValueStep(OPERATOR_APPROVAL, key=digest(key, asked, size=8))
        await _recorded(ctx, shown, asked)
        signal = keyed_name(shown)
        ctx.emit({"type": "operator_approval", "signal": signal})  # for programs and tests: no chat shows it
        if await ctx.wait_for(signal, timeout=limit) is not True:
            return False
        has_counted = await _recorded(ctx, ValueStep("answer counts", key=key), asked == question)
        if has_counted and asked != question:  # the tool may have acted on that yes, so a new one would come too late
            raise StepsChanged(
                f"an operator has approved {asked!r:.100}, and the question has changed: "
                "keep the old one for open tasks with ctx.patched, and make a text that varies in a step"
            )
        if has_counted:
            return True
    raise NonRetryable("the question differs each time that the tool runs, so no answer counts: make it in a step")


async def _recorded(ctx: Context, step: ValueStep, value: object) -> Any:
    """Return the value that the first run had here."""

    async def record() -> object:
        return value

    return await ctx.step(step, record)

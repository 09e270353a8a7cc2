"""Asks the model for its next message, and changes a request that its provider refuses."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import cache
from typing import Any
from zoneinfo import ZoneInfo, available_timezones

from actonce import Context
from actonce.engine.handler import adapter_api
from actonce.loop import notices
from actonce.loop.endings import BadCall, Incomplete
from actonce.loop.history import Exchange
from actonce.loop.refusals import Refused, is_refusal_in_stream, may_be_about_photos, may_be_about_tool_choice
from actonce.loop.stream import Message
from actonce.loop.tools import sent_at
from actonce.loop.window import Window

BAD_CALLS_MAX = 3

log = logging.getLogger("actonce.handlers")


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What a model gets beside the chat."""

    prompt: str
    tools: list[dict[str, Any]]
    quota: str | None
    zone: str
    may_call: bool = True
    must_call: bool = False
    """Asks the provider to force a tool call, if `may_call` allows one. Not all can, so a text may still come back."""
    remark: str = ""
    """For the end of the last message."""


Send = Callable[[Context, Request, list[Message], Exchange], Awaitable[Message]]
"""Sends a request with the earlier messages and those of this turn. Raises `Refused`, `BadCall` or `Incomplete`."""


async def ask_model(ctx: Context, send: Send, request: Request, window: Window) -> Message:
    """Return the model's next message. Call it in a step. Raises `Incomplete`, or `Refused` with a notice."""
    window.load()
    for _ in range(BAD_CALLS_MAX):
        try:
            return await _send_until_taken(ctx, send, request, window)
        except BadCall as error:
            log.warning("the provider has rejected a tool call")  # its reason may quote what the user has written
            request = replace(request, remark=f"(Your next tool call was invalid, and has not run: {error})")
    raise Incomplete(notices.UNFINISHED)


async def _send_until_taken(ctx: Context, send: Send, request: Request, window: Window) -> Message:
    """Send the request. If it is refused, send another only if a change may help."""
    is_amended = False
    while True:
        try:
            with adapter_api.awaiting_model(ctx):
                said = await send(ctx, request, *window.messages())
        except Refused as error:
            refusal = error
        except Incomplete as error:
            if error.text or error.notice != notices.FILTERED or not window.reduce_unanswered():
                raise
            is_amended = True  # Gemini answers a refused request in this way
            continue
        else:
            if is_amended:
                window.accept()
            return said
        if request.must_call and request.may_call and may_be_about_tool_choice(refusal):
            log.info("the model refused a request, which is sent again without forcing a tool call: %s", refusal)
            request = replace(request, must_call=False)
            continue
        is_amended = _amend(window, refusal)
        if is_amended:
            log.warning("the model refused a request, which is amended or repeated: %s", refusal)
        elif refusal.wait_longer is not None:
            refusal.wait_longer()
        elif refusal.notice == notices.TOO_LONG:
            raise Incomplete(notices.TOO_LONG) from refusal.error
        else:
            raise refusal if refusal.notice else refusal.error  # the latter waits, as the turn's `retry_for` says


def _amend(window: Window, refusal: Refused) -> bool:
    """Make the first change that may cure this refusal, and return whether there is one."""
    if refusal.notice == notices.TOO_LONG:
        return window.make_shorter() or window.drop_photos()
    if refusal.notice == notices.REFUSED or is_refusal_in_stream(refusal.error):
        if window.drop_photos() or window.make_turn_portable() or window.reduce_unanswered():
            return True
        return window.repeat_once() or window.make_plainer() or window.make_shorter()
    if refusal.is_by_some:
        return window.make_turn_portable()
    return may_be_about_photos(refusal.error) and window.drop_photos()


def time_of(ctx: Context, zone: str) -> str:
    """Return a line for the newest message. In the prompt, the time would keep providers from caching anything."""
    sent = sent_at(ctx).astimezone(ZoneInfo(zone if zone in _zones() else "UTC"))  # a page may send anything
    return f"(Sent on {sent:%A, %Y-%m-%d %H:%M} in the zone {sent.tzinfo}, UTC{sent:%z}.)"


_zones = cache(available_timezones)

"""Judges a provider's errors. Providers have no common codes, so it also searches their texts."""

import re
from collections.abc import Callable

from actonce import is_outage
from actonce.loop import notices

TOO_LONG = re.compile(
    r"context[ _](length|size|window)|is too long|too large|input token count|maximum (model|prompt)|reduce the length"
)
BUSY = "context size has been exceeded"  # the 500 of llama.cpp, whose simultaneous requests share one context
NOT_SET_UP = re.compile(
    r"insufficient_quota|credit balance is too low|api[ _]key[ _](not |in)valid|valid api key|location is not supported"
)
ABOUT_CONTENT = re.compile(r"moderat|flagged|guardrail|safety|filter|(content|usage)[ _]polic|firewall|<html")
ABOUT_RIGHTS = re.compile(
    r"permission|access to|not (allowed|authorized)|api[ _]key|country|region|disabled|suspended|billing|key limit"
)
SETTING = r"(max_?(completion_|output_?|new_)?tokens|budget_tokens|temperature|top_[pk]|reasoning[._]effort)"
BAD_SETTING = re.compile(
    rf"(unsupported (parameter|value)|invalid( value for)?)\W+{SETTING}\b"
    rf"|\b{SETTING}\W+(is too large|must be|(is|does) not support|(value of )?\d+ (>|but the supported range))"
)
ABOUT_INPUT = re.compile(r"context[ _](length|size|window|limit)|input.?tokens|`inputs`|prompt|at least 1, got -")
"""A server that adds `max_tokens` to the chat's tokens blames that setting for an overflow too."""
CONTEXT_TOKENS = re.compile(r"maximum context length is (\d+)")
OUTPUT_TOKENS = re.compile(r"(?<=too large: )\d+|\d+(?= (in the (completion|output)|output tokens))")
READS_ONLY_TEXT = "image input"  # the 500 of llama.cpp and Ollama. Any other 500 is an outage.


class Refused(Exception):
    """A request has failed at its provider.

    Args:
        notice: for the user, or None if a retry may help.
        is_by_some: one of several models refuses the messages, and another is down.
    """

    def __init__(self, error: Exception, notice: str | None, *, is_by_some: bool = False) -> None:
        super().__init__("; ".join(map(str, error.exceptions)) if isinstance(error, ExceptionGroup) else str(error))
        self.error = error
        self.notice = notice
        self.is_by_some = is_by_some
        self.wait_longer: Callable[[], None] | None = None
        """Set if a silent model was given up. After a call of it, the same request may be answered."""


def notice_for(error: Exception) -> str | None:
    """Return the notice for an error that no retry can cure."""
    status = _status(error)
    text = f"{getattr(error, 'code', '')} {error}".lower()
    if _blames_setting(text):  # no shorter message would help
        return notices.NOT_SET_UP
    if status == 413 or (TOO_LONG.search(text) and BUSY not in text):
        return notices.TOO_LONG
    if is_outage(error):
        return None
    if status in (401, 402, 404, 429) or NOT_SET_UP.search(text):
        return notices.NOT_SET_UP
    if status == 403 and _blames_rights(text):
        return notices.NOT_SET_UP
    return None if status in (None, 409) else notices.REFUSED  # a broken stream or a conflict gets a few retries


def _blames_rights(text: str) -> bool:
    """Whether a 403 is about the key's rights. Gateways and firewalls also give that status to what a request holds.

    A 403 that does not say is taken to be about the messages. That costs a few requests if it is wrong, whereas the
    other mistake would fail every later turn of the chat.
    """
    return ABOUT_RIGHTS.search(text) is not None and ABOUT_CONTENT.search(text) is None


def _blames_setting(text: str) -> bool:
    """Whether the provider refuses a setting, however short the chat is."""
    context, output = CONTEXT_TOKENS.search(text), OUTPUT_TOKENS.search(text)
    if context and output:
        return int(output[0]) >= int(context[1])
    return BAD_SETTING.search(text) is not None and ABOUT_INPUT.search(text) is None


def may_be_about_photos(error: Exception) -> bool:
    """Whether an error that blames no message may still mean that the model reads only text."""
    return _status(error) == 404 or (_status(error) == 500 and READS_ONLY_TEXT in str(error).lower())


def may_be_about_tool_choice(refusal: Refused) -> bool:
    """Whether the provider may be unable to force a tool call. OpenRouter says so with a 404, and some with a 500."""
    blames_request = refusal.notice == notices.REFUSED or refusal.is_by_some or is_refusal_in_stream(refusal.error)
    return blames_request or "tool_choice" in str(refusal)


def is_refusal_in_stream(error: Exception) -> bool:
    """Whether an error blames the request, although its response had the status 200."""
    labels = {str(getattr(error, name, None)) for name in ("type", "code")}
    return _status(error) is None and not is_outage(error) and bool(labels & {"invalid_request_error", "400", "403"})


def _status(error: Exception) -> int | None:
    return getattr(error, "status_code", None)

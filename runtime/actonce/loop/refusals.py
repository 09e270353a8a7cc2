"""Judges a provider's errors. Providers have no common codes, so it also searches their texts."""

import re

from actonce import is_outage
from actonce.loop import notices

TOO_LONG = re.compile(
    r"context[ _](length|size|window)|is too long|too large|input token count|maximum (model|prompt)|reduce the length"
)
BUSY = "context size has been exceeded"  # the 500 of llama.cpp, whose simultaneous requests share one context
NOT_SET_UP = re.compile(r"insufficient_quota|credit balance is too low|api[ _]key[ _](not |in)valid|valid api key")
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


def notice_for(error: Exception) -> str | None:
    """Return the notice for an error that no retry can cure."""
    status = _status(error)
    text = f"{getattr(error, 'code', '')} {error}".lower()
    if status == 413 or (TOO_LONG.search(text) and BUSY not in text):
        return notices.TOO_LONG
    if is_outage(error):
        return None
    if status in (401, 402, 404, 429) or NOT_SET_UP.search(text):
        return notices.NOT_SET_UP
    return None if status in (None, 409) else notices.REFUSED  # a broken stream or a conflict gets a few retries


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

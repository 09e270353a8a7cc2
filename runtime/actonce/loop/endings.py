"""Judges how a model's answer has ended."""

import re

from actonce.loop import notices
from actonce.loop.refusals import Refused

BROKEN = re.compile(r"error|abort|cancel|failed|timeout|insufficient_system_resource")
BAD_CALL = re.compile(r"malformed|unexpected_tool_call|too_many_tool_calls")
REFUSALS = {"missing_thought_signature": notices.REFUSED, "pup_limited_disabled": notices.NOT_SET_UP}
"""With these Gemini refuses a request, or a suspended account, although the response has the status 200."""
CUT_SHORT = {
    notices.CUT: re.compile(r"length|max_|limit|exceeded"),
    notices.FILTERED: re.compile(r"filter|sensitive|safety|recitation|prohibited|block|guardrail|moderat|refus|spii"),
    notices.UNFINISHED: re.compile(r"repetition|incomplete|truncat|pause|language|other"),
}
"""Any other finish reason counts as success, for which servers have many names, such as `eos`."""


class Incomplete(Exception):
    """The model has given no whole answer. `text` is what it has said."""

    def __init__(self, notice: str, text: str = "", *, reason: str = "") -> None:
        super().__init__(f"the model has given no whole answer: {reason or notice.strip('*')}")
        self.notice = notice
        self.text = text if text.strip() else ""


class BadCall(Exception):
    """The provider has rejected its own model's tool call."""


def check_ending(finish_reason: str, text: str) -> None:
    """Raise `BadCall`, `ConnectionError`, `Incomplete` or `Refused` if the reason says that no answer is whole."""
    reason = finish_reason.lower()
    if reason in REFUSALS:
        raise Refused(RuntimeError(f"the provider refuses, with the finish reason {finish_reason!r}"), REFUSALS[reason])
    if BAD_CALL.search(reason):
        raise BadCall(finish_reason)
    if BROKEN.search(reason):
        raise ConnectionError(f"the model's stream broke off, with the finish reason {finish_reason!r}")
    for notice, pattern in CUT_SHORT.items():
        if pattern.search(reason):
            raise Incomplete(notice, text, reason=f"its finish reason is {finish_reason!r}")

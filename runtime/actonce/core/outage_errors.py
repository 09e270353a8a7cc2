"""Tells the errors of a service that is down from those that no waiting cures. Pure.

Libraries are recognised by the names of their classes, so none of them is imported.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterator, Mapping

from actonce.core.errors import ActonceError, StepTimeout
from actonce.core.limit_headers import retry_after_s

VERDICT = "_actonce_outage"
"""The attribute that overrules `outage_wait_s`, as in the copy of a worker process's error."""
CAUSES_MAX = 20

_UNREACHABLE = {
    "builtins": {"ConnectionError", "TimeoutError"},
    "socket": {"gaierror"},
    "httpx": {"NetworkError", "TimeoutException", "RemoteProtocolError", "ProxyError"},
    "requests": {"ConnectionError", "Timeout", "ChunkedEncodingError", "RetryError"},
    "openai": {"APIConnectionError"},
    "anthropic": {"APIConnectionError"},
}
_INVALID_REQUEST = {"httpx": {"UnsupportedProtocol", "LocalProtocolError", "InvalidURL"}}
"""The SDKs report these as connection errors too."""
_NO_ROUTE = (errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTUNREACH)
_STREAM_CODES = (
    "api_error",
    "overloaded_error",
    "rate_limit_error",
    "rate_limit_exceeded",
    "server_error",
    "server_is_overloaded",
    "service_unavailable_error",
    "timeout_error",
)
"""A stream has the status 200 before it fails, so only its error's type or code tells the reason."""
_CODE_IN_TEXT = re.compile(r"Responses stream ended with terminal event .*?code='?(\w+)")
"""The OpenAI Agents SDK keeps nothing else of such an error."""
_NO_CREDIT = "insufficient_quota"


def outage_wait_s(error: BaseException, wall_s: float | None = None) -> float | None:
    """Return None unless the error means an outage, and otherwise the seconds that the service asks to wait, or 0.

    What an error was raised `from` counts, but not one that was merely being handled. A group means an outage if all
    its members do. Never raises.
    """
    try:
        return _wait_s(error, wall_s)
    except Exception:  # a property of a foreign error has failed
        return None


def _wait_s(error: BaseException, wall_s: float | None) -> float | None:
    is_outage = False
    asked_s = 0.0
    for one in _causes(error):
        if VERDICT in vars(one) or isinstance(one, BaseExceptionGroup):
            waits = _member_waits(one, wall_s)
            return None if None in waits else max(asked_s, *(wait or 0.0 for wait in waits))
        status = _status(one)
        if _is_lasting(one, status):
            return None
        if status is not None or _is_unreachable(one) or any(code in _STREAM_CODES for code in _codes(one)):
            is_outage = True
        asked_s = asked_s or retry_after_s(_headers(one), wall_s) or 0.0
    return asked_s if is_outage else None


def _causes(error: BaseException) -> Iterator[BaseException]:
    """Yield the error and what it was raised from, outermost first."""
    one: BaseException | None = error
    for _ in range(CAUSES_MAX):
        if one is None:
            return
        yield one
        one = one.__cause__


def _member_waits(error: BaseException, wall_s: float | None) -> list[float | None]:
    if isinstance(error, BaseExceptionGroup) and VERDICT not in vars(error):
        return [_wait_s(member, wall_s) for member in error.exceptions]
    return [vars(error)[VERDICT]]


def _is_lasting(error: BaseException, status: int | None) -> bool:
    """Whether this error rules an outage out, whatever it wraps or is wrapped in."""
    if isinstance(error, ActonceError):  # such as `NonRetryable`, or an effect's failure that every replay finds again
        return not isinstance(error, StepTimeout)
    if status is not None and status < 500 and status not in (408, 429):
        return True
    return _is_one_of(error, _INVALID_REQUEST) or _NO_CREDIT in _codes(error) or _NO_CREDIT.encode() in _content(error)


def _is_unreachable(error: BaseException) -> bool:
    return _is_one_of(error, _UNREACHABLE) or (isinstance(error, OSError) and error.errno in _NO_ROUTE)


def _is_one_of(error: BaseException, names: Mapping[str, set[str]]) -> bool:
    """Whether the error has a class of these names, by package. `httpx2` has the classes of `httpx`."""
    classes = ((cls.__module__.partition(".")[0].removesuffix("2"), cls.__name__) for cls in type(error).__mro__)
    return any(name in names.get(package, ()) for package, name in classes)


def _status(error: BaseException) -> int | None:
    """Return the HTTP status of a failure. A gateway puts it into the error that ends a stream."""
    stated = (getattr(holder, "status_code", None) for holder in (error, getattr(error, "response", None)))
    return next((one for one in (*stated, *_codes(error)) if isinstance(one, int) and 400 <= one < 600), None)


def _codes(error: BaseException) -> list[object]:
    """Return the type and the code in the JSON body that an SDK has parsed."""
    if _is_one_of(error, {"agents": {"ModelBehaviorError"}}):
        return _CODE_IN_TEXT.findall(str(error))
    body = getattr(error, "body", None)
    details = body.get("error", body) if isinstance(body, dict) else None
    return [details.get("type"), details.get("code")] if isinstance(details, dict) else []


def _headers(error: BaseException) -> Mapping[str, str]:
    headers = getattr(getattr(error, "response", None), "headers", None) or getattr(error, "headers", None)
    return headers if isinstance(headers, Mapping) else {}


def _content(error: BaseException) -> bytes:
    """Return the body of the error's response, if it has been read. `content` would read a stream."""
    content = getattr(getattr(error, "response", None), "_content", None)
    return content if isinstance(content, bytes) else b""

"""What an HTTP response says about an effect: the default classifier, and the default reading of a lookup. Pure.

Two mistakes are possible. "Posted" for an effect that did not happen loses it silently. "Retry" or "failed" for one
that did happen duplicates it, since both are sent again. So each needs evidence, and everything else is "unknown": the
effect is then looked up, deduplicated, or put before an operator.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from actonce.core.limit_headers import retry_after_s
from actonce.core.outage_errors import SECONDARY_LIMIT, status_verdict
from actonce.core.outage_errors import Verdict as Verdict

SECONDARY_LIMIT_S = 60.0
"""GitHub's documented wait after a secondary limit that names none."""

_NO_ROUTE_PAGE = b"404 page not found\n"
_GRAPHQL_FIELDS = frozenset({"data", "errors", "extensions"})

_SLACK_TEMPORARY = frozenset({"ratelimited", "rate_limited"})
_SLACK_PERHAPS_DONE = frozenset({"fatal_error", "internal_error", "request_timeout", "service_unavailable"})
_SLACK_REFUSALS = frozenset(
    {
        "account_inactive",
        "channel_not_found",
        "invalid_arguments",
        "invalid_auth",
        "invalid_blocks",
        "is_archived",
        "missing_scope",
        "msg_too_long",
        "no_text",
        "not_authed",
        "not_in_channel",
        "restricted_action",
        "token_expired",
        "token_revoked",
    }
)
"""Codes that mean a refusal whoever sends them. Any other counts only in a response with Slack's request id."""

_ID_FIELDS = frozenset({"id", "_id", "uuid", "sid", "ts"})
_RESULT_FIELDS = frozenset(
    {"ok", "success", "found", "exists", "posted", "receipt", "result", "results", "data", "items", "records", "rows"}
)
_COUNT_FIELD = re.compile(r"count|total|hits|size", re.IGNORECASE)
_REMARK_FIELDS = frozenset({"status", "state", "code", "result", "message", "msg", "detail", "reason"})
_NEGATIVE = re.compile(
    r"\s*(no|none|nil|null|false|404)\s*$|.*(not.?found|no.?such|not.?exist|no.?(result|match|record)|missing|unknown|"
    r"absent|error|fail|denied|unauthori[sz]ed)",
    re.IGNORECASE | re.DOTALL,
)
_REMARK_CHARS_MAX = 200
_DEPTH_MAX = 4


@dataclass(frozen=True)
class Response:
    """A service's response, as `classify` and `found` of an `HttpSink` receive it."""

    status: int
    headers: Mapping[str, str]
    """Names may be given in any case."""
    content: bytes
    """The first 40 kB."""

    @property
    def text(self) -> str:
        """The content as UTF-8."""
        return self.content.decode("utf-8", "replace")

    @cached_property
    def json(self) -> Any:
        """The parsed content; None if it is not JSON."""
        try:
            return json.loads(self.content)
        except ValueError, RecursionError:
            return None


def classify(response: Response) -> Verdict:
    """Return the default verdict."""
    if 200 <= response.status < 300:
        return _classify_success(response)
    return status_verdict(response.status, response.headers, response.content)


def requested_wait_s(response: Response) -> float | None:
    """How long the service wants us to wait before a refused request is repeated."""
    wait_s = retry_after_s(response.headers)
    if wait_s is None and SECONDARY_LIMIT.search(response.content):
        return SECONDARY_LIMIT_S
    return wait_s


def is_unrouted(response: Response) -> bool:
    """Whether this is the 404 that Traefik sends for a service without ready servers. It is Go's default page."""
    return response.status == 404 and response.content == _NO_ROUTE_PAGE


def _is_graphql_failure(body: object) -> bool:
    """Whether a body has GraphQL's `errors` and no data. A mutation may have acted before its result became null."""
    if not isinstance(body, dict) or body.keys() - _GRAPHQL_FIELDS or not isinstance(body.get("errors"), list):
        return False
    data = body.get("data")
    results = data.values() if isinstance(data, dict) else [data]
    return bool(body["errors"]) and all(result is None for result in results)


def _denies_success(body: Mapping[str, Any]) -> bool:
    return body.get("ok") is False or body.get("success") is False


def _classify_success(response: Response) -> Verdict:
    body = response.json
    if _is_graphql_failure(body):
        return Verdict.UNKNOWN
    if not isinstance(body, dict) or not _denies_success(body):
        return Verdict.POSTED
    if body.get("ok") is not False:  # only Slack's codes are known, and Slack writes "ok"
        return Verdict.UNKNOWN
    code = body.get("error")
    if not isinstance(code, str) or code in _SLACK_PERHAPS_DONE:
        return Verdict.UNKNOWN
    if code in _SLACK_TEMPORARY:
        return Verdict.RETRY
    return Verdict.FAILED if code in _SLACK_REFUSALS or "x-slack-req-id" in response.headers else Verdict.UNKNOWN


def is_found(response: Response) -> bool | None:
    """The default reading of a lookup's 200: True for a receipt, False for an empty result, None if it is ambiguous."""
    body = response.json
    if body is None:
        text = response.text.strip()
        if text == "null":
            return False
        is_fragment = text.startswith(("<", "{", "["))  # a login page, or JSON that was cut off
        return None if not text or is_fragment or _is_negative(text) else True
    if body is False or _is_empty_result(body):
        return False
    return True if _is_receipt(body) else None


def _is_empty_result(body: object) -> bool:
    """An empty list, alone or in an envelope that holds nothing else, such as `{"items": [], "total": 0}`."""
    if not isinstance(body, dict):
        return body == []
    results = [value for name, value in body.items() if name not in ("errors", "warnings")]
    return [] in results and not any(body.values()) and not _denies_success(body) and not _has_id(body)


def _is_receipt(body: object) -> bool:
    if isinstance(body, list):
        return any(map(_is_receipt, body)) if not any(isinstance(item, list) for item in body) else False
    if isinstance(body, dict):
        return bool(body) and not any(_signs_of_absence(body, depth=1))
    return bool(body) and not (isinstance(body, str) and _is_negative(body))


def _signs_of_absence(body: Mapping[str, Any], *, depth: int) -> Iterator[bool]:
    """For each field, whether it may say that nothing was found. A record, or a page of them, may have empty fields."""
    is_page = any(isinstance(value, list) and value and _has_id(value[0]) for value in body.values())
    has_id = _has_id(body)
    for name, value in body.items():
        if name in ("error", "errors"):
            yield bool(value)
        elif name in _RESULT_FIELDS and not value:
            yield True
        elif name in _REMARK_FIELDS and isinstance(value, str | int) and not isinstance(value, bool):
            is_own_text = has_id and name in ("message", "msg", "detail", "reason")
            yield not is_own_text and _is_negative(str(value))
        elif has_id or is_page:
            continue
        elif isinstance(value, dict) and value:
            yield depth < _DEPTH_MAX and any(_signs_of_absence(value, depth=depth + 1))
        elif type(value) is int:
            yield value == 0 and _COUNT_FIELD.search(name) is not None
        else:
            yield not value


def _has_id(body: object) -> bool:
    if not isinstance(body, dict):
        return False
    return any(type(body.get(name)) in (int, str) and body[name] != "" for name in _ID_FIELDS)


def _is_negative(text: str) -> bool:
    return _NEGATIVE.match(text[:_REMARK_CHARS_MAX]) is not None

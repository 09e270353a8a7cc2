"""Parses webhook requests: CloudEvents 1.0 in the structured or binary mode of its HTTP binding, or plain JSON. Pure.

An event has an id, which its sender repeats when it retries. So the same event is one task, whichever replicas receive
it. That of a CloudEvent is its `source` and `id`. https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md

Signed webhooks also take forms, as GitHub sends by default and Slack for commands and interactions. Others do not,
because any web page can make a browser post a form.

In a binary event that is not JSON, the data becomes text, or base64 in `data_base64`, as in the CloudEvents JSON
format. Batches are refused. Attributes other than the four required ones are passed on unchecked.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl, unquote

from actonce.core.auth.signatures import Scheme, standard_prefix
from actonce.core.naming import is_key_text
from actonce.core.settings import KEY_BYTES_MAX
from actonce.model.webhooks import Webhook
from actonce.server.http.json_body import parse_json
from actonce.server.http.responses import Refused
from actonce_crdt import Json

STRUCTURED = "application/cloudevents+json"
FORM = "application/x-www-form-urlencoded"
FORM_FIELDS_MAX = 1_000
REQUIRED = ("id", "source", "type")
_ATTRIBUTE = re.compile(r"[a-z0-9]{1,64}")
_QUOTED = re.compile(r'"((?:[^"\\]|\\.)*)"')
_JSON = re.compile(r"application/json|text/json|[^/]+/[^/]+\+json")


class EventRefused(Refused):
    """The request is not an acceptable event."""


class UrlChallenge(Exception):
    """The request is no event but Slack's test of the URL, which is passed by repeating `challenge`."""

    def __init__(self, challenge: str) -> None:
        super().__init__("url_verification")
        self.challenge = challenge


def read_event(hook: Webhook, headers: Mapping[str, str], body: bytes) -> tuple[str, Json]:
    """The id and the content of what was sent. The caller has checked the signature.

    Args:
        headers: with names in lower case.

    Raises:
        EventRefused: 400 for what is malformed, 413 for far too much, 415 for what is not one of the forms.
        UrlChallenge: see there.
    """
    content, _, parameters = headers.get("content-type", "").partition(";")
    content = content.strip().lower()
    charset = re.search(r"charset\s*=\s*\"?([\w-]+)", parameters, re.IGNORECASE)
    if charset is not None and charset[1].lower() not in ("utf-8", "utf8", "us-ascii", "ascii"):
        raise EventRefused(415, f"charset {charset[1]}: send UTF-8")
    if not hook.takes_cloudevents:
        return _read_plain(hook, headers, content, body)
    if content == STRUCTURED:
        event = _json(body)
        if not isinstance(event, dict):
            raise EventRefused(400, "a CloudEvent is a JSON object")
        if "data" in event and "data_base64" in event:
            raise EventRefused(400, "the event has both data and data_base64: send one of them")
        if "data_base64" in event:
            _check_base64(event["data_base64"])
    elif content.startswith("application/cloudevents"):
        raise EventRefused(415, f"{content}: send one event a request, as {STRUCTURED} or in binary mode")
    elif "ce-specversion" in headers:
        event = _binary(headers, content, body)
    else:
        raise EventRefused(415, f"not a CloudEvent: send Content-Type: {STRUCTURED}, or the headers ce-specversion, "
                                "ce-id, ce-source, ce-type")  # fmt: skip
    return _key_of(event), event


def payload_of(hook: Webhook, headers: Mapping[str, str], event: Json) -> Json:
    """What the handler gets: the event, or the event with the headers that the webhook asks for."""
    if not hook.headers:
        return event
    chosen: Json = {name: _text(headers[name.lower()]) for name in hook.headers if name.lower() in headers}
    return {"headers": chosen, "body": event}


def _text(value: str) -> str:
    """Header values were decoded as Latin-1, and most senders mean UTF-8."""
    try:
        return value.encode("latin-1").decode()
    except UnicodeError:
        return value


def _read_plain(hook: Webhook, headers: Mapping[str, str], content: str, body: bytes) -> tuple[str, Json]:
    scheme = hook.verifier.scheme if hook.verifier is not None else None
    if scheme is not None and content == FORM:
        event = _form(body)
    elif _JSON.fullmatch(content):
        event = _json(body)
    else:
        raise EventRefused(415, "send Content-Type: application/json")  # which keeps browsers out, too
    challenge = _challenge_in(event)
    if challenge is not None and scheme is Scheme.SLACK:
        raise UrlChallenge(challenge)
    try:
        return bounded_key(_id_of(hook, headers, event, body)), event
    except EventRefused:
        if challenge is not None:  # from Slack, through a proxy that checks its signature
            raise UrlChallenge(challenge) from None
        raise


def _challenge_in(event: object) -> str | None:
    match event:
        case {"type": "url_verification", "challenge": str(challenge)}:
            return challenge
    return None


def _id_of(hook: Webhook, headers: Mapping[str, str], event: Any, body: bytes) -> str:
    if hook.id_header is not None:
        return _id_in_header(headers, hook.id_header)
    if hook.id_fields:
        return _id_in_fields(event, hook.id_fields)
    assert hook.verifier is not None
    match hook.verifier.scheme:
        case Scheme.GITHUB:
            return _id_in_header(headers, "x-github-delivery")
        case Scheme.STANDARD:
            return _id_in_header(headers, f"{standard_prefix(headers)}id")
        case Scheme.STRIPE:
            return _id_in_fields(event, ("id",))
        case Scheme.TELEGRAM:
            return _id_in_fields(event, ("update_id",))
        case Scheme.SLACK:  # events; commands and interactions; notices such as `app_rate_limited`
            return _field_text(event, "event_id") or _field_text(event, "trigger_id") or _digest(body)


def _id_in_header(headers: Mapping[str, str], header: str) -> str:
    key = headers.get(header, "").strip()
    if not is_key_text(key):
        raise EventRefused(400, f"the header {header}, which names the event, is missing or not printable")
    return key


def _id_in_fields(event: Any, fields: tuple[str, ...]) -> str:
    texts = []
    for field in fields:
        text = _field_text(event, field)
        if not text:
            raise EventRefused(400, f"the field {field}, which names the event, is missing, or no text or integer")
        texts.append(text)
    return texts[0] if len(texts) == 1 else "|".join(text.replace("%", "%25").replace("|", "%7C") for text in texts)


def _field_text(event: Any, field: str) -> str:
    """The id at this dotted path, or "" if there is none. A number in the path is an index into a list."""
    value = event
    for name in field.split("."):
        if isinstance(value, list) and name.isdecimal() and int(name) < len(value):
            value = value[int(name)]
        else:
            value = value.get(name) if isinstance(value, dict) else None
    text = str(value) if type(value) in (str, int) else ""
    return text if is_key_text(text) else ""


def _form(body: bytes) -> Any:
    """The fields of a form, or the JSON in it if its only field is `payload`."""
    try:
        fields = dict(parse_qsl(body.decode(), keep_blank_values=True, errors="strict", max_num_fields=FORM_FIELDS_MAX))
    except ValueError as error:
        raise EventRefused(400, f"the body is not a form in UTF-8: {error}") from None
    return _json(fields["payload"].encode()) if fields.keys() == {"payload"} else fields


def _binary(headers: Mapping[str, str], content: str, body: bytes) -> dict[str, Any]:
    event: dict[str, Any] = {}
    for name, value in sorted(headers.items()):
        if name.startswith("ce-") and _ATTRIBUTE.fullmatch(name[3:]):
            try:
                event[name[3:]] = unquote(_unquoted(value), errors="strict")
            except UnicodeDecodeError:
                raise EventRefused(400, f"the header {name} is not percent-encoded UTF-8") from None
    event.pop("datacontenttype", None)
    event.pop("data", None)
    if content:
        event["datacontenttype"] = content
    if not body:
        return event
    if _JSON.fullmatch(content):
        return {**event, "data": _json(body)}
    try:
        return {**event, "data": body.decode()} if content.startswith("text/") else _encoded(event, body)
    except UnicodeDecodeError:
        return _encoded(event, body)


def _unquoted(value: str) -> str:
    """Unquote a header value. Earlier versions of the binding quoted values, and receivers must read both."""
    quoted = _QUOTED.fullmatch(value)
    return re.sub(r"\\(.)", r"\1", quoted[1]) if quoted is not None else value


def _encoded(event: dict[str, Any], body: bytes) -> dict[str, Any]:
    return {**event, "data_base64": base64.b64encode(body).decode()}


def _check_base64(value: object) -> None:
    try:
        if not isinstance(value, str):
            raise ValueError("not text")
        base64.b64decode(value, validate=True)
    except ValueError, binascii.Error:
        raise EventRefused(400, "data_base64 is not base64") from None


def _key_of(event: Mapping[str, Any]) -> str:
    if event.get("specversion") != "1.0":
        raise EventRefused(400, f"specversion {event.get('specversion')!r}: send CloudEvents 1.0")
    for name in REQUIRED:
        value = event.get(name)
        if not is_key_text(value):
            raise EventRefused(400, f"the attribute {name} of the event is missing, or no printable text")
    # No URI holds a "|", so that two pairs never make one key.
    return bounded_key(f"{event['source'].replace('|', '%7C')}|{event['id']}")


def bounded_key(key: str) -> str:
    """The key itself, or a digest of one that is too long."""
    data = key.encode("utf-8", "replace")
    return key if len(data) <= KEY_BYTES_MAX else _digest(data)


def _digest(data: bytes) -> str:
    return f"blake2b:{hashlib.blake2b(data, digest_size=24).hexdigest()}"


def _json(body: bytes) -> Any:
    try:
        return parse_json(body)
    except (ValueError, RecursionError) as error:
        raise EventRefused(400, f"the body is not JSON: {error}") from None


def may_be_ssl_check(hook: Webhook, headers: Mapping[str, str]) -> bool:
    """Slack tests the certificate of a command's URL with an unsigned form. Only one below 1,000 bytes is read."""
    length = headers.get("content-length", "")
    is_short = length.isdecimal() and len(length) <= 3 and "transfer-encoding" not in headers
    is_slack = hook.verifier is not None and hook.verifier.scheme is Scheme.SLACK
    return is_slack and is_short and headers.get("content-type", "").startswith(FORM)

"""Decodes the body of a request into the type that its route declares, and has the field types that routes share."""

from __future__ import annotations

import json
from functools import cache
from typing import Annotated, Any

import msgspec.json
from msgspec import Meta

from actonce.core.errors import ActonceError, PayloadInvalid
from actonce.core.http_protocol import MSGPACK
from actonce.server.http.json_body import parse_json
from actonce.server.http.msgpack_body import parse_msgpack, sends_msgpack
from actonce.server.http.route import Route
from actonce_transports import HttpRequest

_FORMS = {"string": "text", "boolean": "true or false", "integer": "integer", "number": "number"}


def shown_as(annotation: Any, **details: Any) -> Meta:
    """The schema of a field that is decoded as `Any`, because later code checks it and has the better message."""
    return Meta(extra_json_schema=msgspec.json.schema(annotation) | details)


def one_of(*values: str) -> Meta:
    """The values of a text, for its schema. Decoding does not check them."""
    return Meta(extra_json_schema={"enum": list(values)})


Duration = Annotated[Any, shown_as(float | str, description='Seconds, or text such as "2h".', examples=["30s"])]
Time = Annotated[
    Any, shown_as(float | str, description="Unix seconds, or ISO 8601.", examples=["2026-11-21T09:00:00Z"])
]
TaskId = Annotated[str, Meta(description="KIND/KEY.", examples=["reply/m-1"])]


def read_body(request: HttpRequest, route: Route) -> Any:
    """The body as the route's handler takes it. Call it in a thread for a large body.

    It is parsed first and converted then: msgspec's own parsers refuse NaN and lone surrogates, and hold the
    interpreter lock throughout.

    Raises:
        PayloadInvalid: it is malformed, or does not fit.
    """
    if sends_msgpack(request) and MSGPACK in route.body_types:
        body = parse_msgpack(request.body)
    else:
        try:
            body = parse_json(request.body)
        except (ValueError, RecursionError) as error:
            raise PayloadInvalid(f"the body is not JSON: {error}") from None
    return convert_body(body, route, PayloadInvalid)


def convert_body(body: object, route: Route, invalid: type[ActonceError]) -> Any:
    """A parsed body as the type that the route declares. Raises `invalid` if it does not fit."""
    schema = object_schema(route.body)
    if isinstance(body, dict) and schema.get("additionalProperties", True):
        body = {name: body[name] for name in schema["properties"] if name in body}  # other keys need not even be text
    try:
        return msgspec.convert(body, route.body)
    except (msgspec.ValidationError, UnicodeError) as error:  # clients recognize the message by its start
        raise invalid(f"the body is {_outline(schema)}: {str(error)[:200]}") from None


@cache
def object_schema(annotation: Any) -> dict[str, Any]:
    """The JSON schema of a struct or a typed dict."""
    _, components = msgspec.json.schema_components([annotation])
    return dict(components[annotation.__name__])


def _outline(schema: dict[str, Any]) -> str:
    """Such as `{"name": text, "stopped": true or false or absent}`."""
    fields = (
        f'"{name}": {_form(field)}' + ("" if name in schema["required"] else " or absent")
        for name, field in schema["properties"].items()
    )
    return "{" + ", ".join(fields) + "}"


def _form(schema: dict[str, Any]) -> str:
    if "enum" in schema:
        return " or ".join(map(json.dumps, schema["enum"]))
    if "anyOf" in schema:
        return " or ".join(_form(one) for one in schema["anyOf"] if one != {"type": "null"})
    if "items" in schema:
        return f"[{_form(schema['items'])}, ...]"
    return "{...}" if "$ref" in schema else _FORMS.get(schema.get("type", ""), "any JSON")

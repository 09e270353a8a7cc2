"""Builds the OpenAPI 3.1 document from the route table."""

from __future__ import annotations

import inspect
import json
import re
from functools import cache
from typing import Any, TypedDict, get_args

import msgspec.json

from actonce.core.http_protocol import ERROR_HEADER, JSON
from actonce.server.http.responses import Error
from actonce.server.http.route import Answer, Route, RouteTable

API_VERSION = "1"
"""Releases only add to the API, so this stays."""
DESCRIPTION = (
    "Every replica serves this API on its port, and any replica may be asked. "
    "A mesh with a secret needs a bearer token; one without answers only its own user on its own host. "
    "Bytes are base64 in JSON. Every GET route also answers HEAD."
)
ERRORS = {
    "400": "The request is invalid.",
    "401": "The token or signature is missing, wrong, expired or revoked.",
    "403": "The token lacks the scope, or the request may not come from where it did.",
    "404": "The task, kind, name or target is unknown, or the task has no outcome yet.",
    "409": "The current state does not allow it.",
    "503": "This replica cannot answer now. Try again, or ask another.",
}
BODY_ERRORS = {
    "413": "The body or a value in it is too large.",
    "415": "The content type is not supported.",
}


class Empty(TypedDict):
    """Every POST needs a JSON content type, which keeps web pages of other origins out."""


@cache
def encoded(table: RouteTable) -> bytes:
    """The body of `/openapi.json`."""
    return json.dumps(describe(table)).encode()


def describe(table: RouteTable) -> dict[str, Any]:
    """The whole document."""
    schemas = _Schemas()
    paths: dict[str, dict[str, Any]] = {}
    routes = [route for route in table.routes if route.answers]
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, schemas)
    error = Answer("", Error, headers={ERROR_HEADER: "The name of the Python exception, if there is one."})
    errors = {
        f"Error{status}": {**_response(error, schemas), "description": description}
        for status, description in (ERRORS | BODY_ERRORS).items()
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "Actonce", "version": API_VERSION, "description": DESCRIPTION},
        "tags": [{"name": tag} for tag in dict.fromkeys(route.subject for route in routes)],
        "security": [{"token": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas.resolve(),
            "responses": errors,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


class _Schemas:
    """Collects types, so that all are converted together and share their components."""

    def __init__(self) -> None:
        self._pending: list[tuple[Any, dict[str, Any]]] = []

    def of(self, annotation: Any) -> dict[str, Any]:
        """A schema that stays empty until `resolve`."""
        schema: dict[str, Any] = {}
        self._pending.append((annotation, schema))
        return schema

    def resolve(self) -> dict[str, Any]:
        """Fill in every schema, and return the components."""
        annotations = [annotation for annotation, _ in self._pending]
        found, components = msgspec.json.schema_components(
            annotations, schema_hook=_any_json, ref_template="#/components/schemas/{name}"
        )
        for (_, schema), content in zip(self._pending, found, strict=True):
            schema.update(content)
        for component in components.values():
            if "description" in component:
                component["description"] = inspect.cleandoc(component["description"])
            for field in component.get("properties", {}).values():
                if field.get("default", "") is None:  # it stands for an absent field, and need not fit the schema
                    del field["default"]
        return components


def _any_json(annotation: type) -> dict[str, Any]:
    if annotation is not object:
        raise NotImplementedError
    return {"description": "Any JSON."}


def _operation(route: Route, schemas: _Schemas) -> dict[str, Any]:
    parameters = [_placeholder(name, annotation) for name, annotation in route.placeholders.items()]
    parameters += [
        {"name": one.name, "in": one.place, "description": one.description, "schema": schemas.of(one.type)}
        for one in route.parameters
    ]
    errors = ERRORS | (BODY_ERRORS if route.method == "POST" else {})
    responses = {status: {"$ref": f"#/components/responses/Error{status}"} for status in errors}
    if route.errors is not None:
        responses = {"default": _response(Answer("An error.", route.errors.type), schemas)}
    responses |= {str(status): _response(answer, schemas) for status, answer in route.answers.items()}
    described: dict[str, Any] = {
        "operationId": re.sub("_(.)", lambda found: found[1].upper(), route.handler.__name__),
        "summary": route.summary,
        "tags": [route.subject],
        "parameters": parameters,
        "responses": dict(sorted(responses.items())),
    }
    if route.body is not None:
        content = _content(Any if route.body is bytes else route.body, route.body_types, schemas)
        described["requestBody"] = {"required": True, "content": content}
    elif route.method == "POST":
        described["requestBody"] = {"required": True, "content": _content(Empty, (JSON,), schemas)}
    if route.reach is not None:
        described["description"] = "A conversation token or a user token opens this, for its own conversations."
    elif route.managed_reach is not None:
        described["description"] = "The chat needs `manage=True`. A user token then opens this, for its own chats."
    if not route.needs_token:
        described["security"] = []
    return described


def _placeholder(name: str, annotation: Any) -> dict[str, Any]:
    """`annotation` is `str`, or `Annotated` with a `msgspec.Meta` that describes it."""
    described = {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
    for meta in get_args(annotation)[1:]:
        described |= {"description": meta.description} if meta.description else {}
        described |= {"example": meta.examples[0]} if meta.examples else {}
    return described


def _response(answer: Answer, schemas: _Schemas) -> dict[str, Any]:
    response: dict[str, Any] = {"description": answer.description}
    if answer.type is not None:
        response["content"] = _content(answer.type, answer.media_types, schemas)
    if answer.headers:
        response["headers"] = {
            name: {"description": description, "schema": {"type": "string"}}
            for name, description in answer.headers.items()
        }
    return response


def _content(annotation: Any, media_types: tuple[str, ...], schemas: _Schemas) -> dict[str, Any]:
    """Only JSON gets a schema: msgpack has the same fields, and the other types are text."""
    return {one: {"schema": schemas.of(annotation)} if one == JSON else {} for one in media_types}

"""The declaration of a route, and the table from which dispatch, access, OpenAPI and the manual read it."""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from enum import Enum
from functools import cached_property
from typing import Any, get_type_hints

from actonce.core.http_protocol import ERROR_HEADER, JSON, MSGPACK
from actonce_transports import HttpRequest, HttpResponse

ANY_TOKEN = ()
NO_TOKEN = None
WEBHOOK = "hook:PATH"
"""The scope of the webhook that the path names. `Access` asks for it everywhere below `/hook/`."""
WITH_MSGPACK = (JSON, MSGPACK)
_PLACEHOLDER = re.compile(r"{(\w+)}")


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter in the query or a header, which the handler reads itself. `type` gives its schema."""

    name: str
    description: str
    type: Any = str
    place: str = "query"


@dataclass(frozen=True, slots=True)
class Answer:
    """A response other than a plain error. Without a type it has no body."""

    description: str
    type: Any = None
    media_types: tuple[str, ...] = (JSON,)
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ErrorShape:
    """The errors of another protocol. `make` builds a `type` from the status, the reason and the exception's name."""

    type: Any
    make: Callable[[int, str, str | None], object]
    hint: str = ""
    """For an unknown path, in place of the list of all routes."""

    def body(self, refusal: HttpResponse) -> bytes:
        """In place of the body of one of our own refusals."""
        reason = json.loads(refusal.body)["error"]
        return json.dumps(self.make(refusal.status, reason, refusal.headers.get(ERROR_HEADER))).encode()

    def event(self, refusal: HttpResponse) -> bytes:
        """The same as the last event of a stream, whose clients would take a plain end for success."""
        return b"data: " + self.body(refusal) + b"\n\n"


class Exempt(Enum):
    """Why the handler of a writing route does not run inside `Call.confirming`."""

    OUTAGE = "an operator needs it while there is no majority"
    SUBMISSION = "`Intake` confirms a new task, without a further round trip"
    CHAT = "the handler finds the chat's cell first, and confirms each change before it goes on"
    DELETION = "the handler confirms with `asks_first`"
    BATCH = "each cell confirms its own part, under the guards of its tasks"
    REVOCATION = "`Call.revoke` makes it count here even in a minority, and answers 503 there"
    STORES_NOTHING = "it only signs a token"
    BETWEEN_CELLS = "it is a step of a protocol that has its own confirmations"


@dataclass(eq=False)
class Route:
    """Declares a route, as the decorator of its handler in a module of `routes/`.

    The handler takes a `Call`, then the placeholders of the path and `body` by name. `body` is annotated with the
    `msgspec.Struct` or `TypedDict` that it must fit, or with `bytes` if the handler checks content type and content
    itself. It returns an `HttpResponse`, or a value to send as JSON with 200. Its name gives the `operationId`, the
    first line of its docstring the summary, and its module the tag.
    """

    line: str
    """Such as `GET /result/{task}`. The last placeholder may hold slashes."""
    scope: str | tuple[str, ...] | None
    """The scope that the caller needs, several of which it needs one, `ANY_TOKEN` or `NO_TOKEN`."""
    answer: str | Mapping[int, Answer]
    """The meaning of the handler's return type, or the answers by status. With none, OpenAPI omits the route."""
    _: KW_ONLY
    place: Callable[..., Awaitable[None]]
    """Brings the request to the cell that must answer it. It takes the handler's arguments, and runs before the handler
    if the mesh is a cell. `places.py` has the usual ones."""
    guard: Callable[..., str] | Exempt | None = None
    """A write is answered only once the replicas that this guard lets act know of it, and with 503 if this one is cut
    off from them. A function takes the handler's arguments. By default, it is the agent's guard."""
    repeatable: bool | Callable[..., bool] = False
    """Whether a write has no further effect when a split makes it start again, with the same `Visit.identity`.
    A function takes the `Call` and the body. Every GET is repeatable."""
    parameters: Sequence[Parameter] = ()
    reach: Callable[..., str | None] | None = None
    """Opens the route to conversation tokens. It takes the handler's arguments, and returns the id of the conversation
    that the request reads or changes. The handler runs only if that is the token's. `reach.py` has the usual ones.

    If `call.is_end_user`, the handler must leave out operator data, such as the payload of a turn."""
    managed_reach: Callable[..., str | None] | None = None
    """In place of `reach`: opens the route only to the user tokens of a chat that is declared with `manage=True`."""
    on_timeout: str = "repeat the command"
    """The advice in the 503 for a `Call.command` that is not confirmed in time."""
    timed_out: str = "not stored and replicated"
    """What that 503 says has not happened."""
    body_types: tuple[str, ...] = WITH_MSGPACK
    large_body: bool = False
    """The body carries a value, and may exceed `HTTP_BODY_BYTES_MAX`."""
    holds_drain: bool = False
    """It sends a chat's answer. A leaving replica finishes the open requests, and refuses new ones."""
    takes_files: bool = False
    """The body is a chat's, whose older files are left out as it arrives. An end user may send a large one."""
    while_catching_up: bool = False
    """Accept a scoped token even though this replica may have missed its revocation."""
    is_open: bool = False
    """Answer anybody, on any host. `scope` then only says who may send a body, and whom `Access.admit` accepts."""
    errors: ErrorShape | None = None
    """Applies to all paths with the same first segment."""
    is_listed: bool = True
    """The manual and the answer to an unknown path name it."""

    def __call__(self, handler: Callable[..., Awaitable[object]]) -> Route:
        self.handler = handler
        self.method, self.path = self.line.split(" ")
        self.summary = (inspect.getdoc(handler) or "").partition("\n")[0].removesuffix(".")
        self.subject = handler.__module__.rpartition(".")[2].capitalize()
        hints = get_type_hints(handler, include_extras=True)
        self.placeholders = {name: hints[name] for name in _PLACEHOLDER.findall(self.path)}
        self.body = hints.get("body")
        self.answers = {200: Answer(self.answer, hints["return"])} if isinstance(self.answer, str) else self.answer
        self.scopes = (self.scope,) if isinstance(self.scope, str) else self.scope
        self.needs_token = self.scope is not NO_TOKEN and not self.is_open
        return self

    @property
    def shown_path(self) -> str:
        """As in messages and the manual: `/result/TASK`."""
        return _PLACEHOLDER.sub(lambda found: found[1].upper(), self.path)

    @cached_property
    def pattern(self) -> re.Pattern[str]:
        """Matches its paths, with a group for each placeholder."""
        with_rest = re.sub(r"{(\w+)}(?!.*{)", r"(?P<\1>.*)", self.path.replace(".", r"\."))
        return re.compile(_PLACEHOLDER.sub(r"(?P<\1>[^/]*)", with_rest), re.DOTALL)

    def path_arguments(self, path: str) -> dict[str, Any]:
        """The values of the placeholders in one of its paths."""
        match = self.pattern.fullmatch(path)
        assert match is not None
        return match.groupdict()


class RouteTable:
    """Finds the route of a request."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self.routes = tuple(routes)
        self._shapes = {_family("", one.path): one.errors for one in self.routes if one.errors is not None}
        self._families: dict[tuple[str, str], list[Route]] = {}
        for route in sorted(self.routes, key=lambda one: -len(_PLACEHOLDER.sub("", one.path))):  # the most specific
            family = self._families.setdefault(_family(route.method, route.path), [])
            if any(_PLACEHOLDER.sub("{}", one.path) == _PLACEHOLDER.sub("{}", route.path) for one in family):
                raise ValueError(f"{route.line} is declared twice")
            family.append(route)
        self._without_placeholders = {(one.method, one.path): one for one in self.routes if not one.placeholders}

    def find(self, method: str, path: str) -> Route | None:
        """The route that answers, if there is one."""
        if (route := self._without_placeholders.get((method, path))) is not None:
            return route
        for route in self._families.get(_family(method, path), ()):
            if route.pattern.fullmatch(path):
                return route
        return None

    def nearest(self, method: str, path: str) -> Route | None:
        """The route whose scope and limits apply: its own, or the most general of its method and first segment.

        So a caller who mistypes the rest of a path is told 404, and not that it lacks a scope.
        """
        return self.find(method, path) or next(reversed(self._families.get(_family(method, path), ())), None)

    def shaped(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        """The response; if it is an error, in the shape of the protocol at the request's path."""
        shape = self._shapes.get(_family("", request.path)) if response.status >= 400 else None
        return response if shape is None else replace(response, body=shape.body(response))

    def no_such_page(self, path: str = "") -> str:
        """The message for an unknown path. Clients recognize its first words."""
        if (shape := self._shapes.get(_family("", path))) is not None and shape.hint:
            return f"no such page; {shape.hint}"
        paths: dict[str, list[str]] = {}
        for route in self.routes:
            if route.is_listed:
                paths.setdefault(route.method, []).append(route.shown_path)
        return "no such page; there are " + "; ".join(f"{method} {', '.join(paths[method])}" for method in paths)


def _family(method: str, path: str) -> tuple[str, str]:
    return method, path.removeprefix("/").partition("/")[0]

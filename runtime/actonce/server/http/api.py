"""The HTTP API on a replica's port. It runs on the engine thread, so it answers even while handlers block."""

from __future__ import annotations

import json
import math
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import unquote

import anyio

from actonce.client.refusals import error_of
from actonce.client.session import RouteCall
from actonce.core.auth.signatures import SignatureInvalid
from actonce.core.errors import ActonceError, NotSettled, UnknownKind
from actonce.core.http_protocol import HEALTH_PATHS, JSON
from actonce.engine.engine import Engine
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.turn_share import admission
from actonce.server.http.access import ANYBODY, OWNER, SAFE_METHODS, Access, Caller, has_conversation_token
from actonce.server.http.allowances import Allowance, Allowances
from actonce.server.http.bodies import convert_body, read_body
from actonce.server.http.budget import READ_COPIES, Budget, Reservation, body_cost
from actonce.server.http.call import Call, wait_for_reply
from actonce.server.http.cut_off import break_off_if_cut_off
from actonce.server.http.drain import OpenAnswers
from actonce.server.http.forwarding import answer_in_cell
from actonce.server.http.msgpack_body import sends_msgpack
from actonce.server.http.outcome_waits import OutcomeWaits
from actonce.server.http.places import enter_place
from actonce.server.http.reach import check_reach, for_end_user
from actonce.server.http.responses import Refused, Unencoded, error_response, json_response, response_to, uncached
from actonce.server.http.route import Exempt, Route, RouteTable
from actonce.server.http.routes import load_table
from actonce.server.http.streams import EventStreams
from actonce.server.http.uploads import Upload, Uploads
from actonce.server.http.visit import Visit
from actonce.server.http.webhooks import may_be_ssl_check
from actonce.server.large_values import LargeValues
from actonce.tasks.replication.minority import CutOff
from actonce_crdt import BlobRef
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest, HttpResponse

TABLE = load_table()
STRAIN_WAIT_S = 1.0
"""How long a write waits for peers to catch up. A client tries another replica after twice that."""
STRAIN_POLL_S = 0.02


class HttpApi:
    """Answers plain HTTP requests for one engine: admits the caller, checks the body, and calls the route's handler."""

    def __init__(
        self, engine: Engine, secret: bytes | None = None, *, threads: bool = False, table: RouteTable = TABLE
    ) -> None:
        """With `threads`, large values are parsed and encoded off the engine thread."""
        self._table = table
        self._held_writes = anyio.Lock()
        self._values = LargeValues(self._load_blob, threads=threads)
        self._queries = Queries(engine)
        self._commands = Commands(engine)
        self._streams = EventStreams(self._commands, self._values)
        self._allowances = Allowances(self._queries.settings(), self._queries.now)
        self.open_answers = OpenAnswers(self._queries)
        self.access = Access(self._queries, self._commands, secret, table)
        self.budget = Budget(self._queries.settings().request_memory_bytes_max)
        self.uploads = Uploads(self.access, table, self._allowances, self.budget, self._queries.settings())
        self.outcome_waits = OutcomeWaits(self.budget, self._route)

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        origins = self.access.origins
        memory = request.reader.reservation if isinstance(request.reader, Upload) else Reservation(self.budget)
        try:
            response = origins.preflight(request) or uncached(await self._route(request, memory))
            return await memory.until_sent(request, origins.share(request, response))
        except BaseException:
            memory.close()
            raise

    async def _route(self, request: HttpRequest, memory: Reservation) -> HttpResponse:
        route = self._table.find("GET" if request.path in HEALTH_PATHS else request.method, request.path)
        if route is not None and route.holds_drain:
            respond = partial(self._answer_or_forward, request, route, memory)
            return await self.open_answers.send(respond, partial(self._refuse, request))
        return await self._answer_or_forward(request, route, memory)

    async def _answer_or_forward(self, request: HttpRequest, route: Route | None, memory: Reservation) -> HttpResponse:
        visit = Visit(self._queries)

        async def here() -> HttpResponse:
            return self._table.shaped(request, await self._answer(request, route, visit, memory))

        if route is None or not visit.slots.cell:
            response = await here()
        else:
            refuse = partial(self._refuse, request)
            response = await answer_in_cell(visit, request, memory, here=here, refuse=refuse, errors=route.errors)
        if visit.outcome_wait_s is None or response.status not in (200, 202):
            return response
        # The visit is over, so a split during the wait can neither repeat the submission nor refuse it.
        return await self.outcome_waits.add_outcome(request, response, memory, wait_s=visit.outcome_wait_s)

    def _refuse(self, request: HttpRequest, error: ActonceError) -> HttpResponse:
        refusal = response_to(error)
        return self._table.shaped(request, for_end_user(refusal) if has_conversation_token(request) else refusal)

    async def _answer(
        self, request: HttpRequest, route: Route | None, visit: Visit, memory: Reservation
    ) -> HttpResponse:
        if request.method == "POST" and self._queries.is_strained():
            await self._let_peers_catch_up()  # first, since a token may be revoked meanwhile
        caller = ANYBODY if route is not None and route.is_open else await self._authorize(request)
        if isinstance(caller, HttpResponse):
            return caller
        memory.user = memory.user or caller.account
        response = await self._dispatch(request, route, caller, visit, memory)
        return response if caller.grant is None else for_end_user(response)

    async def _dispatch(
        self, request: HttpRequest, route: Route | None, caller: Caller, visit: Visit, memory: Reservation
    ) -> HttpResponse:
        is_write = request.method == "POST" if route is None else route.method not in SAFE_METHODS
        if is_write and (refusal := self._refuse_write(request)) is not None:
            return refusal
        if route is None:
            return error_response(404, self._table.no_such_page(request.path))
        allowance = Allowance(self._allowances, caller.grant)
        call = self._call(request, route, caller, allowance, visit, memory)
        respond = partial(self._handle_within, call, memory)
        try:
            if request.method == "GET" or route.reach is not None or route.managed_reach is not None:
                return await allowance.during(self.access.while_valid(caller, respond, route.errors))
            return await respond()
        except ActonceError as error:
            return response_to(error)

    async def _let_peers_catch_up(self) -> None:
        """The held writes go on one in each turn, so that they do not strain the peers again."""
        until = anyio.current_time() + STRAIN_WAIT_S
        async with self._held_writes:
            while self._queries.is_strained() and anyio.current_time() < until:  # noqa: ASYNC110
                await anyio.sleep(STRAIN_POLL_S)

    async def _authorize(self, request: HttpRequest) -> Caller | HttpResponse:
        """The caller, or the refusal of a request without the right token or signature."""
        caller = self.access.admit(request)
        hook = self.access.webhook_of(request)
        if isinstance(caller, HttpResponse) or hook is None or hook.verifier is None or request.method != "POST":
            return caller
        verify = partial(hook.verifier.verify, request.headers, request.body, wall_s=self._queries.wall())
        try:
            await self._values.run(len(request.body), verify)
        except SignatureInvalid as error:
            if may_be_ssl_check(hook, request.headers) and b"ssl_check=1" in request.body.split(b"&"):
                return HttpResponse(200)
            return error_response(401, str(error))
        return caller

    def _refuse_write(self, request: HttpRequest) -> HttpResponse | None:
        if (not_a_member := self._queries.write_refusal()) is not None:
            return response_to(not_a_member, 409)
        if request.method != "POST":
            return None
        route = self._table.nearest(request.method, request.path)
        if len(request.body) > HTTP_BODY_BYTES_MAX and not (route is not None and route.large_body):
            return error_response(413, f"the body of this request has at most {HTTP_BODY_BYTES_MAX:,} bytes")
        is_known = request.headers.get("content-type", "").lower().startswith(JSON) or sends_msgpack(request)
        if not is_known and not (route is not None and route.body is bytes):
            return error_response(415, "send Content-Type: application/json")  # which keeps browsers out
        return None

    async def _handle_within(self, call: Call, memory: Reservation) -> HttpResponse:
        """Handle a request within the budget. A listing's size is known only when it is built, so it may be twice."""
        try:
            await memory.resize(body_cost(len(call.request.body)))
            response = await self._handle(call)
            size = len(response.body)
            if call.route.method != "GET" or size <= memory.size or self.budget.try_resize(memory, size):
                return response
            del response
            await memory.resize(size)
            return await self._handle(call)
        except Refused as error:
            return error_response(error.status, str(error), error.headers)

    async def _handle(self, call: Call) -> HttpResponse:
        request, route = call.request, call.route
        arguments = route.path_arguments(request.path)
        if route.body is bytes:
            arguments["body"] = request.body
        elif route.body is not None:
            arguments["body"] = await call.work_on_body(partial(read_body, request, route))
        await enter_place(call, arguments)
        check_reach(call, arguments)
        answer = await _run_handler(call, arguments)
        if not isinstance(answer, HttpResponse):
            return json_response(200, answer)
        return break_off_if_cut_off(answer, route.errors) if route.holds_drain else answer

    async def answer_locally(self, asked: RouteCall) -> Any:
        """Answer the program that embeds this replica. It has all rights, and no value is encoded on the way.

        Raises:
            ActonceError: the route refused it.
            Elsewhere: another cell must answer.
        """
        request = HttpRequest(asked.method, unquote(asked.path), asked.query, asked.headers, b"", loopback=True)
        route = self._table.find(request.method, request.path)
        assert route is not None, f"no route for {request.method} {request.path}"
        visit = Visit(self._queries)
        call = replace(self._call(request, route, OWNER, Allowance(self._allowances, None), visit), is_local=True)
        arguments = route.path_arguments(request.path)
        if route.body is not None:
            arguments["body"] = convert_body(asked.fields or {}, route, asked.invalid)

        async def attempt() -> object:
            await enter_place(call, arguments)
            return await _run_handler(call, arguments)

        try:
            answer = await visit.run(attempt)
        except Refused as error:
            answer = error_response(error.status, str(error))
        if not isinstance(answer, HttpResponse):
            return answer
        value = answer.value if isinstance(answer, Unencoded) else json.loads(answer.body)
        if answer.status >= 400 and answer.status not in asked.allowed:
            raise error_of(answer.status, answer.headers, value, value["error"])
        return value

    def _call(
        self,
        request: HttpRequest,
        route: Route,
        caller: Caller,
        allowance: Allowance,
        visit: Visit,
        memory: Reservation | None = None,
    ) -> Call:
        values = self._values if caller.grant is None else self._values.for_user(caller.grant.conversation)
        return Call(
            request=request,
            caller=caller,
            allowance=allowance,
            route=route,
            table=self._table,
            queries=self._queries,
            commands=self._commands,
            values=values if memory is None else values.reserving(lambda size: memory.take(size * READ_COPIES)),
            access=self.access,
            streams=self._streams,
            visit=visit,
        )

    async def _load_blob(self, ref: BlobRef, fetch: bool) -> bytes | ActonceError:
        load = partial(self._commands.load_blob, ref, fetch=fetch)
        answer: bytes | ActonceError = await wait_for_reply(load, math.inf, cancellable=True)
        return answer


async def _run_handler(call: Call, arguments: dict[str, Any]) -> object:
    """Run the route's handler, and have a write confirmed as `Route.guard` says."""
    route = call.route
    if route.method in SAFE_METHODS:
        await admission()  # even a short read takes long if a thousand arrive together
    try:
        if route.method in SAFE_METHODS or isinstance(route.guard, Exempt):
            return await route.handler(call, **arguments)
        guard = call.queries.strict_guard() if route.guard is None else route.guard(call, **arguments)
        async with call.confirming(guard, invites_repeat=bool(route.repeatable)):
            return await route.handler(call, **arguments)
    except UnknownKind:
        call.require_code()
        raise
    except NotSettled as error:
        if type(error) in (NotSettled, CutOff):  # its other subclasses have causes of their own
            why = "; ".join(filter(None, [str(error), call.visit.advice]))
            raise type(error)(call.with_ways_on(why)) from None
        raise

"""Health checks, reports on the mesh, the dashboard's files and the description of this API."""

from typing import Any, NotRequired, TypedDict

from actonce.core.auth.tokens import Scope
from actonce.core.http_protocol import JSON
from actonce.facade.status.activity import Activity
from actonce.facade.status.results import QuotaReport, Status
from actonce.facade.status.steps import paced
from actonce.server.http import metrics, openapi, ui
from actonce.server.http.access import Caller
from actonce.server.http.call import Call
from actonce.server.http.pages import LIMIT, read_limit
from actonce.server.http.places import this_cell
from actonce.server.http.responses import json_response
from actonce.server.http.route import NO_TOKEN, WITH_MSGPACK, Answer, Parameter, Route
from actonce_transports import HttpResponse


class Health(TypedDict):
    """`degraded` is present on the minority side of a partition."""

    ok: bool
    degraded: NotRequired[list[str]]


@Route("GET /healthz", scope=Scope.READ, place=this_cell, answer="It runs.", is_open=True)
async def check_health(call: Call) -> Health:
    """Check that the replica runs."""
    health = Health(ok=call.queries.is_alive())
    if facts := call.queries.minority():
        health["degraded"] = facts
    return health


class Readiness(TypedDict):
    """`degraded` holds the health warnings, for callers who may read them. With `acting`, only guarded tasks wait."""

    ready: bool
    acting: NotRequired[bool]
    degraded: NotRequired[list[str]]


@Route(
    "GET /readyz",
    scope=Scope.READ,
    place=this_cell,
    answer={200: Answer("It is ready.", Readiness), 503: Answer("It is not.", Readiness)},
    while_catching_up=True,
    is_open=True,
)
async def check_readiness(call: Call) -> HttpResponse:
    """Check that the replica takes work."""
    readiness = Readiness(ready=call.queries.is_ready())
    if not readiness["ready"] and call.queries.is_acting():
        readiness["acting"] = True
    if isinstance(call.access.admit(call.request), Caller):  # warnings quote errors, whose URLs may hold tokens
        readiness["degraded"] = list(map(str, await paced(call.queries.read_problems())))
    return json_response(200 if readiness["ready"] else 503, readiness)


@Route(
    "GET /status",
    scope=Scope.READ,
    place=this_cell,
    answer="The mesh, as this replica sees it.",
    while_catching_up=True,
)
async def get_status(call: Call) -> Status:
    """Get replicas, counts and health warnings."""
    return await call.values.fill_in(await paced(call.queries.read_status()))


@Route("GET /activity", scope=Scope.READ, place=this_cell, answer="The last five minutes.")
async def get_activity(call: Call) -> Activity:
    """Get recent throughput, and what needs an operator."""
    return await paced(call.queries.activity())


@Route(
    "GET /metrics",
    scope=Scope.READ,
    place=this_cell,
    answer={200: Answer("The text exposition format.", str, ("text/plain",))},
    while_catching_up=True,
)
async def get_metrics(call: Call) -> HttpResponse:
    """Get Prometheus metrics."""
    text = await paced(metrics.metrics(call.queries))
    return HttpResponse(200, text.encode(), {"Content-Type": metrics.CONTENT_TYPE})


@Route("GET /quota", scope=Scope.READ, place=this_cell, answer="All quotas.")
async def get_quotas(call: Call) -> QuotaReport:
    """Get quota limits, usage and permit holders."""
    return call.queries.quotas()


@Route(
    "GET /report",
    scope=Scope.READ,
    place=this_cell,
    answer={200: Answer("The report.", dict[str, Any], WITH_MSGPACK)},
    parameters=(Parameter("limit", "The most archived tasks to examine.", LIMIT.type),),
)
async def get_partition_report(call: Call) -> HttpResponse:
    """Get duplicates and conflicts after a partition."""
    limit = read_limit(call) if "limit" in call.query else None
    return await call.report(await paced(call.queries.report(limit=limit)))


@Route("GET /openapi.json", scope=NO_TOKEN, place=this_cell, answer={200: Answer("OpenAPI 3.1.", dict[str, Any])})
async def get_description(call: Call) -> HttpResponse:
    """Get this description."""
    return HttpResponse(200, openapi.encoded(call.table), {"content-type": JSON})


@Route("GET /ui", scope=NO_TOKEN, place=this_cell, answer={}, is_open=True)
async def open_dashboard(call: Call) -> HttpResponse:
    """Open the dashboard: a redirect (308) to `/ui/`, below which are its static files."""
    return ui.respond(call.request)


@Route("GET /ui/{file}", scope=NO_TOKEN, place=this_cell, answer={}, is_open=True, is_listed=False)
async def get_dashboard_file(call: Call, file: str) -> HttpResponse:
    return ui.respond(call.request)

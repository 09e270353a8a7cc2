"""Routes by which clients and cells find a task's cell, and share tokens."""

from typing import Any

from msgspec import Struct, to_builtins

from actonce.core.auth.tokens import Scope
from actonce.core.errors import NotSettled
from actonce.features.tokens.service import NewToken
from actonce.server.http.all_cells import TaskPlace, place_of
from actonce.server.http.call import Call
from actonce.server.http.places import this_cell
from actonce.server.http.route import Exempt, Route
from actonce.server.http.routes.tokens import store_token


@Route("GET /cells/layout", scope=(Scope.READ, Scope.SUBMIT), place=this_cell, answer={}, is_listed=False)
async def get_layout(call: Call) -> dict[str, Any]:
    return {"layout": to_builtins(call.visit.slots.layout)}


@Route("GET /cells/tasks/{task}", scope=Scope.ADMIN, place=this_cell, answer={}, is_listed=False)
async def find_task(call: Call, task: str) -> TaskPlace:
    if not call.queries.has_caught_up():
        raise NotSettled("this replica has not caught up")
    return place_of(call.queries, task)


class SharedToken(Struct):
    """A token that another cell has made."""

    token: NewToken


@Route("POST /cells/tokens", scope=Scope.ADMIN, guard=Exempt.OUTAGE, place=this_cell, answer={}, is_listed=False)
async def share_token(call: Call, body: SharedToken) -> dict[str, object]:
    return await store_token(call, body.token)

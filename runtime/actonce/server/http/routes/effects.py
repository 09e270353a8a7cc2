"""Routes that list effects, and resolve those in doubt."""

from functools import partial
from typing import Annotated, Any, Literal, TypedDict

import anyio
from msgspec import UNSET, Meta, Struct

from actonce.core.auth.tokens import Scope
from actonce.core.errors import PayloadInvalid
from actonce.core.http_protocol import JSON
from actonce.core.values.payloads import pack_payload
from actonce.facade.status.results import PostRow
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.states import EFFECT_STATES
from actonce.features.effects.supplied import is_result_given
from actonce.rows import DoubtRow
from actonce.server.http.all_cells import place_of
from actonce.server.http.bodies import one_of
from actonce.server.http.call import Call
from actonce.server.http.pages import CURSOR, LIMIT, answer_page, filters, page_of, read_limit, read_selection
from actonce.server.http.places import this_cell
from actonce.server.http.route import Parameter, Route
from actonce.server.http.routes.tasks import guard_of_task
from actonce_transports import HttpResponse

CHECK_S = 5.0
"""How long an answer waits for the handler to check its result. A later rejection leaves the effect in doubt."""
CHECK_POLL_S = 0.05

EffectPath = Annotated[str, Meta(description="The id of an effect, percent-encoded.", examples=["reply/m-1/#1"])]
Flag = Annotated[str, one_of("0", "1")]


@Route("GET /posts", scope=Scope.READ, place=this_cell, answer=page_of(PostRow), parameters=filters(EFFECT_STATES))
async def list_effects(call: Call) -> HttpResponse:
    """List effects."""
    return await answer_page(call, call.queries.posts(read_selection(call, EFFECT_STATES)))


@Route(
    "GET /doubts",
    scope=Scope.READ,
    place=this_cell,
    answer=page_of(DoubtRow),
    parameters=(
        Parameter("all", "Include resolved ones.", Flag),
        Parameter("skipped", "List unresolved skipped effects instead.", Flag),
        Parameter("kind", "Only the effects of tasks of this kind."),
        Parameter("search", "Only the effects of tasks whose id or key starts with this text, in the same case."),
        LIMIT,
        CURSOR,
    ),
)
async def list_doubts(call: Call) -> HttpResponse:
    """List in-doubt effects. The open ones come first, ordered by their ids."""
    cursor = Cursor.decode(call.query["cursor"]) if "cursor" in call.query else None
    kind = call.query.get("kind") or None
    selection = Selection(limit=read_limit(call), cursor=cursor, kind=kind, search=call.query.get("search", ""))
    if call.query.get("skipped", "0") not in ("", "0"):
        return await answer_page(call, call.queries.skipped(selection))
    resolved = call.query.get("all", "0") not in ("", "0")
    return await answer_page(call, call.queries.doubts(selection, resolved=resolved))


class Resolution(Struct):
    """An operator's answer about an in-doubt or skipped effect. With `posted`, the handler gets `result`, even null.

    Give the `round` of the row that you have checked. The answer is then refused if the effect was sent again since.
    """

    answer: Literal["posted", "resend", "skip"]
    result: Any = UNSET
    round: int | None = None


class Resolved(TypedDict):
    """The recorded resolution."""

    effect: str
    answer: str


async def _of_effect(call: Call, effect: str, **_: object) -> None:
    """Its id begins with that of its task, and comes from this cell's listing."""
    task = effect
    while task := task.rpartition("/")[0]:
        if isinstance(slot := place_of(call.queries, task)["place"], int):
            call.visit.enter(slot)
            return


@Route(
    "POST /doubts/{effect}",
    scope=Scope.ADMIN,
    guard=lambda call, effect, body: guard_of_task(call, effect),
    place=_of_effect,
    answer="The resolution is stored, and counts.",
    timed_out="this answer was not confirmed by all replicas",
    on_timeout="see in `actonce doubts list --all` whether it counts",
    body_types=(JSON,),
)
async def resolve_doubt(call: Call, effect: EffectPath, body: Resolution) -> Resolved:
    """Resolve an in-doubt or skipped effect."""
    result = None
    if is_result_given(body.answer, body.result):
        if body.answer != "posted":
            raise PayloadInvalid('only an effect that has happened has a result: answer "posted", or give no result')
        result = await call.work_on_body(partial(pack_payload, "the result", body.result))
    resolve = partial(call.commands.resolve_doubt, effect, body.answer, result=result, seen_round=body.round)
    answer: str = await call.command(resolve)
    with anyio.move_on_after(CHECK_S):
        while result is not None and call.queries.is_result_unchecked(effect):  # noqa: ASYNC110
            await anyio.sleep(CHECK_POLL_S)
    return Resolved(effect=effect, answer=answer)

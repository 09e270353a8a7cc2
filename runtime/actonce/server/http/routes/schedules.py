"""Routes for schedules made at run time. Names travel in bodies, so that no proxy logs a user's text."""

import sys
from functools import partial
from typing import Annotated, Any, TypedDict

from msgspec import Meta, Struct

from actonce.core.auth.tokens import Scope
from actonce.facade.status.steps import paced
from actonce.features.schedules.definitions import PAYLOAD_BYTES_MAX, Arguments, read_conversation
from actonce.model.schedule import Missed, Overlap
from actonce.rows import ListedSchedule, Scheduled
from actonce.server.http.all_cells import merged_page
from actonce.server.http.bodies import Duration, Time, shown_as
from actonce.server.http.call import Call
from actonce.server.http.msgpack_body import with_type_notes
from actonce.server.http.pages import LIMIT, read_limit
from actonce.server.http.places import by_filter
from actonce.server.http.route import WITH_MSGPACK, Answer, Parameter, Route
from actonce.server.http.routes.tasks import TypeNotes
from actonce_transports import HttpResponse

CHANGED = "Every member has read the change."


class ScheduleName(Struct, forbid_unknown_fields=True, kw_only=True):
    """A schedule of a conversation, or without one of the agent."""

    name: Annotated[Any, shown_as(str, examples=["standup"])]
    conversation: Annotated[Any, shown_as(str, description="KIND/KEY.", examples=["chat/ada"])] = None


class NewSchedule(ScheduleName, kw_only=True):
    """A schedule, with exactly one of `cron`, `every` and `at`."""

    kind: Annotated[str, Meta(examples=["reply"])]
    payload: Any = None
    cron: Annotated[Any, shown_as(str, examples=["0 9 * * mon"])] = None
    every: Duration = None
    at: Time = None
    tz: Annotated[Any, shown_as(str, examples=["Europe/Berlin"])] = None
    missed: Annotated[Any, shown_as(Missed)] = None
    overlap: Annotated[Any, shown_as(Overlap)] = "skip"
    notes: TypeNotes = None


class ScheduleChanged(TypedDict):
    """Whether there was such a schedule."""

    found: bool


@Route(
    "GET /schedules/created",
    scope=Scope.READ,
    place=by_filter,
    answer={200: Answer("The schedules, soonest first.", list[ListedSchedule], WITH_MSGPACK)},
    parameters=(
        Parameter("conversation", "Only those of this KIND/KEY."),
        Parameter("after", "Continue after the row with this cursor."),
        LIMIT,
    ),
)
async def list_created_schedules(call: Call) -> HttpResponse:
    """List the schedules that were made at run time."""
    query = call.query
    read = call.queries.created_schedules(query.get("conversation"), query.get("after", ""), read_limit(call))
    rows = await merged_page(call, partial(paced, read), by="cursor")
    return await call.encode(rows, size=len(rows) * PAYLOAD_BYTES_MAX)


async def _of_schedule(call: Call, body: ScheduleName) -> None:
    """Without a conversation, that is the home cell."""
    call.visit.enter_conversation(read_conversation(body.conversation))


def _guard_of_schedule(call: Call, body: ScheduleName) -> str:
    """Return the guard of the kind that the schedule submits."""
    kind = body.kind if isinstance(body, NewSchedule) else call.queries.scheduled_kind(body.conversation, body.name)
    return call.queries.strict_guard(kind)


@Route(
    "POST /schedules",
    scope=Scope.ADMIN,
    guard=_guard_of_schedule,
    place=_of_schedule,
    answer={200: Answer(CHANGED, Scheduled, WITH_MSGPACK)},
)
async def create_schedule(call: Call, body: NewSchedule) -> HttpResponse:
    """Create or replace a schedule."""
    call.require_code()
    payload = body.payload
    if body.notes is not None:
        payload = await call.work_on_body(
            partial(with_type_notes, "the payload", payload, body.notes, is_trusted=call.is_admin)
        )
    given = Arguments(
        name=body.name,
        kind=body.kind,
        payload=payload,
        cron=body.cron,
        every=body.every,
        at=body.at,
        tz=body.tz,
        missed=body.missed,
        overlap=body.overlap,
    )
    define = partial(call.queries.define_schedule, given, body.conversation)
    definition = await call.values.run(sys.maxsize, define)  # the payload's validators are users' code: in a thread
    row = await call.command(partial(call.commands.schedule, body.conversation, definition))
    return await call.encode(row, size=len(definition.payload))


@Route(
    "POST /schedules/pause",
    scope=Scope.ADMIN,
    guard=_guard_of_schedule,
    place=_of_schedule,
    repeatable=True,
    answer=CHANGED,
)
async def pause_schedule(call: Call, body: ScheduleName) -> ScheduleChanged:
    """Pause a schedule."""
    pause = partial(call.commands.pause_schedule, body.conversation, body.name, paused=True)
    return ScheduleChanged(found=await call.command(pause))


@Route(
    "POST /schedules/resume",
    scope=Scope.ADMIN,
    guard=_guard_of_schedule,
    place=_of_schedule,
    repeatable=True,
    answer=CHANGED,
)
async def resume_schedule(call: Call, body: ScheduleName) -> ScheduleChanged:
    """Resume a schedule."""
    resume = partial(call.commands.pause_schedule, body.conversation, body.name, paused=False)
    return ScheduleChanged(found=await call.command(resume))


@Route("POST /schedules/delete", scope=Scope.ADMIN, guard=_guard_of_schedule, place=_of_schedule, answer=CHANGED)
async def delete_schedule(call: Call, body: ScheduleName) -> ScheduleChanged:
    """Delete a schedule, and end its unfinished occurrences."""
    return ScheduleChanged(found=await call.command(partial(call.commands.unschedule, body.conversation, body.name)))

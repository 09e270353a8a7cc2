"""The route that calls a task, and awaits its answer."""

from functools import partial
from typing import Annotated, Any, TypedDict

import anyio
from msgspec import Meta, Struct

from actonce.core.auth.tokens import Scope
from actonce.core.errors import ActonceError, CallRefused, raise_if_error
from actonce.core.values.exact.notes import only_leaves
from actonce.core.values.payloads import pack_payload
from actonce.features.waits.calls import CallReply
from actonce.server.http.bodies import Duration, TaskId
from actonce.server.http.call import Call
from actonce.server.http.msgpack_body import accepts_msgpack, with_type_notes
from actonce.server.http.places import of_task
from actonce.server.http.responses import CROWDED, Error, Refused
from actonce.server.http.route import WITH_MSGPACK, Answer, Route
from actonce.server.http.routes.tasks import KEY, TypeNotes, guard_of_task, read_wait_s
from actonce_crdt import parse_ref, type_notes_of, unpack_value
from actonce_transports import HttpResponse

WAIT_S = 10


class TaskCall(Struct, forbid_unknown_fields=True):
    """A call for a task. Repeat it with the same key until it is answered.

    `wait` is how long this request waits for the answer: 10 seconds by default, and at most a minute.
    """

    task: TaskId
    name: Annotated[str, Meta(examples=["add"])]
    key: Annotated[str | int, KEY]
    value: Any = None
    wait: Duration = None
    notes: TypeNotes = None


class CallOutcome(TypedDict):
    """Unless `answered` is true, the wait is over and the call is still open. It is not withdrawn."""

    task: TaskId
    answered: bool
    result: Any


@Route(
    "POST /call",
    scope=Scope.SUBMIT,
    guard=lambda call, body: guard_of_task(call, body.task),
    place=lambda call, body: of_task(call, body.task),
    repeatable=True,
    answer={
        200: Answer("The call is stored, and this is its answer if there is one yet.", CallOutcome, WITH_MSGPACK),
        409: Answer("The handler has refused it (CallRefused), or the task has ended (WrongState).", Error),
        422: Answer("The key was used with another value.", Error),
    },
    on_timeout="call again, same key",
    large_body=True,
)
async def call_task(call: Call, body: TaskCall) -> HttpResponse:
    """Call a task, and await its answer."""
    wait_s = read_wait_s(str(WAIT_S if body.wait is None else body.wait))
    if wait_s and call.request.crowded:
        raise Refused(503, CROWDED)
    until = anyio.current_time() + wait_s
    sent = await call.work_on_body(
        partial(with_type_notes, "the value", body.value, body.notes, is_trusted=call.is_admin)
    )
    value = await call.work_on_body(partial(pack_payload, "the value", sent, fits=None))
    await call.command(partial(call.commands.call, task=body.task, name=body.name, value=value, key=body.key))
    reply = await _await_reply(call, body, until)
    if reply is None:
        return await call.encode(CallOutcome(task=body.task, answered=False, result=None), size=0)
    result, leaves = await call.values.read(reply.stored, _with_leaves)
    if reply.is_refusal:
        raise CallRefused(result)
    ref = parse_ref(reply.stored)
    outcome: dict[str, object] = {**CallOutcome(task=body.task, answered=True, result=result)}
    if leaves and (call.is_local or accepts_msgpack(call.request)):
        outcome["notes"] = leaves
    return await call.encode(outcome, size=ref.size if ref else 0)


def _with_leaves(packed: bytes) -> tuple[Any, bytes]:
    return unpack_value(packed), only_leaves(type_notes_of(packed))


async def _await_reply(call: Call, body: TaskCall, until: float) -> CallReply | None:
    """The handler's reply, or None if there is none by this time."""
    outcomes: list[CallReply | ActonceError] = []
    has_outcome = anyio.Event()

    def on_outcome(outcome: CallReply | ActonceError) -> None:
        outcomes.append(outcome)
        has_outcome.set()

    stop_waiting = call.commands.await_reply(on_outcome, task=body.task, name=body.name, key=body.key)
    if stop_waiting is None:  # the outcome is known, and only the disk and a peer are left to wait for
        until = anyio.current_time() + call.queries.submit_timeout_s()
    try:
        with anyio.CancelScope(deadline=until):
            await has_outcome.wait()
    finally:
        if stop_waiting is not None:
            stop_waiting()
    return raise_if_error(outcomes[0]) if outcomes else None

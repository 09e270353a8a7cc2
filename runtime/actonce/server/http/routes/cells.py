"""The steps of `actonce cells split`."""

from functools import partial

from msgspec import MsgspecError, Struct, msgpack

from actonce.core.auth.tokens import Scope
from actonce.core.errors import PayloadInvalid
from actonce.features.cells.messages import Request
from actonce.server.http.call import Call
from actonce.server.http.msgpack_body import msgpack_response
from actonce.server.http.route import Route
from actonce_transports import HttpResponse


class SplitStep(Struct):
    """A request of `features/cells/messages.py`, in msgpack."""

    data: bytes


@Route("POST /cells/split", Scope.ADMIN, {}, large_body=True, is_listed=False)
async def split_step(call: Call, body: SplitStep) -> HttpResponse:
    """Do this replica's part in a step of a split."""
    try:
        request = msgpack.decode(body.data, type=Request)
    except (MsgspecError, ValueError, RecursionError) as error:
        raise PayloadInvalid(f"this is no step of a split: {error}") from None
    answer = await call.command(partial(call.commands.split_step, request))
    return msgpack_response(200, {"data": msgpack.encode(answer)})

"""The calls that the handlers and sources of other cells make."""

from functools import partial

from msgspec import Struct, msgpack

from actonce.core.auth.tokens import Scope
from actonce.core.http_protocol import MSGPACK
from actonce.server.http.call import Call
from actonce.server.http.places import this_cell
from actonce.server.http.route import Exempt, Route
from actonce_transports import HttpResponse


class RelayRequest(Struct):
    """See `features/cells/relay.py`."""

    name: str
    slot: int
    data: bytes


@Route(
    "POST /cells/relay", Scope.ADMIN, {}, large_body=True, is_listed=False, guard=Exempt.BETWEEN_CELLS, place=this_cell
)
async def relay(call: Call, body: RelayRequest) -> HttpResponse:
    """Run a function for one of this cell's slots."""
    data = await call.command(partial(call.commands.relay, body.name, body.slot, body.data))
    return HttpResponse(200, msgpack.encode({"data": data}), {"content-type": MSGPACK})

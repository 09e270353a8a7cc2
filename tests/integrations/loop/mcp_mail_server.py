"""A mail server of the Python SDK: `python mcp_mail_server.py PORT`, or without a port for stdio.

It appends each call to the file "seen". While the file "die in NAME" exists, that tool removes it, acts and then dies.
With sessions, its streams are resumable.
"""

import os
import signal
import sys
from itertools import count
from pathlib import Path

import anyio
import uvicorn
from mcp.server.mcpserver import Context, MCPServer
from mcp.server.streamable_http import EventStore
from mcp.shared.message import ServerMessageMetadata
from mcp.types import EmptyResult, PingRequest

server = MCPServer("mail", log_level="ERROR")


class NumberedEvents(EventStore):
    """The ids make a client try to resume. Nothing outlives the process, so there is nothing to replay."""

    numbers = count(1)

    async def store_event(self, stream_id, message):
        return str(next(self.numbers))

    async def replay_events_after(self, last_event_id, send_callback):
        return None


def note(name):
    """Return whether the process must die."""
    with Path("seen").open("a") as file:
        print(name, file=file)
    order = Path(f"die in {name}")
    is_ordered = order.exists()
    order.unlink(missing_ok=True)
    return is_ordered


async def serve(context, name):
    if note(name):
        with anyio.move_on_after(60):
            if context.request_context.protocol_version < "2026":
                # The answer shows that the client has read the start of this call's stream.
                in_stream = ServerMessageMetadata(related_request_id=context.request_context.request_id)
                await context.session.send_request(PingRequest(), EmptyResult, metadata=in_stream)
        os.kill(os.getpid(), signal.SIGKILL)


@server.tool()
async def search(context: Context) -> str:
    await serve(context, "search")
    return "ada@example.com"


@server.tool()
async def send_mail(context: Context) -> str:
    await serve(context, "send_mail")
    return "Sent."


if __name__ == "__main__":
    if sys.argv[1:]:
        app = server.streamable_http_app(event_store=NumberedEvents(), retry_interval=50)
        uvicorn.run(app, port=int(sys.argv[1]), log_level="error")
    else:
        Path("pid").write_text(str(os.getpid()))
        server.run()

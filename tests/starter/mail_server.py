"""An MCP server that appends each mail to the file "sent" in its working directory. It serves stdio if it is run."""

import os
from pathlib import Path

from mcp.server.mcpserver import Context, MCPServer
from mcp.server.mcpserver.exceptions import ToolError

server = MCPServer("mail")


@server.tool()
async def send_mail(context: Context, to: str, urgent: bool = False) -> str:
    """Send a mail."""
    with Path("sent").open("a") as file:  # noqa: ASYNC230
        print(to, context.request_context.meta["actonce/idempotency-key"], file=file)
    if to == "full":
        raise ToolError("the copy was not saved")
    if to == "fatal":
        os._exit(1)
    return "Sent."


@server.tool()
def search(name: str) -> str:
    """Find an address."""
    if name == "nobody":
        raise ToolError("no such person")
    if name == "fatal" and not Path("died").exists():
        Path("died").touch()
        os._exit(1)
    return f"{name}@example.com"


@server.tool()
def delete_all() -> None:
    """Delete every mail."""
    Path("sent").unlink()


if __name__ == "__main__":
    server.run()

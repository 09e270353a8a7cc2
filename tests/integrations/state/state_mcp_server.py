"""An MCP server on stdio, which logs its calls to the file in its argument."""

import sys

from mcp.server.mcpserver import MCPServer

server = MCPServer("stock")


@server.tool()
def stock(item: str) -> str:
    with open(sys.argv[1], "a") as log:
        print(item, file=log)
    return f"3 of {item}"


if __name__ == "__main__":
    server.run()

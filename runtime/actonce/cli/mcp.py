"""`actonce mcp`: the agent as tools of the Model Context Protocol."""

from __future__ import annotations

from pathlib import Path

import anyio
import click

from actonce.cli.credentials import given_token, token_option
from actonce.cli.failure import Failure
from actonce.cli.options import at_option, read_secret, secret_option
from actonce.cli.tls_options import client_tls_options, given_tls
from actonce.client.async_client import Client

TIMEOUT_S = 10.0
"""For a call while no replica answers: the model gets the error before its host gives up."""


@click.command(epilog="Example: actonce mcp --at 127.0.0.1:7421,127.0.0.1:7422")
@at_option
@secret_option
@token_option
@client_tls_options
@click.option("--instructions", default="", metavar="TEXT", help="Tell the model the agent's task kinds and payloads.")
@click.option("--read-only", is_flag=True, help="Leave out the tools that change something.")
@click.option(
    "--allow-approvals",
    is_flag=True,
    help="Let the model answer approvals. Use it only if a person confirms each tool call.",
)
@click.option(
    "--max-chars",
    type=click.IntRange(min=2_000),
    default=50_000,
    show_default=True,
    metavar="N",
    help="Cut longer results and memory values, to protect the model's context.",
)
def mcp(
    at: str, secret_file: Path | None, instructions: str, read_only: bool, allow_approvals: bool, max_chars: int
) -> None:
    """Serve the agent as MCP tools on stdio.

    An MCP host, such as an editor or a chat application, starts this command. Its tools are submit, result, signal,
    memory, status, schedules, schedule and change_schedule. It needs the extra "mcp".

    The server keeps no state, and fails over between the addresses in --at. If a call fails, the model gets a tool
    error with the reason. Bytes arrive as base64. In a tool's "payload" or "value", a string that holds a JSON object,
    list or null is parsed, because some hosts send those as strings. A string in "text" arrives unchanged.
    """
    try:
        from actonce.integrations.mcp import create_server
    except ImportError as error:
        raise Failure(str(error)) from error
    tls = given_tls()
    token = given_token()
    secret = read_secret(secret_file) if token is None else None

    async def serve() -> None:
        async with Client(at, secret=secret, token=token, timeout_s=TIMEOUT_S, tls=tls) as client:
            server = create_server(
                client,
                instructions=instructions,
                read_only=read_only,
                allow_approvals=allow_approvals,
                max_chars=max_chars,
            )
            await server.run_stdio_async()

    anyio.run(serve)

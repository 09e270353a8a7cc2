"""Offers the tools of an MCP server to the loop."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from actonce import ConfigError, Context, Effect, SinkUnknown, idempotency_key, needs_extra
from actonce.integrations.effects import CONFIRMED
from actonce.loop.tools import CRASHED, FinalToolError, Tool, ToolError, with_schema

_ERROR = "mcp error"
"""The key under which a result with `isError` is recorded."""


@asynccontextmanager
async def mcp_tools(
    ctx: Context, client: Any, *, effects: Sequence[str | Effect] = (), reads: Sequence[str] = ()
) -> AsyncIterator[list[Tool]]:
    """Connect to an MCP server for an `async with` block, and yield the named tools for `run_turn`.

    Args:
        client: a new `mcp.Client`, which is not connected yet.
        effects: the tools that act, each as a name or as an `Effect` of that name.
        reads: the tools that are safe to repeat.

    Raises:
        ConfigError: an argument is invalid, or the server lacks a named tool.
    """
    with needs_extra("mcp"):
        from mcp import Client

    if not isinstance(ctx, Context):
        raise ConfigError("mcp_tools takes the context of an async handler first")
    if not isinstance(client, Client):
        raise ConfigError(f"mcp_tools needs an mcp.Client, as in Client(URL), not a {type(client).__name__}")
    chosen = _by_name(effects, reads)
    try:
        async with client:
            described = await _list_tools(client)
            if missing := chosen.keys() - described.keys():
                raise ConfigError(f"the MCP server has no tools named {sorted(missing)}, only {sorted(described)}")
            yield [_tool(client, name, effect, *described[name]) for name, effect in chosen.items()]
    except ExceptionGroup as group:  # the client's task groups would hide an error such as `NonRetryable`
        error: Exception = group
        while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
        raise error from error.__cause__


def _by_name(effects: Sequence[str | Effect], reads: Sequence[str]) -> dict[str, Effect | None]:
    are_lists = not isinstance(effects, str | Effect) and not isinstance(reads, str)
    if not (are_lists and (effects or reads) and all(isinstance(name, str) for name in reads)):
        raise ConfigError('mcp_tools needs lists of names, as in effects=["send_mail"], reads=["search"]')
    declared = [one if isinstance(one, Effect) else Effect(one) for one in effects]
    chosen = dict.fromkeys(reads) | {one.name: one for one in declared}
    if len(chosen) < len(effects) + len(reads):
        raise ConfigError("mcp_tools was given a name twice: each tool is either an effect or a read")
    return chosen


async def _list_tools(client: Any) -> dict[str, tuple[str, dict[str, Any]]]:
    """Return each tool's description and schema. This is no step, so that a deploy may add or remove a server."""
    pages = [await client.list_tools()]
    while pages[-1].next_cursor:
        pages.append(await client.list_tools(cursor=pages[-1].next_cursor))
    return {one.name: (one.description or "", one.input_schema) for page in pages for one in page.tools}


def _tool(client: Any, name: str, effect: Effect | None, description: str, schema: dict[str, Any]) -> Tool:
    async def send(arguments: dict[str, Any]) -> Any:
        meta = None if effect is None else {"actonce/idempotency-key": idempotency_key()}
        result = await client.call_tool(name, arguments, meta=meta)
        parts = (getattr(one, "resource", one) for one in result.content)
        text = "\n".join(getattr(one, "text", "(a file that you cannot see)") for one in parts)
        if result.is_error and effect is not None and not effect.atomic:
            raise SinkUnknown(f"the MCP tool has failed: {text}")
        return {_ERROR: text} if result.is_error else text or result.structured_content or "(an empty result)"

    async def tool(ctx: Context, /, **arguments: Any) -> object:
        outcome = await (ctx.step(name, send, arguments) if effect is None else ctx.effect(effect, send, arguments))
        if isinstance(outcome, dict) and _ERROR in outcome:  # MCP does not say whether the tool has acted first
            raise ToolError(outcome[_ERROR]) if effect is None else FinalToolError(f"{CRASHED}\n{outcome[_ERROR]}")
        if outcome is None and effect is not None and effect.on_doubt == "skip":
            raise FinalToolError(CRASHED)
        return CONFIRMED if outcome is None else outcome

    tool.__name__ = name
    return with_schema(tool, description, schema, objection=partial(_objection, schema), is_read=effect is None)


def _objection(schema: dict[str, Any], arguments: dict[str, Any]) -> str:
    """Say what is wrong with the arguments. A server may drop an unknown one, or report a wrong one with `isError`."""
    from jsonschema.validators import validator_for
    from referencing import Registry

    names_all = "properties" in schema and schema.keys().isdisjoint(("allOf", "anyOf", "oneOf", "if", "$ref"))
    closed = {"additionalProperties": False, **schema} if names_all else schema
    validator = validator_for(schema)(closed, registry=Registry())  # the default registry would fetch a `$ref`
    return "; ".join(f"{error.json_path}: {error.message}" for error in validator.iter_errors(arguments))

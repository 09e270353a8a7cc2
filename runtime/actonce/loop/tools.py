"""Offers functions to a model. A tool takes the context, and then the arguments that the model chooses."""

import inspect
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from datetime import datetime
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from pydantic import BaseModel, PydanticUserError, TypeAdapter, ValidationError, create_model

from actonce import (
    ActonceError,
    ConfigError,
    Context,
    EffectFailed,
    MemoryInvalid,
    NonRetryable,
    QuotaError,
    Step,
    StepTimeout,
    TaskFailed,
    WaitTimeout,
    is_outage,
)
from actonce.engine.handler import adapter_api
from actonce.integrations.effects import CONFIRMED
from actonce.integrations.events import Event, as_private
from actonce.integrations.past_calls import CallLog
from actonce.loop.names import accepted_names
from actonce.loop.schemas import inline_references

Tool = Callable[..., Awaitable[object]]
"""An async function that takes the context, and then the arguments that the model chooses."""

RESULT_CHARS = 20_000
CRASHED = "The tool has failed, and may have done a part of its work. Tell the user so, and do not call it again."
NOT_DONE = "The action was refused by its service, or given up by our staff. Tell the user so, and do not try again."
NO_ANSWER = "The tool has waited for an answer, and none came in time. It has stopped there. Do not call it again."
EXPIRED = "Nobody approved this call in time."
NOT_READ = "The tool has failed, and has changed nothing."
NOT_SAVED = (
    "(Its turn has ended early, so what it wrote to the agent's memory is lost, unless a side effect came after that. "
    "All else that it did holds.)"
)
ORDINARY = (NonRetryable, QuotaError, StepTimeout, TaskFailed, WaitTimeout)  # Actonce's errors that a model may get

log = logging.getLogger("actonce.handlers")

_JSON: TypeAdapter[Any] = TypeAdapter(Any, config={"ser_json_bytes": "base64"})
running_tool: ContextVar[str] = ContextVar("actonce_tool", default="")
denials: ContextVar[list[str]] = ContextVar("actonce_denials")
"""The questions of the running tool that have got no yes."""


class ToolError(Exception):
    """Raise this in a tool that has changed nothing. The model reads its text, and may try again."""


class FinalToolError(ToolError):
    """The model reads its text, and must then answer without more tools."""


class Unanswered(FinalToolError):
    """Nobody has answered a tool's question, so the model must end its turn."""


class _Arguments(BaseModel, extra="allow"):
    """Keeps the arguments for which it has no field."""


class _Signature(NamedTuple):
    expected: type[_Arguments]
    described: dict[str, Any]
    objection: Callable[[dict[str, Any]], str]
    """Says what is wrong with the arguments for which `expected` has no field, if anything."""
    is_read: bool = False
    """The tool is known to change nothing, so its turn can wait out an outage, or go on after another error."""
    has_odd_name: bool = False
    """Some providers would refuse its name, so the model gets another."""


_signatures: WeakKeyDictionary[Tool, _Signature] = WeakKeyDictionary()


class Result(NamedTuple):
    """What the model is told of its call."""

    text: str
    failed: bool | None = False
    """None if the tool has returned after a denied approval."""
    is_last: bool = False
    """The model must answer next. Another try could order twice, or would ask a user who has left."""


def sent_at(ctx: Context) -> datetime:
    """Return when the turn's message was sent, or a delayed task was due, in UTC. Count "in an hour" from this."""
    return adapter_api.due_at(ctx)


def with_schema(
    tool: Tool, description: str, schema: dict[str, Any], *, objection: Callable[[dict[str, Any]], str], is_read: bool
) -> Tool:
    """Describe a tool by a JSON schema, in place of its docstring and annotations. It may have any name."""
    has_odd_name = bool(accepted_names([tool.__name__]))
    _signatures[tool] = _Signature(_Arguments, _describe(tool, description, schema), objection, is_read, has_odd_name)
    return tool


def describe_all(tools: Sequence[Tool]) -> list[dict[str, Any]]:
    """Describe the tools to a model, by their names, docstrings and annotations. Raises `ConfigError`."""
    described: dict[str, dict[str, Any]] = {}
    odd_names = []
    for tool in tools:
        if not inspect.iscoroutinefunction(tool) or not hasattr(tool, "__name__"):
            raise ConfigError(f"the tool {tool!r} must be an `async def`: it can run sync code with ctx.step")
        if tool.__name__ in described:
            raise ConfigError(f"two tools are named {tool.__name__!r}: rename one, or give mcp_tools a prefix=")
        signature = _signature(tool)
        described[tool.__name__] = signature.described
        if signature.has_odd_name:
            odd_names.append(tool.__name__)
    renamed = accepted_names(described) if odd_names else {}
    for name in odd_names:
        function = described[name]["function"] | {"name": renamed[name]}
        described[name] = described[name] | {"function": function}
    return list(described.values())


async def call_tool(
    ctx: Context,
    call: dict[str, Any],
    tools: Sequence[Tool],
    calls: CallLog,
    *,
    shown_id: str,
    emit: Callable[[object], object],
    has_details: bool,
) -> Result:
    """Run a model's call, unless it has finished in an earlier run, and emit it with its result.

    Without `has_details`, a chat shows only the tool's name, and whether it has failed.
    """
    name, arguments = call["function"]["name"], call["function"]["arguments"]
    began: Event = {"type": "tool_call", "id": shown_id, "name": name, "arguments": _shortened(arguments)}
    emit(began if has_details else as_private(began))

    async def run() -> list[object]:
        tool = next((one for one in tools if one.__name__ == name), None) or _renamed_tool(tools, name)
        if tool is None:
            return list(Result(_shortened(f"There is no tool named {name}."), failed=True))
        with adapter_api.watching_tool(tool):
            return list(await _result_of(ctx, tool, arguments, shown_id))

    with calls.calling(shown_id, shown_id, name, arguments) as returned:
        fields, has_written = await adapter_api.run_block(ctx, Step("tool", key=shown_id), run)
        result = Result(*fields)
        failed = bool(result.failed)
        returned(f"{result.text}\n{NOT_SAVED}" if has_written else result.text, failed=failed)
    ended: Event = {"type": "tool_result", "id": shown_id, "name": name, "result": result.text, "failed": failed}
    has_expired = result.text == EXPIRED  # by this text, a chat knows to mark the approval's card as expired
    emit(ended if has_details or has_expired else as_private(ended))
    return result


def _renamed_tool(tools: Sequence[Tool], called: str) -> Tool | None:
    """Find the tool that a model knows by another name. Its own name stays valid, since stored calls may hold it."""
    renamed = accepted_names([tool.__name__ for tool in tools])
    return next((tool for tool in tools if renamed.get(tool.__name__) == called), None)


async def _result_of(ctx: Context, tool: Tool, arguments: str, shown_id: str) -> Result:
    token = running_tool.set(tool.__name__)
    denied: list[str] = []
    denials_token = denials.set(denied)
    try:
        return Result(_shortened(await _run(ctx, tool, arguments, shown_id)), failed=None if denied else False)
    except Exception as error:
        if _must_end_the_attempt(error) or (_signature(tool).is_read and is_outage(error)):
            raise
        if isinstance(error, ToolError):
            return Result(_shortened(str(error)), failed=True, is_last=isinstance(error, FinalToolError))
        if isinstance(error, WaitTimeout):
            return Result(NO_ANSWER, failed=True, is_last=True)
        log.exception("the tool %s has failed", tool.__name__)  # only here, since the error may quote a secret
        if _signature(tool).is_read:
            return Result(NOT_READ, failed=True)
        return Result(NOT_DONE if isinstance(error, EffectFailed) else CRASHED, failed=True, is_last=True)
    finally:
        denials.reset(denials_token)
        running_tool.reset(token)


async def _run(ctx: Context, tool: Tool, arguments: str, shown_id: str) -> str:
    signature = _signature(tool)
    try:
        values = signature.expected.model_validate_json(arguments)
    except ValidationError as error:
        raise ToolError(f"The arguments are wrong: {error.json(include_url=False)}") from None
    untyped = values.__pydantic_extra__ or {}
    # A call that an earlier run has let pass may have acted, and the model would repeat it.
    if (objection := signature.objection(untyped)) and ctx.patched(f"wrong arguments {shown_id}"):
        raise ToolError(f"The arguments are wrong: {objection}")
    keywords = untyped if signature.expected is _Arguments else vars(values)
    result = await adapter_api.await_tool(ctx, tool(ctx, **keywords))
    if adapter_api.is_unknown(result):
        result = adapter_api.told_to_model(result, CONFIRMED)
    return result if isinstance(result, str) else _JSON.dump_json(result, fallback=_in_place_of).decode()


def _in_place_of(value: object) -> object:
    """Return what the model reads for a part of a result that has no JSON form."""
    if not adapter_api.is_unknown(value):
        raise TypeError(f"a tool's result cannot hold a {type(value).__name__}")
    return adapter_api.told_to_model(value, CONFIRMED)


def _must_end_the_attempt(error: BaseException | None) -> bool:
    """Whether the error is, or comes from, one such as StepsChanged, or an outage that `retry_for` waits out."""
    if error is None:
        return False
    if isinstance(error, EffectFailed):
        return is_outage(error)
    if isinstance(error, MemoryInvalid) or (isinstance(error, ActonceError) and not isinstance(error, ORDINARY)):
        return True
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return any(map(_must_end_the_attempt, (error.__cause__ or error.__context__, *members)))


def _shortened(text: str) -> str:
    return text if len(text) <= RESULT_CHARS else f"{text[:RESULT_CHARS]}\n(The rest is left out: it is too long.)"


def _signature(tool: Tool) -> _Signature:
    """Return the type of a tool's arguments, and its description."""
    if tool not in _signatures:
        try:
            expected = _arguments(tool)
            schema = expected.model_json_schema()
        except (NameError, PydanticUserError) as error:
            raise ConfigError(f"the arguments of the tool {tool.__name__} cannot be described: {error}") from None
        schema.pop("additionalProperties", None)
        _signatures[tool] = _Signature(expected, _describe(tool, inspect.getdoc(tool) or "", schema), _name_unknown)
    return _signatures[tool]


def _describe(tool: Tool, description: str, schema: dict[str, Any]) -> dict[str, Any]:
    function = {"name": tool.__name__, "description": description, "parameters": inline_references(schema)}
    return {"type": "function", "function": function}


def _name_unknown(arguments: dict[str, Any]) -> str:
    return "; ".join(f"the tool has no argument {name!r}" for name in arguments)


def _arguments(tool: Tool) -> type[_Arguments]:
    parameters = list(inspect.signature(tool, eval_str=True).parameters.values())
    if not parameters or parameters[0].annotation not in (Context, Any, inspect.Parameter.empty):
        raise ConfigError(f"the tool {tool.__name__} must take `ctx: Context` first")
    fields: dict[str, Any] = {}
    for one in parameters[1:]:
        if one.annotation is one.empty or one.kind not in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY):
            raise ConfigError(f"the tool {tool.__name__} needs named arguments with types, as in `{one.name}: str`")
        fields[one.name] = (one.annotation, ... if one.default is one.empty else one.default)
    return create_model(tool.__name__, __base__=_Arguments, **fields)

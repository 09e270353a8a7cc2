"""Connects to the SDK's run loop. Outside a durable run, every wrapper here passes its call on unchanged.

The SDK has no hook around a model call or a tool call. Running copies of the user's agents would miss those that
guardrails, handoff functions, MCP servers and a restored `RunState` bring in, and would break `result.last_agent is x`.
So five of its internal functions are wrapped, as tracing libraries do, and the extra pins its minor version.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial, wraps
from typing import Any

import agents.tool
from agents.run import get_default_agent_runner, set_default_agent_runner
from agents.run_internal import run_loop, tool_execution

from actonce import ConfigError, mask_url_keys
from actonce.integrations.openai_agents.errors import control_error
from actonce.integrations.openai_agents.metered import MeteredModel
from actonce.integrations.openai_agents.models import recorded_response, recorded_stream
from actonce.integrations.openai_agents.scopes import Scope, current_scope, entered
from actonce.integrations.openai_agents.session import check_session
from actonce.integrations.openai_agents.tools import check_tools, recorded_invocation

_MARK = "__actonce_durable__"


def connect() -> None:
    """Install the wrappers that are not in place yet.

    Raises:
        ConfigError: this version of the SDK lacks one of the functions.
    """
    for module, name, durable in (
        (run_loop, "get_model", _get_model),
        (run_loop, "get_response_with_retry", _get_response),
        (run_loop, "stream_response_with_retry", _stream_response),
        (tool_execution, "_invoke_function_tool_with_metadata", _invoke_tool),
        (agents.tool, "maybe_invoke_function_tool_failure_error_function", _describe_failure),
    ):
        original = getattr(module, name, None)
        if original is None:
            raise ConfigError(
                f"openai-agents {agents.__version__} is not supported: run pip install '.[openai-agents]' in your "
                "clone of Actonce"
            )
        if not hasattr(original, _MARK):
            setattr(module, name, _in_scope(original, durable))
    runner = get_default_agent_runner()
    if not isinstance(runner, _ScopingRunner):
        set_default_agent_runner(_ScopingRunner(runner))


def _in_scope(original: Callable[..., Any], durable: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        scope = current_scope()
        return original(*args, **kwargs) if scope is None else durable(scope, original, *args, **kwargs)

    setattr(wrapper, _MARK, True)
    return wrapper


def _get_model(scope: Scope, original: Callable[..., Any], agent: Any, run_config: Any) -> Any:
    if scope.recording_tool is None:
        check_tools(agent)
    model = original(agent, run_config)
    return model if scope.quota is None else MeteredModel(model, scope.quota)


def _get_response(scope: Scope, original: Callable[..., Any], **kwargs: Any) -> Any:
    request = partial(original, **kwargs)
    return recorded_response(scope, request) if scope.recording_tool is None else request()


def _stream_response(scope: Scope, original: Callable[..., Any], **kwargs: Any) -> Any:
    request = partial(original, **kwargs)
    return recorded_stream(scope, request) if scope.recording_tool is None else request()


def _invoke_tool(
    scope: Scope, original: Callable[..., Any], *, function_tool: Any, context: Any, arguments: str
) -> Any:
    invoke = partial(original, function_tool=function_tool, context=context, arguments=arguments)
    return recorded_invocation(scope, invoke, tool=function_tool, tool_context=context, arguments=arguments)


async def _describe_failure(scope: Scope, original: Callable[..., Any], *, error: BaseException, **kwargs: Any) -> Any:
    """None makes the SDK raise the error instead of telling the model. Any other answer is stored with the call."""
    message = await original(error=error, **kwargs) if control_error(error) is None else None
    return mask_url_keys(message) if isinstance(message, str) else message


class _ScopingRunner:
    """Gives every `Runner.run` inside a durable run keys of its own: those of guardrails and of agents as tools."""

    def __init__(self, runner: Any) -> None:
        self._runner = runner

    async def run(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        with entered(_scope_of_run(starting_agent, input, options)):
            return await self._runner.run(starting_agent, input, **options)

    def run_streamed(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        with entered(_scope_of_run(starting_agent, input, options)):
            return self._runner.run_streamed(starting_agent, input, **options)

    def run_sync(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        scope = _scope_of_run(starting_agent, input, options)
        if scope is not None and scope.recording_tool is None:
            raise ConfigError("Runner.run_sync cannot be recorded inside a durable run: await Runner.run instead")
        with entered(scope):
            return self._runner.run_sync(starting_agent, input, **options)


def _scope_of_run(agent: Any, input: Any, options: dict[str, Any]) -> Scope | None:
    scope = current_scope()
    if scope is None:
        return None
    if scope.recording_tool is None:
        check_session(options.get("session"))
    keys = scope.keys if scope.is_reserved else scope.keys.child(agent.name, input)
    return replace(scope, keys=keys, is_reserved=False)

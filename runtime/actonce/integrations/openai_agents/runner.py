"""Sees every call of `Runner`: gives those inside a durable run their keys, and warns of the others in a task."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from agents import RunContextWrapper

from actonce import ConfigError, current_context
from actonce.integrations.openai_agents.scopes import Scope, current_scope, digest, entered
from actonce.integrations.openai_agents.session import is_foreign
from actonce.integrations.twins import traits_of
from actonce.integrations.warning import warn_once


class ScopingRunner:
    """Encloses the SDK's default runner."""

    def __init__(self, runner: Any) -> None:
        self._runner = runner

    async def run(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        """As `Runner.run`."""
        with entered(_scope_of_run("run", starting_agent, input, options)):
            return await self._runner.run(starting_agent, input, **options)

    def run_streamed(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        """As `Runner.run_streamed`."""
        with entered(_scope_of_run("run_streamed", starting_agent, input, options)):
            return self._runner.run_streamed(starting_agent, input, **options)

    def run_sync(self, starting_agent: Any, input: Any, **options: Any) -> Any:
        """As `Runner.run_sync`."""
        scope = _scope_of_run("run_sync", starting_agent, input, options)
        if scope is not None and scope.recording_tool is None:
            raise ConfigError("Runner.run_sync cannot be recorded inside a durable run: await Runner.run instead")
        with entered(scope):
            return self._runner.run_sync(starting_agent, input, **options)


def _scope_of_run(method: str, agent: Any, input: Any, options: dict[str, Any]) -> Scope | None:
    scope = current_scope()
    if scope is None:
        context = current_context()
        if context is not None and not context.in_step:
            warn_once(
                f"Runner.{method} of agent {agent.name!r} records nothing, so a retry or a failover repeats its model "
                f"and tool calls: use `{method}` of actonce.integrations.openai_agents"
            )
        return None
    _check_history(scope, agent, options)
    if not scope.is_reserved:
        scope = scope.for_inner_run(agent.name, input)
    if scope.recording_tool is not None and isinstance(input, str | list):
        config = options.get("run_config")
        models = [_name_of(model) for model in (agent.model, getattr(config, "model", None))]
        has_sandbox = getattr(config, "sandbox", None) is not None
        has_unloaded_instructions = "instructions" not in vars(agent)
        if has_sandbox or has_unloaded_instructions:  # Nothing shows that a rerun is the same run, so it starts over.
            scope.keys.variant = None
        else:
            given = traits_of(agent.instructions, models, _data_of(options.get("context")))
            scope.keys.variant = digest(given, getattr(agent.output_type, "__name__", None))
    return replace(scope, is_reserved=False)


def _name_of(model: Any) -> object:
    return model if isinstance(model, str) else getattr(model, "model", type(model).__name__)


def _data_of(context: Any) -> Any:
    """An agent tool gets the wrapper of the outer run's context, which also counts the usage."""
    return context.context if isinstance(context, RunContextWrapper) else context


def _check_history(scope: Scope, agent: Any, options: dict[str, Any]) -> None:
    session = options.get("session")
    if is_foreign(session):
        name = type(session).__name__
        if scope.recording_tool is None:
            raise ConfigError(
                f"a {name} would get a turn's items again in every replay: pass session=ConversationSession(), and "
                "take its items over with `await import_history(session.get_items)`"
            )
        warn_once(f"the {name} of agent {agent.name!r} gets its items twice if tool {scope.recording_tool!r} reruns")
    if options.get("conversation_id") is not None:
        warn_once(
            f"agent {agent.name!r} has a conversation_id, so the provider stores a request twice if a failover "
            "repeats it: use session=ConversationSession() or previous_response_id"
        )

"""Keeps an agent's messages in a list of `ctx.conversation`, one message an item, in PydanticAI's JSON form."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from operator import eq
from typing import Any

from pydantic_ai import (
    AgentRunResult,
    ModelMessage,
    ModelMessagesTypeAdapter,
    ModelRequest,
    ModelResponse,
    RunContext,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
    UserError,
    UserPromptPart,
)

from actonce import ConfigError
from actonce.engine.handler import adapter_api
from actonce.integrations.histories import bundled, import_list, read_list, unbundled
from actonce.integrations.past_calls import NOT_FINISHED, CallLog, PastTurn
from actonce.integrations.pydantic_ai.keys import current_attempt, running_context

log = logging.getLogger("actonce.handlers")

DEFAULT_NAME = "messages"


def read_history(client: Any, kind: str | Callable[..., Any], key: object, *, name: str = DEFAULT_NAME) -> Any:
    """The `ModelMessage` objects of a conversation, oldest first; an empty list if it has none.

    Args:
        client: a `SyncClient`; or a `Client` or a `Replica`, with which the result must be awaited.
        name: as in `history="NAME"`.
    """
    return read_list(client, kind, key, name, ModelMessagesTypeAdapter.validate_python)


async def import_history(load: Callable[[], Any], *, name: str = DEFAULT_NAME) -> None:
    """Begin the conversation's history with messages from elsewhere. Call it in every turn, before the run.

    A sync handler writes `ctx.from_thread(import_history, load)`. If the conversation expires, its next turn imports
    the messages again. After a deletion or an erasure, it does not.

    Args:
        load: sync or async, and returns `ModelMessage` objects, their JSON text or None. It is not called once a turn
            has succeeded.
        name: as in `history="NAME"`.
    """
    await import_list(name, load, lambda messages: _dump(ModelMessagesTypeAdapter.validate_python(messages)))


async def with_history(
    name: str, run: RunContext[Any], handler: Callable[[], Awaitable[AgentRunResult[Any]]]
) -> AgentRunResult[Any]:
    """Start the run from the stored messages, and store its own if it succeeds.

    A run that was given a `message_history` starts from that, and only adds its new messages.

    Raises:
        ConfigError: the task has no conversation, a step encloses the run, or another run is using this history.
    """
    context = running_context()
    if context.in_step:
        raise ConfigError("an agent with history= cannot run inside a step or a tool: run it in the handler itself")
    users = current_attempt().open_histories
    user = object()
    if users.setdefault(name, user) is not user:
        raise ConfigError(f"two agent runs use the history {name!r} at once: give each agent its own history=NAME")
    try:
        if run.messages:
            _check_given(name, run.messages)
            result = await handler()
            _replace(name, old=[], new=_dump(result.new_messages()))
        else:
            copied_ids = await _add_past_turns(name, run)
            stored = unbundled(_stored(name))
            run.messages.extend(ModelMessagesTypeAdapter.validate_python(stored))
            loaded = _dump(run.messages)  # another version of PydanticAI may have stored other fields
            with _explaining_open_calls(name, run.messages), _dropping_refused_results(name, copied_ids):
                result = await handler()
            _replace(name, old=loaded, new=_dump(result.all_messages()))
    finally:
        del users[name]
    return result


async def _add_past_turns(name: str, run: RunContext[Any]) -> set[str]:
    """Store the turns that the history lacks, and return the ids of their calls. Begin the log of this run's calls."""
    ids: set[str] = set()
    if run.prompt is not None:  # else it continues the stored messages
        log = current_attempt().call_logs[run.run_id] = CallLog(name, run.prompt)
        for turn in await log.recall():
            _replace(name, old=[], new=_dump(_messages_of(turn, await _missing_prompts(name, run))))
            ids.update(call.id for call in turn.calls)
        log.remove_outdated_copies(_only_prompts)
    return ids


@contextmanager
def _dropping_refused_results(name: str, ids: set[str]) -> Iterator[None]:
    """Take these calls' results out of a history that is refused. A handler that catches the error commits it."""
    try:
        yield
    except Exception as error:
        if ids and adapter_api.is_content_refused(error):
            stored = unbundled(_stored(name))
            plainer = deepcopy(stored)
            for part in (part for message in plainer for part in message["parts"]):
                if part["part_kind"] == "tool-return" and part["tool_call_id"] in ids:
                    part["content"] = "This result is left out. Do not repeat an action without checking."
            _replace(name, old=stored, new=plainer)
        raise


def _only_prompts(request: dict[str, Any]) -> list[Any]:
    prompts = [part for part in request["parts"] if part["part_kind"] == "system-prompt"]
    return [request | {"parts": prompts}] if prompts else []


async def _missing_prompts(name: str, run: RunContext[Any]) -> list[Any]:
    """Return the system prompts for a history's first message. PydanticAI adds them only to an empty history."""
    if _stored(name) or run.agent is None:
        return []
    model: Any = run.model
    return list(await run.agent.system_prompt_parts(deps=run.deps, model=model, prompt=run.prompt, usage=run.usage))


def _messages_of(turn: PastTurn, prompts: list[Any]) -> list[ModelMessage]:
    messages: list[ModelMessage] = [ModelRequest([*prompts, UserPromptPart(turn.request)])]
    for call in turn.calls:
        messages.append(ModelResponse([ToolCallPart(call.name, call.arguments, call.id)]))
        messages.append(ModelRequest([ToolReturnPart(call.name, call.result, call.id)]))
    return [*messages, ModelResponse([TextPart(NOT_FINISHED)])]


@contextmanager
def _explaining_open_calls(name: str, stored: list[ModelMessage]) -> Iterator[None]:
    """The import cannot refuse such a history, because a run without a prompt may continue it."""
    tools = [call.tool_name for last in stored[-1:] for call in getattr(last, "tool_calls", ())]
    try:
        yield
    except UserError as error:
        if tools and "unprocessed tool calls" in str(error):  # PydanticAI raises this error, whichever a hook raises
            error.args = (
                f"the history {name!r} ends in unprocessed tool calls ({', '.join(tools)}), so it takes no new prompt: "
                "give import_history the result of pydantic_ai.messages.repair_messages(messages), or answer them "
                "with deferred_tool_results=",
            )
        raise


def _check_given(name: str, given: list[ModelMessage]) -> None:
    """Warn unless a `message_history` ends as the stored one does."""
    context = running_context()
    last = ModelMessagesTypeAdapter.validate_python(unbundled(_stored(name).last(1))[-1:])
    if _dump(last) != _dump(given[-1:]):
        log.warning(
            "task %s: this run ignores the history %r, and its message_history= is not stored there: pass those "
            "messages to import_history instead, or leave out history=",
            context.task,
            name,
        )


def _stored(name: str) -> Any:
    return adapter_api.for_history(running_context().conversation).list(name)


def _dump(messages: list[ModelMessage]) -> list[Any]:
    return list(ModelMessagesTypeAdapter.dump_python(messages, mode="json"))


def _replace(name: str, *, old: list[Any], new: list[Any]) -> None:
    """Write only what changed. A run mostly appends, but a history processor may have dropped or rewritten messages."""
    items = _stored(name)
    kept = [*map(eq, old, new, strict=False), False].index(False)
    added = new[kept:]
    if kept < len(old) and len(old) - kept >= len(items):  # the first item changes, and it may be a bundle
        added = bundled(new) if len(items) < len(old) else new
        items.clear()
    else:
        for _ in old[kept:]:
            items.pop()
    for message in added:
        items.append(message)

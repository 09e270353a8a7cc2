"""Connects a graph whose state has a list of `messages` to the log of its turn's tool calls."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import HumanMessage, ToolMessage, convert_to_messages
from langgraph.channels import LastValue
from langgraph.types import Command

from actonce import Context, EffectFailed, NonRetryable
from actonce.engine.handler import adapter_api
from actonce.integrations.effects import CONFIRMED
from actonce.integrations.langgraph.breakpoints import open_calls
from actonce.integrations.langgraph.node_effects import result_in
from actonce.integrations.past_calls import CallLog
from actonce.integrations.refusals import note_refusal


async def open_log(context: Context, graph: Any, input: Any, history: str) -> tuple[CallLog, Any]:
    """Return a run's log, and its input after the turns that the thread lacks. That takes a channel which appends."""
    given = input.get("messages") if isinstance(input, dict) else None
    if not given or isinstance(graph.channels.get("messages"), LastValue | None):
        return CallLog(), input
    log = CallLog(history)
    past = []
    for turn in await log.recall(partial(result_in, graph.checkpointer.serde)):
        names = {call.id: call.name for call in turn.calls}
        past += convert_to_messages(
            one | {"name": names.get(one.get("tool_call_id", ""))} for one in turn.as_messages()
        )
    if context.task in log.retried and adapter_api.has_acted_before_retry(context):
        raise NonRetryable(
            "this turn has acted, and its chat has gone on since. Its graph would start anew and could act twice, so "
            "drop the turn: the model has read its tool calls"
        )
    return log, {**input, "messages": past + (given if isinstance(given, list) else [given])} if past else input


def note_request(log: CallLog, state: Any) -> None:
    """Take the user's message as the model has read it, since a middleware may have redacted the input."""
    if log and not log.request:
        log.request = next((one.content for one in reversed(_messages_in(state)) if isinstance(one, HumanMessage)), "")


def note_result(returned: Callable[..., None], call: Any, output: Any) -> None:
    """Note what a tool has answered to the model."""
    if (answer := _answer_to(call, output)) is None:
        returned(CONFIRMED)
    else:
        returned(str(answer.text), failed=answer.status == "error")


def _answer_to(call: Any, output: Any) -> Any:
    answers = (one for one in reversed(_messages_in(output)) if isinstance(one, ToolMessage))
    return next((one for one in answers if one.tool_call_id == call["id"]), None)


def _messages_in(value: Any) -> list[Any]:
    """List the messages of a state, or of the output of a tool or a node."""
    if isinstance(value, Command):
        return _messages_in(value.update)
    if isinstance(value, list):
        return [message for one in value for message in _messages_in(one)]
    messages = value.get("messages") if isinstance(value, dict) else getattr(value, "messages", value)
    return messages if isinstance(messages, list) else [messages]


class OwnToolNodes(BaseCallbackHandler):
    """Notes the calls that a node makes or answers without a `ToolNode`, and the requests that a provider refuses."""

    run_inline = True
    ignore_llm = True
    ignore_chat_model = True

    def __init__(self, log: CallLog) -> None:
        self._log = log
        self._open: dict[UUID | None, list[Any]] = {}
        """For each running node, the calls that were open as it began."""
        self._running: dict[UUID, Callable[..., None]] = {}
        self._tool_errors: list[BaseException] = []
        """Each of these passes through all the chains around its tool."""

    def on_chain_start(self, serialized: Any, inputs: Any, *, run_id: UUID, **options: Any) -> None:
        """Keep the calls that this node may answer."""
        if calls := open_calls(inputs):
            note_request(self._log, inputs)
            self._open[run_id] = calls

    def on_tool_start(self, serialized: Any, text: str, *, run_id: UUID, **options: Any) -> None:
        """Note a call that its node passes to a tool."""
        for call in self._open.get(options.get("parent_run_id"), ()):
            is_same = (call["name"], call["args"]) == (serialized["name"], options.get("inputs"))
            if is_same and options.get("tool_call_id") in (None, call["id"]) and call["id"] not in self._log.ids:
                self._running[run_id] = self._begin(call)
                return

    def on_tool_end(self, output: Any, *, run_id: UUID, **options: Any) -> None:
        """Note its result, since the node may not get to its end."""
        if (returned := self._running.pop(run_id, None)) is not None:
            returned(str(output.text if isinstance(output, ToolMessage) else output))

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        """Note the results in a node's output."""
        for call in self._open.pop(run_id, ()):
            if call["id"] not in self._log.ids and _answer_to(call, outputs) is not None:
                note_result(self._begin(call), call, outputs)

    def on_tool_error(self, error: BaseException, **options: Any) -> None:
        """Keep the error, which says nothing about the history."""
        self._tool_errors.append(error)

    def on_chain_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        """Note a provider's refusal, so that the next turn reads this one in a shorter form.

        A node may call its model with any client, and then only the node's error shows that.
        """
        if self._open.pop(run_id, None):
            self._tool_errors.append(error)
        is_of_other_service = isinstance(error, EffectFailed) or any(error is known for known in self._tool_errors)
        if not is_of_other_service and adapter_api.is_content_refused(error):
            note_refusal()

    def _begin(self, call: Any) -> Callable[..., None]:
        return self._log.seen(repr(call), call["id"], call["name"], call["args"])

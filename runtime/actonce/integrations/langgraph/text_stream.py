"""`stream=True`: emits what a graph says to its user, and nothing that happens inside a tool."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import AIMessage, convert_to_messages
from langgraph.constants import TAG_HIDDEN, TAG_NOSTREAM

from actonce.integrations.langgraph.callbacks import NAMESPACE, updates_in
from actonce.integrations.langgraph.calls import tasks_in
from actonce.integrations.langgraph.journal import SEALED
from actonce.integrations.langgraph.run import Run

TEXT_CHARS_MAX = 60_000
"""Keeps an event below its limit of 256 KiB, at four bytes a character."""
_SAID = "said"

Said = list[tuple[str, str | None, str]]
"""The namespace of the task, the id and the text of each message that the readers have had."""


@dataclass(slots=True)
class _Message:
    unsent: list[str] = field(default_factory=list)
    whole: str | None = None


class TextStream(BaseCallbackHandler):
    """Parallel models take turns, in the order of their first tokens.

    Args:
        nodes: the only ones that speak, with all that runs in them; or True for any.
        said: shared with the runs before an approval, after which a node's models answer once more.
    """

    run_inline = True
    raise_error = True

    def __init__(self, run: Run, nodes: Collection[str] | bool, said: Said) -> None:
        self._run = run
        self._nodes = nodes
        self._said = said
        self._private: set[UUID | None] = set()
        self._models: dict[UUID, str] = {}
        self._inputs: dict[UUID, tuple[str, set[str | None]]] = {}
        self._queue: dict[object, _Message] = {}
        for task, message_id, text in run.notes.recovered(_SAID):
            said.append((task, message_id, text))
            self._queue[object()] = _Message([text], text)
        self._send()

    def on_tool_start(self, *_: Any, run_id: UUID, **options: Any) -> None:
        """What a tool's models and agents say is its result."""
        self._private.add(run_id)

    on_retriever_start = on_tool_start

    def on_chain_start(self, serialized: Any, inputs: Any, *, run_id: UUID, **options: Any) -> None:
        """Note the messages that a node is given, since it may return them."""
        if task := self._speaker(run_id, options):
            is_node = options.get("name") == options["metadata"].get("langgraph_node")
            if is_node and TAG_HIDDEN not in (options.get("tags") or ()):
                given = inputs.get("messages") if isinstance(inputs, dict) else getattr(inputs, "messages", None)
                self._inputs[run_id] = (task, {one.id or one.text for one in _answers_in(given)})

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        """A node that has streamed nothing may return an answer of its own."""
        task, given = self._inputs.pop(run_id, ("", set()))
        with self._run.session.lock:
            if task and not any(speaker.startswith(task) for speaker, _, _ in self._said):
                returned = [
                    one for key, value in updates_in(outputs) if key == "messages" for one in _answers_in(value)
                ]
                for message in returned[-1:]:
                    is_said = any(message.text == text for _, _, text in self._said)
                    if not message.tool_calls and not is_said and (message.id or message.text) not in given:
                        self._finish(run_id, task, message)

    def on_chat_model_start(self, *_: Any, run_id: UUID, **options: Any) -> None:
        """Structured output is data for the graph."""
        is_structured = "ls_structured_output_format" in (options.get("options") or {})
        if not is_structured and (task := self._speaker(run_id, options)):
            self._models[run_id] = task

    def on_llm_new_token(self, token: Any, *, run_id: UUID, chunk: Any = None, **options: Any) -> None:
        """Only blocks of text count, not reasoning or the arguments of calls."""
        with self._run.session.lock:
            if run_id in self._models and chunk is not None and self._is_new(self._models[run_id], chunk.message):
                self._queue.setdefault(run_id, _Message()).unsent.append(str(chunk.message.text))
                self._send()

    def on_llm_end(self, response: Any, *, run_id: UUID, **options: Any) -> None:
        """A model that does not stream says it all here."""
        with self._run.session.lock:
            if task := self._models.pop(run_id, ""):
                message = response.generations[0][0].message
                if run_id in self._queue or self._is_new(task, message):
                    self._finish(run_id, task, message)

    def on_llm_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        """Withdraw half an answer, which a retry or a fallback replaces."""
        with self._run.session.lock:
            if run_id in self._queue:
                self._queue[run_id] = _Message(whole="")
                self._send()

    def _speaker(self, run_id: UUID, options: dict[str, Any]) -> str:
        """The namespace of the task in which this runs, if it speaks to the user."""
        if options.get("parent_run_id") in self._private or TAG_NOSTREAM in (options.get("tags") or ()):
            self._private.add(run_id)
            return ""
        task: str = (options.get("metadata") or {}).get(NAMESPACE, "")
        names = {part.partition(":")[0] for part in task.split("|")}
        return task if isinstance(self._nodes, bool) or not names.isdisjoint(self._nodes) else ""

    def _is_new(self, task: str, message: Any) -> bool:
        return bool(message.text) and (task, message.id, message.text) not in self._said

    def _finish(self, run_id: UUID, task: str, message: Any) -> None:
        text = str(message.text)
        self._said.append((task, message.id, text))
        self._run.notes.add(_SAID, self._said[-1], until=(SEALED, *tasks_in(task)))
        self._queue.setdefault(run_id, _Message([text])).whole = text
        self._send()

    def _send(self) -> None:
        for key, message in list(self._queue.items()):
            text = "".join(message.unsent)
            message.unsent.clear()
            for start in range(0, len(text), TEXT_CHARS_MAX):
                self._emit({"type": "delta", "text": text[start : start + TEXT_CHARS_MAX]})
            if message.whole is None:
                return
            cut = {"truncated": True} if len(message.whole) > TEXT_CHARS_MAX else {}
            self._emit({"type": "message", "text": message.whole[:TEXT_CHARS_MAX]} | cut)
            del self._queue[key]

    def _emit(self, event: dict[str, Any]) -> None:
        self._run.call_inside(self._run.context.emit, event)


def _answers_in(messages: Any) -> list[Any]:
    """The key `messages` may hold anything."""
    with suppress(NotImplementedError, ValueError, TypeError, KeyError):
        converted = convert_to_messages(messages if isinstance(messages, list) else [messages])
        return [one for one in converted if isinstance(one, AIMessage) and one.text]
    return []

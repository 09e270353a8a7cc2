"""`stream=True`: emits what a graph's models say to its user, and nothing that happens inside a tool."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langgraph.constants import TAG_NOSTREAM

from actonce.integrations.langgraph.callbacks import NAMESPACE
from actonce.integrations.langgraph.calls import is_in_call, tasks_in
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
        self._queue: dict[object, _Message] = {}
        for task, message_id, text in run.notes.recovered(_SAID):
            said.append((task, message_id, text))
            self._queue[object()] = _Message([text], text)
        self._send()

    def on_tool_start(self, *_: Any, run_id: UUID, **options: Any) -> None:
        """What a tool's models and agents say is its result."""
        self._private.add(run_id)

    on_retriever_start = on_tool_start

    def on_chain_start(self, *_: Any, run_id: UUID, parent_run_id: UUID | None = None, **options: Any) -> None:
        """That holds at any depth."""
        if parent_run_id in self._private:
            self._private.add(run_id)

    def on_chat_model_start(self, *_: Any, run_id: UUID, **options: Any) -> None:
        """Decide whether it speaks to the user."""
        task = (options.get("metadata") or {}).get(NAMESPACE, "")
        names = {part.partition(":")[0] for part in task.split("|")}
        is_named = isinstance(self._nodes, bool) or not names.isdisjoint(self._nodes)
        is_inner = options.get("parent_run_id") in self._private or is_in_call()
        if is_named and not is_inner and not _is_structured(options) and TAG_NOSTREAM not in (options["tags"] or ()):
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

    def _is_new(self, task: str, message: Any) -> bool:
        return bool(message.text) and (task, message.id, message.text) not in self._said

    def _finish(self, run_id: UUID, task: str, message: Any) -> None:
        text = str(message.text)
        self._said.append((task, message.id, text))
        *outer, own = tasks_in(task)
        for caller in outer:  # what it has said before must not come later in a rerun
            self._run.journal.rename(f"said in {caller}", own)
        self._run.notes.add(_SAID, self._said[-1], until=(SEALED, *outer, own, f"said in {own}"))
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


def _is_structured(options: dict[str, Any]) -> bool:
    """Whether the answer is data for the graph."""
    parameters = options.get("invocation_params") or {}
    return "ls_structured_output_format" in (options.get("options") or {}) or bool(parameters.get("response_format"))

"""`stream=True`: emits what a graph's models say to its user, and nothing that happens inside a tool."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any, cast
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

from langchain_core.callbacks import BaseCallbackHandler
from langgraph.constants import TAG_NOSTREAM

from actonce.integrations.events import Event, bounded, emit
from actonce.integrations.langgraph.callbacks import NAMESPACE
from actonce.integrations.langgraph.calls import enclosing_calls, tasks_in
from actonce.integrations.langgraph.journal import SEALED
from actonce.integrations.langgraph.run import Run
from actonce.integrations.warning import warn_once

_SAID = "said"
_SHOWN = "shown"

Said = set[tuple[str, str | None, str]]
"""What the readers have had: the namespace of the task, with a message's id and text, or an event's key and type."""


@dataclass(slots=True)
class _Message:
    unsent: list[str] = field(default_factory=list)
    whole: str | None = None


class TextStream(BaseCallbackHandler):
    """Parallel models take turns, in the order of their first tokens. Other events wait for the end of a message.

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
        self._queue: dict[object, _Message | Event] = {}
        for task, key, shown in run.notes.recovered(_SAID, _SHOWN):
            said.add((task, key, shown if isinstance(shown, str) else shown["type"]))
            self._queue[object()] = _Message([shown], shown) if isinstance(shown, str) else shown
        self._send()

    def public_task(self, options: dict[str, Any]) -> str | None:
        """The namespace of the task that calls the model or tool with these callback options. None if it is private."""
        task: str = (options.get("metadata") or {}).get(NAMESPACE, "")
        names = {part.partition(":")[0] for part in task.split("|")}
        is_named = isinstance(self._nodes, bool) or not names.isdisjoint(self._nodes)
        is_private = options.get("parent_run_id") in self._private or TAG_NOSTREAM in (options["tags"] or ())
        return task if task and is_named and not is_private else None

    def show(self, task: str, key: str, event: Event) -> None:
        """Emit an event, unless the task has emitted one with this key and type."""
        with self._run.session.lock:
            if (task, key, event["type"]) not in self._said:
                self._said.add((task, key, str(event["type"])))
                self.note(_SHOWN, task, key, event)
                self._queue[object()] = event
                self._send()

    def note(self, kind: str, task: str, key: str | None, value: object) -> None:
        """Record a value once the task or call that runs here can no longer run again."""
        *outer, own = (*tasks_in(task), *enclosing_calls())
        for caller in outer:  # what it has said before must not come later in a rerun
            self._run.journal.rename(f"said in {caller}", own)
        self._run.notes.add(kind, (task, key, value), until=(SEALED, *outer, own, f"said in {own}"))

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
        if (task := self.public_task(options)) and not enclosing_calls() and not _is_structured(options):
            self._models[run_id] = task
            if "langsmith:nostream" in (options["tags"] or ()):
                warn_once("LangGraph ignores the tag 'langsmith:nostream': tag with 'nostream', or pass stream=[NODE]")

    def on_llm_new_token(self, token: Any, *, run_id: UUID, chunk: Any = None, **options: Any) -> None:
        """Only blocks of text count, not reasoning or the arguments of calls."""
        with self._run.session.lock:
            if run_id in self._models and chunk is not None and self._is_new(self._models[run_id], chunk.message):
                self._message(run_id, []).unsent.append(str(chunk.message.text))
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
        self._said.add((task, message.id, text))
        self.note(_SAID, task, message.id, text)
        self._message(run_id, [text]).whole = text
        self._send()

    def _message(self, run_id: UUID, unsent: list[str]) -> _Message:
        return cast(_Message, self._queue.setdefault(run_id, _Message(unsent)))

    def _send(self) -> None:
        for key, queued in list(self._queue.items()):
            if isinstance(queued, _Message):
                if text := "".join(queued.unsent):
                    self._run.call_inside(emit, {"type": "delta", "text": text})
                queued.unsent.clear()
                if queued.whole is None:
                    return
                self._run.call_inside(emit, {"type": "message", **bounded("text", queued.whole)})
            else:
                self._run.call_inside(emit, queued)
            del self._queue[key]


def _is_structured(options: dict[str, Any]) -> bool:
    """Whether the answer is data for the graph."""
    parameters = options.get("invocation_params") or {}
    return "ls_structured_output_format" in (options.get("options") or {}) or bool(parameters.get("response_format"))

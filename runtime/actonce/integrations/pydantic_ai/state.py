"""What a call can change through its `RunContext`: `deps`, and for a tool `usage`, `messages` and `metadata`."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from pydantic import TypeAdapter
from pydantic_ai import RunContext, RunUsage

from actonce.integrations.pydantic_ai.keys import running_context

_USAGE = TypeAdapter(RunUsage)
_tools: ContextVar[tuple[ToolChanges, ...]] = ContextVar("actonce_pydantic_ai_tools", default=())


def deps_of(run: RunContext[Any]) -> Any:
    """`Context.run_state` for the run's `deps`."""
    return running_context().run_state(run.deps, name="deps", cure="declare the tool async and with durable=False")


class ToolChanges:
    """What one tool call changes in its run, apart from `deps`."""

    def __init__(self, run: RunContext[Any]) -> None:
        self.usage = copy.copy(run.usage)
        """The tool gets this one, so that what its agents use is told from what parallel tools use."""
        self.notes: dict[str, Any] = {}
        self._run = run
        self._watch = deps_of(run).watch
        self._seen = copy.copy(run.usage)
        self._used = RunUsage()
        self._roots = {"messages": run.messages, "metadata": run.metadata, "validation_context": run.validation_context}

    def share_usage(self) -> None:
        """Add the tool's new usage to the run's, and show it that of the others."""
        new = self.usage - self._seen
        new.details = {name: count for name, count in new.details.items() if count or name not in self._seen.details}
        if self.usage != self._seen:
            self._used.incr(new)
            self._run.usage.incr(new)
            self.notes["usage"] = _USAGE.dump_python(self._used, mode="json")
        self._seen = copy.copy(self._run.usage)
        vars(self.usage).update(vars(copy.copy(self._seen)))

    @contextmanager
    def recording(self) -> Iterator[None]:
        """The block in which the tool runs. It fills `notes`."""
        before = self._watch.snapshot(self._roots)
        token = _tools.set((self, *_tools.get()))
        try:
            yield
        finally:
            _tools.reset(token)
            self.share_usage()
            if changes := before.changes():
                self.notes["run"] = self._watch.dump(before, changes)

    def restore(self) -> None:
        """Make the changes in `notes`, for a tool that has not run."""
        if "usage" in self.notes:
            self._run.usage.incr(_USAGE.validate_python(self.notes["usage"]))
        if "run" in self.notes:
            for change in self._watch.load(self.notes["run"], self._roots):
                change.apply()


def share_usage() -> None:
    """Call it as an agent inside a tool goes on, so that its `usage_limits` count parallel tools too."""
    for tool in _tools.get():
        tool.share_usage()

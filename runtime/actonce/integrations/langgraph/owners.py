"""Notices when the graphs of a conversation use each other's threads.

A thread's id never depends on the graph's code, which a deploy may change. A graph only writes a *label* into its
checkpoints, by which a mistake is noticed: the global variable that holds it, or else a digest of its nodes. A label
that no graph of this process has is that of an earlier version.
"""

from __future__ import annotations

import logging
import weakref
from functools import cached_property
from types import FrameType
from typing import Any

from langgraph.checkpoint.base import BaseCheckpointSaver

from actonce import ConfigError, current_context
from actonce.integrations.langgraph.values import digest

log = logging.getLogger("actonce.langgraph")

_owners: set[weakref.ref[Owner]] = set()


class Owner:
    """One call of `durable`.

    Args:
        thread: the name of the graph's own thread, if it has one.
        previous: the checkpointer with which it was compiled.
        caller: the frame that called `durable`.
    """

    def __init__(
        self, graph: Any, *, thread: str | None, previous: BaseCheckpointSaver[Any] | None, caller: FrameType
    ) -> None:
        self.suffix = "" if thread is None else f"#{thread}"
        self.previous = previous
        self._nodes = digest(ascii([graph.name, *sorted(graph.nodes)]).encode()).hex()[:8]
        self._keys = set(graph.stream_channels_list)
        self._place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
        self._is_temporary = current_context() is not None
        self._kinds: set[str] = set()
        self._has_warned = False
        while caller.f_code.co_name != "<module>" and caller.f_back is not None and not self._is_temporary:
            caller = caller.f_back
        self._globals = caller.f_globals
        _owners.add(weakref.ref(self, _owners.discard))

    def thread_id(self, given: object) -> str:
        """The id under which it keeps a thread. The configs that LangGraph returns have that id already."""
        return str(given).removesuffix(self.suffix) + self.suffix

    @cached_property
    def _variable(self) -> str | None:
        for name, value in list(self._globals.items()):
            if vars(type(value)).get("_owner") is self:
                return f"{self._globals.get('__name__')}.{name}"
        return None

    @property
    def label(self) -> str:
        """Tells it from the other graphs of the app."""
        return self._variable or self._nodes

    def other_with(self, label: str) -> Owner | None:
        """The graph that has written a checkpoint with this label, if that is another one of this process."""
        if not label or label == self.label:
            return None
        owners = [owner for ref in list(_owners) if (owner := ref()) and owner.label == label]
        is_version = any(owner._place == self._place and not owner._variable for owner in owners)
        return owners[0] if owners and not is_version else None

    def check_label(self, label: str, *, is_explicit: bool) -> None:
        """As `check_sharing`, with the graph that has written a checkpoint."""
        if other := self.other_with(label):
            self.check_sharing(other, is_explicit=is_explicit)

    def check_replay(self, label: str) -> None:
        """Raise `ConfigError` if another graph has begun the run that this one would continue."""
        if (other := self.other_with(label)) and not self._is_same(other):
            raise ConfigError(
                f"the durable graph {self._name} would continue a run that {other._name} began in an earlier attempt: "
                "choose the graph in a step"
            )

    def check_sharing(self, other: Owner, *, is_explicit: bool) -> None:
        """Warn once if the two share a thread by default. `is_explicit` says that the call names it.

        Raises:
            ConfigError: the app had kept them apart, with different checkpointers.
        """
        if self._is_same(other) or self.suffix or other.suffix or self._keys.isdisjoint(other._keys):
            return
        cure = "give one of them a new thread with durable(graph, thread=NAME)"
        if self.previous is not other.previous:
            raise ConfigError(
                f"the durable graph {self._name} would get the thread of {other._name}, which has another "
                f"checkpointer: {cure}. To share it, compile both with the same checkpointer or none"
            )
        if not is_explicit and not self._has_warned:
            self._has_warned = True
            log.warning(
                "the durable graphs %s and %s share a thread. If that is meant, pass its thread_id; otherwise %s",
                self._name,
                other._name,
                cure,
            )

    @property
    def _name(self) -> str:
        return self._variable or self._place

    def _is_same(self, other: Owner) -> bool:
        return other is self or (self._nodes == other._nodes and (self._is_temporary or other._is_temporary))

    def note_kind(self, kind: str) -> None:
        """Warn once when a further kind of task uses the graph."""
        if kind not in self._kinds:
            self._kinds.add(kind)
            if len(self._kinds) > 1:
                log.warning("the kinds %s use one durable graph, but do not share its threads", sorted(self._kinds))

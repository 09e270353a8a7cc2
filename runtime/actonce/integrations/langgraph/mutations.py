"""Records what nodes and tools change in place, for a rerun that skips them.

Objects are compared whenever a task or a call begins or ends. Each of those that ran in between may be the author of a
change. So a change is recorded together with all its possible authors, or not at all: they are skipped and it is made
again, or they run again and make it themselves. If a subgraph has gone on from one of them before that, neither is
right, and a rerun stops.

A change is made again when the rerun comes to the skipped work, since the code before that must not see it. Nothing
tells when it comes to a `@task`, so there it stops too, unless the caller has finished.
"""

from __future__ import annotations

import functools
import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from actonce import Context, NonRetryable
from actonce.integrations.langgraph.journal import Journal, left
from actonce.integrations.langgraph.notes import Notes
from actonce.integrations.langgraph.watched import GivenObject, StateValues

OBJECT = "object"
STATE = "state"
LOST = "lost"
OPEN = "open"
CLOSED = "closed"
_OVERLAP = (
    "{} was changed in place during a @task or beside unfinished work, so a replay cannot tell which changes to make "
    "again: return the value instead"
)


@dataclass(slots=True)
class _Group:
    """The unrecorded changes of one object."""

    event: str
    authors: set[str] = field(default_factory=set)
    """Those that have not finished."""
    unwritten: set[str] = field(default_factory=set)
    """The changed keys of a state that no node has returned."""


class Mutations:
    """Hold the session's lock. A *work* is a task of LangGraph, a tool call or an effect, named by its id or key."""

    def __init__(self, context: Context, journal: Journal, notes: Notes) -> None:
        self._context = context
        self._journal = journal
        self._notes = notes
        self._objects: dict[str, GivenObject] = {}
        self._checkpoints: dict[str, Any] = {}
        self._states: dict[str, StateValues] = {}
        """By namespace, while a task of that graph runs. Afterwards a reducer may change them."""
        self._running: dict[str, str | None] = {}
        """With the namespace of a task's graph."""
        self._paths: dict[str, set[str]] = {}
        """Each work, and those that enclose it."""
        self._callers: dict[str, str] = {}
        """That of each `@task`, which goes on meanwhile."""
        self._due: dict[str, list[tuple[list[str], Any]]] = {}
        """The recorded changes that are still to be made, each after the work that holds it."""
        self._changed: set[str] = set()
        self._groups: dict[str, _Group] = {}
        self._effects: dict[str, list[Any]] = {}

    # Recovery

    def watch(self, objects: list[GivenObject], *, is_over: bool) -> None:
        """Begin with these objects, and with what earlier attempts have recorded.

        Raises:
            NonRetryable: the run would continue after work whose changes are not recorded.
        """
        self._objects = {one.name: one for one in objects}
        if not is_over and (lost := self._notes.recovered(LOST)):
            raise NonRetryable(f"a node put a value that cannot be stored into the state's {lost[0]}: store an id")
        closed = dict(self._notes.recovered(CLOSED))
        for event, name in self._notes.recovered(OPEN):
            if not is_over and event not in closed:
                raise NonRetryable(_OVERLAP.format(name if name in self._objects else "the state"))
        for event, name, changes in self._notes.recovered(OBJECT):
            self._due.setdefault(name, []).append(([] if is_over else closed[event], changes))

    def is_watched(self, value: object) -> bool:
        """Whether it is one of the given objects."""
        return any(one.value is value for one in self._objects.values())

    def watch_inner(self, given: GivenObject) -> None:
        """Add the context of a subgraph, until its owner ends."""
        if given.owner in self._running:
            self._objects[given.name] = given

    def skip(self, works: set[str]) -> None:
        """Make the changes of this finished work, and all before them. Raises as `watch` does."""
        self._compare()
        for name in self._objects:
            due = self._due.get(name, [])
            count = max((number for number, (path, _) in enumerate(due, 1) if not path or works & set(path)), default=0)
            self.restore((name, None if name in self._changed else changes) for _, changes in due[:count])
            del due[:count]
        for watched in self._objects.values():
            watched.take_changes()

    def restore(self, changes: Iterable[Any]) -> None:
        """Make changes that `end_effect` has returned. Raises as `watch` does."""
        for name, dumped in changes:
            if dumped is None:
                raise NonRetryable(_OVERLAP.format(name))
            if name in self._objects:
                self._objects[name].restore(dumped)

    def load_checkpoint(self, namespace: str, checkpoint: Any) -> None:
        """Give a graph that resumes the values as its skipped nodes have left them."""
        for _, changed_in, changes in self._notes.recovered(STATE):
            for name, (version, value) in changes.items():
                if changed_in == namespace and checkpoint["channel_versions"].get(name) == version:
                    checkpoint["channel_values"][name] = value
        self._checkpoints[namespace] = checkpoint

    # Recording

    def add_checkpoint(self, namespace: str, checkpoint: Any) -> None:
        """The next tasks of this graph get these values. A failed task never finishes, but its graph may go on."""
        self._checkpoints[namespace] = checkpoint
        if not self._running:
            for name in list(self._groups):
                self._close(name, set(), until=checkpoint["id"])

    def is_running(self, work: str) -> bool:
        """Whether it is between `begin` and `end`."""
        return work in self._running

    def enclosing(self, work: str) -> list[str]:
        """The work in which it has run."""
        return sorted(self._paths.get(work, set()) - {work})

    def begin(self, work: str, enclosing: Iterable[str], *, graph: str | None = None, caller: str = "") -> None:
        """`graph` is the namespace of a node's graph, and `caller` the task that has started a `@task`."""
        self._compare()
        if caller:
            self._callers[work] = caller
        self._paths[work] = {work}.union(*(self._paths.get(one, {one}) for one in enclosing))
        self._running[work] = graph
        if graph in self._checkpoints and graph not in self._states:
            self._states[graph] = StateValues(self._context, self._checkpoints[graph])

    def end(self, work: str) -> None:
        """Its code has returned or raised."""
        self._compare()
        self._effects.pop(work, None)
        self._objects = {name: one for name, one in self._objects.items() if one.owner != work}
        graph = self._running.pop(work, None)
        if graph is not None and graph not in self._running.values():
            self._states.pop(graph, None)

    def finish(self, work: str, checkpoints: Iterable[str], *, written: Iterable[str] = ()) -> None:
        """Its result is about to be released, after which a rerun would skip it."""
        for name, group in list(self._groups.items()):
            blocked = self._journal.blocked[group.event]
            inside = {one for one in group.authors | blocked if work in self._paths.get(one, ())}
            group.authors -= inside
            group.unwritten.difference_update(written)
            if not group.authors:
                self._close(name, self._paths[work])
            elif inside and work in self._callers:
                _warn_once(_OVERLAP.format(name if name in self._objects else "the state"))
                self._notes.add(OPEN, (group.event, name))
            elif inside:
                blocked.add(work)
                self._notes.add(OPEN, (group.event, name), until=tuple(map(left, checkpoints)))

    def begin_effect(self, work: str) -> None:
        """Collect the changes of this running work, which a rerun skips even if they are not recorded."""
        self._compare()
        self._effects[work] = []

    def end_effect(self, work: str) -> list[Any]:
        """Those changes, for `restore`."""
        self._compare()
        return self._effects.pop(work, [])

    def _compare(self) -> None:
        for name, watched in self._objects.items():
            if (changes := watched.take_changes()) and (authors := self._authors(watched.owner)):
                self._changed.add(name)
                self._add(OBJECT, name, changes, authors)
                for effect, collected in self._effects.items():
                    inside = [effect in self._paths[one] for one in authors]
                    if any(inside):
                        collected.append([name, changes if all(inside) else None])
        for namespace, state in self._states.items():
            if changes := state.take_changes():
                tasks = {one for one, graph in self._running.items() if graph == namespace}
                self._add(STATE, namespace, changes, {one for one in self._authors() if tasks & self._paths[one]})
                self._groups[namespace].unwritten.update(changes)

    def _authors(self, within: str = "") -> set[str]:
        """The work that runs, and does not only wait for work inside it."""
        waiting = {outer for one in self._running for outer in self._paths[one] if outer != one}
        running = {one for one in self._running if not within or within in self._paths[one]}
        return running - waiting.difference(self._callers.get(one) for one in self._running)

    def _add(self, kind: str, name: str, changes: Any, authors: set[str]) -> None:
        group = self._groups.setdefault(name, _Group(f"{name} changed by {min(authors)}"))
        group.authors |= authors
        self._journal.blocked.setdefault(group.event, set())
        try:
            self._notes.add(kind, (group.event, name, changes), until=(group.event,))
        except TypeError:  # it does no harm until a rerun needs it
            self._notes.add(LOST, sorted(changes), until=(group.event,))

    def _close(self, name: str, path: set[str], *, until: str = "") -> None:
        group = self._groups.pop(name)
        for key in group.unwritten:
            _warn_once(f"a node changes the state's {key!r} in place, which LangGraph does not store: return the value")
        event = group.event
        blocked = self._journal.blocked.pop(event)
        self._notes.add(CLOSED, (event, sorted(path)), until=(event,))
        if until:
            for one in (event, *blocked):
                self._journal.rename(one, until)
        else:
            self._journal.release([event])


@functools.cache
def _warn_once(text: str) -> None:
    logging.getLogger("actonce.langgraph").warning("%s", text)

"""The objects that a node can change in place: the run's context, and the values of a graph's state."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from actonce import Context
from actonce.integrations.langgraph.images import image_of

_CURE = "return the value in the graph's state"
_ATOMS = frozenset((str, int, float, bool, bytes, type(None)))


class GivenObject:
    """The context of a run, or a value in its `configurable`."""

    def __init__(self, context: Context, name: str, value: object, *, owner: str = "") -> None:
        self.name = name
        self.value = value
        self.owner = owner
        """The work that has given it to a subgraph, if the handler has not."""
        self._state = context.run_state(value, name=name, cure=_CURE)
        self._watch = self._state.watch
        self._before = self._watch.snapshot()

    def take_changes(self) -> Any:
        """Those since the last call, for `restore`; None if there are none."""
        changes = self._before.changes()
        if not changes:
            return None
        dumped = self._watch.dump(self._before, changes)
        self._before = self._watch.snapshot()
        return dumped

    def restore(self, dumped: Any) -> None:
        """Raises `ConfigError` if the changes could not be stored, or no longer fit."""
        for change in self._watch.load(dumped, self._watch.roots):
            change.apply()


def given_objects(context: Context, run_context: object, configurable: dict[str, Any]) -> list[GivenObject]:
    """What the handler has passed to a run, and may read afterwards."""
    values = {f"configurable[{name!r}]": one for name, one in configurable.items() if _is_of_app(name)}
    values["context"] = run_context
    return [GivenObject(context, name, one) for name, one in values.items() if type(one) not in _ATOMS]


def _is_of_app(name: str) -> bool:
    return not name.startswith(("__", "branch:", "checkpoint_"))


class StateValues:
    """The values of a checkpoint, which its nodes share. LangGraph stores one again only if a node returns it."""

    def __init__(self, context: Context, checkpoint: Any) -> None:
        self._copy = context.run_state(None, name="state", cure=_CURE).watch.copy
        values = checkpoint["channel_values"]
        self._values = {name: one for name, one in values.items() if _is_of_app(name) and type(one) not in _ATOMS}
        self._versions = dict(checkpoint["channel_versions"])
        self._has_changed = {name: self._watch(one) for name, one in self._values.items()}

    def _watch(self, value: object) -> Callable[[], bool]:
        """An image takes a tenth of the time of a copy, and a history is compared for each node."""
        image = image_of(value)
        if image is None:
            return self._copy(value).has_changed
        return lambda: image_of(value) != image

    def take_changes(self) -> Any:
        """The version and the value of each channel that has changed since the last call; None if none has."""
        changed = {}
        for name, value in self._values.items():
            if self._has_changed[name]():
                self._has_changed[name] = self._watch(value)
                changed[name] = (self._versions.get(name), value)
        return changed or None

"""How a worker process finds a handler: by importing the modules that declare it."""

from __future__ import annotations

import importlib
import importlib.machinery
import importlib.util
import inspect
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any

from actonce.core.errors import ConfigError
from actonce.core.hooks import Hook, name_of
from actonce.model.agent import Agent, TaskSpec

MAIN_IN_WORKER = "__main__@worker"
"""The name of the main module in a worker, where its `if __name__ == "__main__":` block must not run."""

_importing = ContextVar("actonce_worker_importing", default=False)
_loaded: dict[str, ModuleType] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A module of the replica's process."""

    name: str
    package: str
    file: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The global `name` of the last of `sources` is the agent with this kind, or else the handler itself."""

    kind: str
    sources: tuple[Source, ...]
    name: str
    hook_sources: tuple[Source, ...] = ()
    hooks: tuple[str, ...] = ()
    """The names of the agent's hooks, in their order."""


def locate(agent: Agent, spec: TaskSpec) -> Target:
    """Where a worker finds the handler of `spec`.

    Raises:
        ConfigError: nowhere.
    """
    handler = inspect.unwrap(spec.handler)
    home: Mapping[str, Any] = getattr(handler, "__globals__", {})
    hook_homes = (getattr(inspect.unwrap(hook), "__globals__", {}) for hook in agent.hooks)
    hook_sources = tuple(filter(None, map(_source, hook_homes)))
    hooks = tuple(map(name_of, agent.hooks))
    for wanted in (agent,) if hooks else (agent, spec.handler):
        for names in _namespaces(home):
            name = next((name for name, value in list(names.items()) if value is wanted), None)
            source = _source(names) if name is not None else None
            if name is not None and source is not None:
                sources = (one for one in (_source(home), source) if one is not None)
                return Target(kind=spec.kind, sources=tuple(sources), name=name, hook_sources=hook_sources, hooks=hooks)
    raise ConfigError(
        f"{spec.kind!r} has executor='process', but a worker process could not import its handler: "
        f"declare the agent {'and its hooks' if hooks else 'or the handler'} at the top level of a Python file"
    )


def _namespaces(home: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """The handler's own module first, and the main module, whose import may do the most, last."""
    yield home
    for _, module in sorted(sys.modules.copy().items(), key=lambda item: item[0] == "__main__"):
        if type(module) is ModuleType:  # a look at a lazy module would import it
            yield vars(module)


def _source(names: Mapping[str, Any]) -> Source | None:
    file = names.get("__file__")
    if not isinstance(file, str) or not Path(file).is_file():
        return None
    return Source(name=names["__name__"], package=names.get("__package__") or "", file=str(Path(file).resolve()))


def load(target: Target) -> tuple[TaskSpec, list[Hook]]:
    """Import the handler and the hooks, in a worker.

    Raises:
        ConfigError: the modules do not declare it. Whatever their import raises is passed on.
    """
    token = _importing.set(True)
    try:
        modules = [_import(source) for source in target.sources]
        for source in target.hook_sources:
            _import(source)
    finally:
        _importing.reset(token)
    found = vars(modules[-1]).get(target.name)
    if isinstance(found, Agent) and target.kind in found.tasks:
        return found.tasks[target.kind], _find_hooks(found, target.hooks)
    if callable(found):
        return TaskSpec(kind=target.kind, handler=found, retries=0, timeout_s=None), []
    raise ConfigError(
        f"importing {target.sources[-1].file} in a worker process does not declare {target.kind!r}: declare its "
        'handler at the top level, outside `if __name__ == "__main__":`'
    )


def _find_hooks(agent: Agent, names: tuple[str, ...]) -> list[Hook]:
    """In the replica's order, since modules may be imported in another one here."""
    left = list(agent.hooks)
    found = []
    for name in names:
        hook = next((hook for hook in left if name_of(hook) == name), None)
        if hook is None:
            raise ConfigError(
                f"a worker process does not find the hook {name}: put @agent.around at the top level of the module "
                "that defines the hook, or of the agent's"
            )
        left.remove(hook)
        found.append(hook)
    return found


def check_not_importing() -> None:
    """Raise `ConfigError` if a worker imports a script that starts a replica."""
    if _importing.get():
        raise ConfigError(
            "a worker process imports this script to find a handler with executor='process': "
            'start the replica under `if __name__ == "__main__":`'
        )


def _import(source: Source) -> ModuleType:
    if source.file not in _loaded:
        _loaded[source.file] = importlib.import_module(source.name) if _is_on_path(source) else _import_file(source)
    return _loaded[source.file]


def _is_on_path(source: Source) -> bool:
    with suppress(ImportError, ValueError):
        spec = importlib.util.find_spec(source.name) if source.name != "__main__" else None
        return spec is not None and spec.origin is not None and str(Path(spec.origin).resolve()) == source.file
    return False


def _import_file(source: Source) -> ModuleType:
    is_main = source.name == "__main__"
    name = f"{source.package}.{MAIN_IN_WORKER}".lstrip(".") if is_main else source.name
    loader = importlib.machinery.SourceFileLoader(name, source.file)  # a script need not end in .py
    # The stubs still demand `load_module` of a loader, which Python has removed.
    spec = importlib.util.spec_from_file_location(name, source.file, loader=loader)  # type: ignore[arg-type]
    assert spec is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules.setdefault(name, module)
    if is_main:
        sys.modules["__main__"] = module
    loader.exec_module(module)
    return module

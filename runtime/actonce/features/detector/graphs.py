"""Warns of a LangGraph graph that a handler runs without `durable`, also if the app never imports the adapter."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any

from actonce.features.steps.functions import inside, skippable

GRAPHS = "langgraph.pregel"

_kind: ContextVar[str] = ContextVar("actonce_graphs_kind", default="")


def watch_graphs(kind: str) -> None:
    """Watch the attempt that begins here. Call it only if the module `GRAPHS` is imported."""
    _kind.set(kind)
    if cls := getattr(sys.modules[GRAPHS], "Pregel", None):  # another thread may be importing it
        _wrap(cls)


@cache
def _wrap(cls: Any) -> None:
    """Every way to run a graph leads through these two methods."""
    cls.stream = _warning(cls.stream)
    cls.astream = _warning(cls.astream)


def _warning(stream: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(stream)
    def warning(graph: Any, *args: Any, **kwargs: Any) -> Any:
        is_in_handler = _kind.get() and inside.get() == "" and not skippable.get()
        if is_in_handler and not hasattr(graph, "_actonce_is_durable"):
            _warn_once(_kind.get())
        return stream(graph, *args, **kwargs)

    return warning


@cache
def _warn_once(kind: str) -> None:
    logging.getLogger("actonce.langgraph").warning(
        "the handler of %r runs a LangGraph graph that is not durable, so a failover or a retry repeats all its nodes: "
        "wrap it with actonce.integrations.langgraph.durable, or run it in a step",
        kind,
    )

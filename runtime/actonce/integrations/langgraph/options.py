"""Checks the options of a durable graph and of its calls, so that none is ignored in silence."""

from __future__ import annotations

import inspect
from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from langgraph.constants import START
from langgraph.pregel import Pregel

from actonce import ConfigError
from actonce.integrations.approvals import Approver
from actonce.integrations.events import check_tool_details
from actonce.integrations.warning import warn_once

_OF_CALLS = ("stream", "tool_details", "approve")
_OF_LANGGRAPH = frozenset(inspect.signature(Pregel.stream).parameters)


@dataclass(frozen=True, kw_only=True)
class Options:
    """The arguments of `durable`. A call may override the last three."""

    reads: frozenset[str]
    quota: str | None
    thread: str | None
    stream: bool | Collection[str]
    tool_details: bool
    approve: Approver | bool | None

    def check(self, graph: Any) -> None:
        """Raise `ConfigError` for a value that this graph cannot use."""
        if self.thread is not None and (type(self.thread) is not str or not self.thread):
            raise ConfigError(f"thread={self.thread!r}: use a name, such as 'labeller'")
        if not isinstance(self.stream, bool):
            graphs = [graph, *(subgraph for _, subgraph in graph.get_subgraphs(recurse=True))]
            nodes = {name for one in graphs for name in getattr(one, "nodes", ())} - {START}
            if not isinstance(self.stream, list | tuple | set) or not nodes.issuperset(self.stream):
                raise ConfigError(f"stream={self.stream!r}: pass True, or a list of nodes out of {sorted(nodes)}")
        check_tool_details(self.tool_details, stream=self.stream)
        if not isinstance(self.approve, bool | None) and not callable(self.approve):
            raise ConfigError(f"approve={self.approve!r}: pass True, or a function that takes an ApprovalRequest")


def take_options(graph: Any, arguments: dict[str, Any], *, is_invoke: bool) -> Options:
    """The options of a call, which are removed from its arguments. The rest is for LangGraph."""
    given = {name: value for name in _OF_CALLS if (value := arguments.pop(name, None)) is not None}
    options: Options = graph._options
    if not is_invoke:
        if given.get("stream"):
            raise ConfigError("stream= is for invoke and ainvoke: the reader of a graph's own stream calls ctx.emit")
        if options.stream and "stream" not in given:
            warn_once(
                "durable(stream=...) emits nothing while the handler reads the graph's own stream: call invoke or "
                "ainvoke, or else emit the chunks with ctx.emit and pass stream=False"
            )
        given["stream"] = False
    if not given.get("stream", True):
        given.setdefault("tool_details", False)
    if given:
        options = replace(options, **given)
        options.check(graph)
    if arguments.get("durability") not in (None, "sync") or arguments.pop("checkpoint_during", None) is not None:
        warn_once("durability= has no effect on a durable graph, which replicates every superstep: remove it")
    for name in arguments.keys() - _OF_LANGGRAPH:
        cure = "pass it to durable()" if name in Options.__annotations__ else "check its name, or remove it"
        warn_once(f"a call of a durable graph has the argument {name}=, which has no effect there: {cure}")
    return options


def check_subgraph(graph: Any, arguments: dict[str, Any], outer: Options) -> None:
    """Remove the options from the call of a durable graph that runs in another one, whose own options count."""
    given = {name: arguments.pop(name) for name in _OF_CALLS if name in arguments}
    if given.get("approve"):
        raise ConfigError("a subgraph's interrupts go to the graph that runs it: pass approve= to that one")
    for name in ("quota", "thread", *_OF_CALLS):
        if (value := given.get(name, getattr(graph._options, name))) and value != getattr(outer, name):
            warn_once(f"{name}={value!r} has no effect on a subgraph: pass it to the durable graph that runs this one")

"""The private parts of LangGraph and LangChain that the adapter needs, and a workaround for LangGraph 1.3."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import suppress
from importlib.metadata import version
from pkgutil import resolve_name
from types import CodeType

TESTED = "langgraph==1.3.6 langgraph-prebuilt==1.2.0 langchain-core==1.9.6"

_SIGNATURES = {
    "langgraph.pregel.main:SyncPregelLoop.accept_push": ["self", "task", "write_idx", "call"],
    "langgraph.pregel.main:AsyncPregelLoop.aaccept_push": ["self", "task", "write_idx", "call"],
    "langgraph.prebuilt:ToolNode._parse_input": ["self", "input"],
    "langgraph.prebuilt:ToolNode._run_one": ["self", "call", "input_type", "tool_runtime"],
    "langgraph.prebuilt:ToolNode._arun_one": ["self", "call", "input_type", "tool_runtime"],
}
_USES = {
    "langgraph.prebuilt:ToolNode._func": {"_parse_input", "_run_one"},
    "langgraph.prebuilt:ToolNode._afunc": {"_parse_input", "_arun_one"},
    "langgraph.pregel.main:Pregel.stream": {"SyncQueue", "put", "ensure_config", "accept_push"},
    "langgraph.pregel.main:Pregel.astream": {"AsyncQueue", "put_nowait", "ensure_config", "aaccept_push"},
    "langgraph._internal._scratchpad:PregelScratchpad.__init__": {
        "resume",
        "interrupt_counter",
        "subgraph_counter",
        "call_counter",
    },
    "langchain_core.tracers.event_stream:_AstreamEventsCallbackHandler._send": {"send_stream", "send_nowait"},
}
"""The names that a function must use. A patch of something that is no longer called would silently record nothing."""
_CONSTANTS = {
    "langgraph._internal._constants:CONFIG_KEY_RESUMING": "__pregel_resuming",
    "langgraph._internal._constants:CONFIG_KEY_SEND": "__pregel_send",
    "langgraph._internal._constants:CONFIG_KEY_SCRATCHPAD": "__pregel_scratchpad",
    "langgraph._internal._constants:CONFIG_KEY_RUNTIME": "__pregel_runtime",
    "langgraph._internal._constants:CONFIG_KEY_CHECKPOINTER": "__pregel_checkpointer",
}


def check_private_parts() -> None:
    """
    Raises:
        ImportError: the installed release has changed one of them.
    """
    changed = [name.replace(":", ".") for name in (*_SIGNATURES, *_USES, *_CONSTANTS) if not _fits(name)]
    if changed:
        raise ImportError(
            f"Actonce cannot record the runs of langgraph {version('langgraph')} with langchain-core "
            f"{version('langchain-core')}, in which {', '.join(changed)} has changed. Upgrade Actonce, or run "
            f"pip install {TESTED}"
        )


def _fits(name: str) -> bool:
    try:
        found = inspect.unwrap(resolve_name(name))
    except ImportError, AttributeError:
        return False
    if name in _CONSTANTS:
        return bool(found == _CONSTANTS[name])
    if not found.__module__.startswith(("langgraph", "langchain_core")):  # a wrapper, as of a tracing library
        return True
    if name in _SIGNATURES:
        return list(inspect.signature(found).parameters) == _SIGNATURES[name]
    return _USES[name] <= _names_in(found.__code__)


def _names_in(code: CodeType) -> set[str]:
    inner = (_names_in(constant) for constant in code.co_consts if isinstance(constant, CodeType))
    return {*code.co_names, *code.co_varnames}.union(*inner)


class _Finished:
    """Stands in for a future that is done, of a thread or of an event loop."""

    def result(self) -> None:
        return None

    def __await__(self) -> Iterator[None]:
        return iter(())


def allow_subgraphs_without_checkpoints() -> None:
    """A subgraph with `checkpointer=False` inherits `durability="sync"`, and waits for a write that it never began.

    That raises AttributeError. With this default, it finds the write finished.
    """
    with suppress(ImportError, AttributeError):
        loop = resolve_name("langgraph.pregel._loop:PregelLoop")
        if not hasattr(loop, "_put_checkpoint_fut"):
            loop._put_checkpoint_fut = _Finished()

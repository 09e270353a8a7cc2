"""What a tool adds to the usage of its run, as by running an agent with the run's own context wrapper."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from agents.usage import deserialize_usage, serialize_usage


@contextmanager
def counting_usage(tool_context: Any, notes: dict[str, Any]) -> Iterator[None]:
    """The block in which a tool has a copy of the usage, so that parallel tools are told apart."""
    total = tool_context.usage
    before = serialize_usage(total)
    tool_context.usage = copy.deepcopy(total)
    try:
        yield
    finally:
        after = serialize_usage(tool_context.usage)
        tool_context.usage = total
        if after != before:
            entries = after.pop("request_usage_entries")[len(before["request_usage_entries"]) :]
            notes["usage"] = _difference(after, before) | {"request_usage_entries": entries}
            restore_usage(tool_context, notes)


def restore_usage(tool_context: Any, notes: dict[str, Any]) -> None:
    """Add what `counting_usage` has noted."""
    if "usage" in notes:
        tool_context.usage.add(deserialize_usage(notes["usage"]))


def _difference(after: Any, before: Any) -> Any:
    if isinstance(after, dict):
        return {name: _difference(one, (before or {}).get(name)) for name, one in after.items()}
    if isinstance(after, list):
        return list(map(_difference, after, before, strict=False))
    return after - (before or 0) if isinstance(after, int) else after

"""Watches a call that runs outside a step, to tell whether a replay may skip it and make its recorded changes instead.

PydanticAI's output functions are such calls. They belong to the user, and may make steps or waits of their own, so they
cannot run inside a step. Most only compute a result, though, and a replay need not call those again.

The *roots* are the named objects whose changes can be recorded. One of them is the dict "outcome", which receives the
call's result. A replay may skip the call only if its changes to the roots are all that it has done.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from actonce.features.changes.encoding import Unstorable
from actonce.features.changes.watch import Watch
from actonce.features.replay.identity import captured
from actonce.features.steps.functions import noting_calls


class WatchedCall(NamedTuple):
    """What a call has done."""

    has_operation: bool
    """Whether it has made a step, a post or a wait of its own."""
    changes: str | None
    """Its changes to the roots, for `Watch.load`. It is None if a replay has to make the call again."""


async def watch_call(
    watch: Watch, function: Callable[..., Any], body: Callable[[], Awaitable[None]], roots: dict[str, Any]
) -> WatchedCall:
    """Make a call, and return what it has done.

    Args:
        function: the user's function. The objects that it holds are watched too.
        body: calls the function, and puts how that has ended into the dict `roots["outcome"]`.
    """
    before = watch.snapshot(roots)
    variables = _held_by(function)
    held = watch.snapshot({"held": variables})
    tools_started = len(watch.started)
    began_beside_tools = bool(watch.running)
    with noting_calls() as calls:
        await body()

    changes = before.changes()
    has_rebound_variable = list(map(id, variables)) != list(map(id, _held_by(function)))
    changed_ids = {id(change.target) for change in changes}
    has_other_changes = has_rebound_variable or any(id(change.target) not in changed_ids for change in held.changes())
    has_outcome = id(roots["outcome"]) in changed_ids  # a result that is a client or a secret counts as no change
    # Beside a tool, nothing shows which of the two has changed any object other than the outcome.
    ran_beside_tools = began_beside_tools or len(watch.started) != tools_started
    may_include_changes_of_tools = ran_beside_tools and len(changed_ids) > 1

    must_run_again = calls.has_write or has_other_changes or not has_outcome or may_include_changes_of_tools
    if must_run_again:
        return WatchedCall(calls.has_operation, None)
    try:
        return WatchedCall(calls.has_operation, before.dump(changes))
    except Unstorable:
        return WatchedCall(calls.has_operation, None)


def _held_by(function: Any) -> list[object]:
    """Return what a function can change besides the roots: its closure, its object, the arguments of a `partial`."""
    if isinstance(function, partial):
        return [*function.args, *function.keywords.values(), *_held_by(function.func)]
    if inspect.ismethod(function):
        return [function.__self__, *_held_by(function.__func__)]
    function = inspect.unwrap(function)
    return captured(function) if inspect.isfunction(function) else [function]

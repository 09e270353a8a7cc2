"""Sends Sentry one event when a task has failed for good, and none for an attempt that is retried.

It needs sentry-sdk 3, and `SENTRY_DSN` in the environment. Copy this file next to your agent's module, and call
`install(agent)` at the top level of that module.

The event names the chat's user, or the one that the handler gives to `sentry_sdk.set_user`. It has the error's type and
stack, but not its text, which may quote the user's message. Read that text with `actonce explain TASK`.

A timeout or a crashed worker is reported too. For a handler in a worker process, the event has neither a user nor a
stack.
"""

import functools
import logging
from collections.abc import Generator
from typing import Any

import sentry_sdk
from sentry_sdk.scope import use_isolation_scope

from actonce import Agent, Call, current_context


def install(agent: Agent) -> None:
    """Set Sentry up for this process, and report the agent's failed tasks."""
    sentry_sdk.init(
        auto_enabling_integrations=False,  # Those for models report every failed call, and record prompts.
        data_collection={"stack_frame_variables": False},
        max_breadcrumbs=0,
        before_send=without_error_text,
    )
    agent.around(in_scope_of_task)
    logging.getLogger("actonce.handlers").addFilter(report_failure)


def without_error_text(event: Any, hint: Any) -> Any:
    for error in event.get("exception", {}).get("values", []):
        error.pop("value", None)
    return event


@functools.lru_cache(maxsize=10_000)
def scope_of(task: str) -> Any:
    scope = sentry_sdk.get_isolation_scope().fork()
    scope.set_tag("task", task)
    return scope


def in_scope_of_task(call: Call) -> Generator[None]:
    if call.type != "attempt":
        return
    with use_isolation_scope(scope_of(call.task)) as scope:
        ctx = current_context()
        user = ctx.conversation.user if ctx is not None and call.conversation else None
        scope.set_user({"id": user} if user else None)
        yield


def report_failure(record: logging.LogRecord) -> bool:
    if record.levelno == logging.ERROR and hasattr(record, "actonce_task"):
        with use_isolation_scope(scope_of(vars(record)["actonce_task"])):
            if record.exc_info:
                sentry_sdk.capture_exception(record.exc_info)
            else:
                sentry_sdk.capture_message("a task has failed", "error")
    return True

"""Limits and closes the Django connections of an agent's tasks. It needs asgiref 3.13 or later.

Django keeps a connection for each thread until a request ends, and a task is no request. With this recipe, tasks open
at most ten connections in each process, and each is closed when its function returns.

Copy this file next to your agent's module. Call `django.setup()` at the top of that module, and `install(agent)` at its
top level. Put `@database` on each sync function that queries, above any `@transaction.atomic`, and call no model inside
it. Outside a task, as in a view, the decorator does nothing.

Async code needs no decorator, because each call of `aget` or `sync_to_async` counts as one such function. So run other
blocking work with `asyncio.to_thread`. Read with `async for`, because `aiterator()` loses its connection after the
first chunk.
"""

import functools
import threading
from collections.abc import AsyncGenerator, Callable, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from typing import Any

from asgiref.sync import ThreadSensitiveContext
from django.db import connections
from django.db.backends.signals import connection_created
from django.utils.asyncio import async_unsafe

from actonce import Agent, Call, NonRetryable, SyncContext

in_task = ContextVar("in_task", default=False)
permits = threading.Semaphore(10)
threads_with_permit: set[int] = set()


def install(agent: Agent) -> None:
    """Make the agent's tasks query only in short functions."""
    connection_created.connect(refuse_other_queries)
    agent.around(django_in_tasks)
    agent.around(django_on_the_loop)


def database(function: Callable[..., Any]) -> Any:
    """Let the function query in a task, and close its connections when it returns."""

    @functools.wraps(function)
    def run(*args: Any, **kwargs: Any) -> Any:
        if any(isinstance(arg, SyncContext) for arg in args):
            raise NonRetryable("a @database function must not wait: move its queries into one without ctx")
        if not in_task.get() or threading.get_ident() in threads_with_permit:
            return function(*args, **kwargs)
        with permits:
            threads_with_permit.add(threading.get_ident())
            try:
                return function(*args, **kwargs)
            finally:
                threads_with_permit.remove(threading.get_ident())
                connections.close_all()

    return async_unsafe(run)


def refuse_other_queries(connection: Any, **details: Any) -> None:
    if in_task.get() and threading.get_ident() not in threads_with_permit:
        connection.close()
        raise NonRetryable("query in a short function with @database")


def django_in_tasks(call: Call) -> Generator[None]:
    if threading.get_ident() in threads_with_permit:
        raise NonRetryable(f"call {call.name} before or after the @database function")
    token = in_task.set(True)
    try:
        yield
    finally:
        in_task.reset(token)


class DatabaseThread(ThreadPoolExecutor):
    """Runs each call of `sync_to_async` as a `@database` function."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return super().submit(copy_context().run, database(function), *args, **kwargs)


async def django_on_the_loop(call: Call) -> AsyncGenerator[None]:
    if call.is_nested:
        return
    thread = DatabaseThread(max_workers=1)
    try:
        async with ThreadSensitiveContext(executor=thread):
            yield
    finally:
        thread.shutdown(wait=False)

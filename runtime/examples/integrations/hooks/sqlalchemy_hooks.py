"""Gives each short function a SQLAlchemy transaction of its own, so that no task holds a connection while it waits.

Copy this file next to your agent's module. Create your engine with `pool_pre_ping=True`, and call
`install(agent, engine)` at the top level of that module. Then decorate each function that queries:

    @transaction
    def add_order(item: str) -> None:
        session.get().add(Order(item=item))

The transaction commits when the function returns, and rolls back if it raises an error. A step or a tool may call such
a function and then its model, but never call a model inside one. Write only in steps or effects, because the handler's
own code runs again in a replay.

For an async engine, pass `async_engine=` to `install`, and use `@async_transaction`. The function stays a plain `def`,
so that it cannot await a model, and its callers write `await add_order(item)`.

Count your connections: a default pool opens up to 15 in each process, and PostgreSQL allows 100 in all by default.
"""

import asyncio
import contextlib
import functools
import inspect
from collections.abc import Callable, Coroutine, Generator
from contextvars import ContextVar
from typing import Any

from sqlalchemy.orm import Session

from actonce import Agent, Call, NonRetryable, SyncContext


class NoSession:
    """The value of `session` outside a transaction."""

    def __getattr__(self, name: str) -> Any:
        raise NonRetryable("use the session in a short function with @transaction")


NO_SESSION = NoSession()
session: ContextVar[Any] = ContextVar("session", default=NO_SESSION)
engines: dict[str, Any] = {}


def install(agent: Agent, engine: Any = None, *, async_engine: Any = None) -> None:
    """Choose the engines of the two decorators, and make the agent refuse a step inside a transaction."""
    engines.update({"sync": engine, "async": async_engine})
    agent.around(no_step_in_a_transaction)


def transaction(function: Callable[..., Any]) -> Callable[..., Any]:
    """Run the function in a new transaction, or in that of its caller."""

    @functools.wraps(function)
    def run(*args: Any, **kwargs: Any) -> Any:
        if isinstance(session.get(), Session):
            return function(*args, **kwargs)
        with contextlib.suppress(RuntimeError):
            asyncio.get_running_loop()
            raise NonRetryable("this would block the event loop: call it with ctx.step or asyncio.to_thread")
        with Session(engines["sync"], expire_on_commit=False) as own:
            return call_and_commit(own, function, args, kwargs)

    return run


def async_transaction(function: Callable[..., Any]) -> Callable[..., Coroutine[Any, Any, Any]]:
    """Turn a plain function into an async one, which runs in a new transaction of the async engine."""
    from sqlalchemy.ext.asyncio import AsyncSession  # It needs greenlet, which a sync app may lack.

    @functools.wraps(function)
    async def run(*args: Any, **kwargs: Any) -> Any:
        async with AsyncSession(engines["async"], expire_on_commit=False) as own:
            return await own.run_sync(call_and_commit, function, args, kwargs)

    return run


def call_and_commit(own: Session, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    if inspect.iscoroutinefunction(function) or any(isinstance(arg, SyncContext) for arg in args):
        raise NonRetryable("a transaction must not wait: move its queries into a plain def without ctx")
    token = session.set(own)
    try:
        result = function(*args, **kwargs)
        own.commit()
        return result
    finally:
        session.reset(token)


def no_step_in_a_transaction(call: Call) -> Generator[None]:
    """A step's result would stay saved after a rollback."""
    if isinstance(session.get(), Session):
        raise NonRetryable(f"call {call.name} before or after the transaction")
    yield

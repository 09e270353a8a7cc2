"""Keeps the coroutines that the calls of `ctx` have returned to one run, in the process in which its handler runs.

They answer two questions:

- Has the handler forgotten an `await`? `ctx.post("bank", 40)` alone sends nothing, so the task must not succeed.
  And `if ctx.wait_for("approval"):` waits for nobody, so the handler's next call must not happen.
- Has other code of the handler run during a step? Only if none has, a change to a variable is that step's work.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - asks what the tasks of a handler wait for
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple, TypeVar, cast

from actonce.core.errors import NonRetryable
from actonce.features.steps.calls import current_task, is_on_loop
from actonce.features.steps.functions import inside
from actonce.features.steps.watched_coroutine import WatchedCoroutine, unwrapped

KEPT_MIN = 64
"""With fewer coroutines than this, the finished ones are not cleared away."""
BRANCHES_MAX = 64
"""More branches are not followed, since each of their steps would have to look at all of them."""

_Result = TypeVar("_Result")
_Task = asyncio.Task[Any]


class _Made(NamedTuple):
    """Where a coroutine comes from."""

    method: str
    step: str
    """The label of the step whose function has made the call, or ""."""

    @property
    def caller(self) -> str:
        """Who has made the call, for an error."""
        return f"step {self.step!r}" if self.step else "the handler"


class Coroutines:
    """Those of one run. Any thread. Implements `Observer`."""

    def __init__(self) -> None:
        self.has_threads = False
        """Whether a sync handler has made a step in another thread than its own. Threads cannot be followed."""
        self._made: dict[Any, _Made] = {}
        self._kept_max = KEPT_MIN
        self._branches: dict[_Task | None, str] = {}
        """The asyncio tasks that have made calls, each with the step inside which it has made its first."""
        self._calls = 0
        self._calls_outside_steps = 0
        self._steps_with_calls: set[str] = set()
        self._forgotten = ""
        """Describes a call that was not awaited. Once it is set, the run can make no further call."""
        self._tested: dict[Any, _Task | None] = {}
        """The coroutines that were tested for truth, each with the asyncio task that has done so."""
        self._eager_loop: asyncio.AbstractEventLoop | None = None
        """The handler's loop, if it has a task factory, which may begin each task as it is made."""
        self._of_this_turn: set[object] = set()
        """On such a loop, the coroutines that were made in its current turn."""

    def lead(self) -> None:
        """Note that the current asyncio task runs the handler."""
        self._branches[asyncio.current_task()] = ""
        loop = asyncio.get_running_loop()
        if loop.get_task_factory() is not None:
            self._eager_loop = loop

    def add(self, method: str, coroutine: Coroutine[Any, Any, _Result]) -> Coroutine[Any, Any, _Result]:
        """Keep the coroutine that this method has made, and return its proxy.

        Raises:
            NonRetryable: the handler has gone on without awaiting an earlier call.
        """
        if self._tested:
            self._check_tested()
        if self._forgotten:
            coroutine.close()
            raise NonRetryable(f"{self._forgotten}: add `await`")
        step = inside.get() or ""
        self._made[coroutine] = _Made(method, step)
        self._branches.setdefault(current_task(), step)
        if self._eager_loop is not None and is_on_loop(self._eager_loop):
            if not self._of_this_turn:
                self._eager_loop.call_soon(self._of_this_turn.clear)
            self._of_this_turn.add(coroutine)
        self._calls += 1
        if step:
            self._steps_with_calls.add(step)
        else:
            self._calls_outside_steps += 1
        if len(self._made) > self._kept_max:
            self._clear_finished()
        return cast("Coroutine[Any, Any, _Result]", WatchedCoroutine(coroutine, self))

    def _clear_finished(self) -> None:
        for coroutine in list(self._made):
            if coroutine.cr_frame is None:
                self._made.pop(coroutine, None)
        for branch in list(self._branches):
            if branch is None or branch.done():
                self._branches.pop(branch, None)
        self._steps_with_calls &= {made.step for made in list(self._made.values())}
        self._kept_max = KEPT_MIN + 2 * len(self._made)

    # A forgotten await

    def tested(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Note a test for truth. That alone is no fault, since `if call: await call` may follow."""
        if not _has_begun(coroutine):
            self._tested[coroutine] = current_task()

    def dropped(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Note that nothing can await this coroutine any more."""
        if not _has_begun(coroutine):
            self._give_up(coroutine)

    def _check_tested(self) -> None:
        """Give up each call that the current asyncio task has tested and not begun, as it now makes another one."""
        for coroutine, tester in list(self._tested.items()):
            if _has_begun(coroutine):
                self._tested.pop(coroutine, None)
            elif tester is current_task() and _task_of(coroutine) is None:
                self._give_up(coroutine)

    def _give_up(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        made = self._made[coroutine]
        self._forgotten = f"{made.caller} has gone on without awaiting its call of `{made.method}`, which did nothing"
        coroutine.close()

    def check_awaited(self, step: str = "") -> None:
        """Raise `NonRetryable` if the handler, or the function of this step, has returned before a call has begun."""
        if step and step not in self._steps_with_calls:
            return
        for coroutine, made in list(self._made.items()):
            is_in_scope = not step or made.step == step
            is_new = coroutine in self._of_this_turn
            if coroutine.cr_frame is not None and is_in_scope and _give_up_if_forgotten(coroutine, is_new=is_new):
                self._forgotten = (
                    f"{made.caller} has returned without awaiting its call of `{made.method}`, which did nothing"
                )
        if self._forgotten:  # also if the handler has caught this error of a step
            raise NonRetryable(f"{self._forgotten}: add `await`")

    # Other code of the handler

    def follow_branches(self, *, is_in_step: bool) -> Callable[[], bool]:
        """Return a function that tells whether other code than that of a call's function may have run since now.

        Args:
            is_in_step: the call is an effect inside a step, so the functions of steps count as other code too.
        """

        def count_calls() -> int:
            return self._calls if is_in_step else self._calls_outside_steps

        own = current_task()
        branches = [
            branch
            for branch, step in list(self._branches.items())
            if branch is not None and branch is not own and not branch.done() and (is_in_step or not step)
        ]
        if len(branches) > BRANCHES_MAX:
            return lambda: True
        calls = count_calls()
        awaited = {branch: self._awaited_by(branch, is_in_step=is_in_step) for branch in branches}

        def may_have_run() -> bool:
            others = (branch for branch in branches if branch is not current_task())
            has_moved = any(self._awaited_by(one, is_in_step=is_in_step) is not awaited[one] for one in others)
            return has_moved or count_calls() != calls or self.has_threads

        return may_have_run

    def _awaited_by(self, branch: _Task, *, is_in_step: bool) -> object:
        """Return the call of `ctx`, or else the future, that a branch waits for. It is another once that has run."""
        awaited: object = None if branch.done() else unwrapped(branch.get_coro())
        while inspect.iscoroutine(awaited):
            made = self._made.get(awaited)
            if made is not None and bool(made.step) == is_in_step:
                break
            awaited = unwrapped(awaited.cr_await)
        return awaited


def _has_begun(coroutine: Any) -> bool:
    """Whether a coroutine has run, or was closed."""
    return inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED


def _task_of(coroutine: object) -> _Task | None:
    """Return the asyncio task that was created for this coroutine, if there is one."""
    tasks = asyncio.all_tasks() if current_task() else ()
    return next((task for task in tasks if unwrapped(task.get_coro()) is coroutine), None)


def _give_up_if_forgotten(coroutine: Any, *, is_new: bool) -> bool:
    """Return whether a coroutine has neither begun nor been cancelled. If so, see to it that it never begins.

    Args:
        is_new: it was made in this turn of the loop. An eager task of it has begun, but counts as any other task would.
    """
    has_begun = _has_begun(coroutine)
    if has_begun and not is_new:
        return False
    task = _task_of(coroutine)
    if task is not None:
        return not task.cancelling() and task.cancel()
    if not has_begun:
        coroutine.close()
    return not has_begun

"""Takes each call of `ctx` to the run's `Calls`, wherever the handler runs.

`Calls` (`context_calls.py`) carries the calls out, and always lives in the replica's process. The handler may run there
too, or in a worker process. So `Context` uses a `Backend`, as in `backend.call(Calls.patched, name)`. `LocalBackend`
simply calls that method. `WorkerBackend` (`server/process/backend.py`) sends its name and arguments to the replica.
That is why the protocol tells apart calls that are all the same to `LocalBackend`.

The *main flow* is the handler's own code, without the asyncio tasks and threads that it starts.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar

from actonce.core.world import RunAsync
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.first import WaitCall
from actonce.features.changes.arguments import Recorder
from actonce.features.effects.options import Effect
from actonce.features.memory.api import MemoryView
from actonce.features.quotas.api import Spending
from actonce.features.steps.calls import Call, is_on_loop
from actonce.features.steps.coroutines import Coroutines
from actonce.features.steps.functions import check_function, run_from_thread
from actonce.features.steps.options import Step
from actonce.features.waits.api import SyncWaitRunner
from actonce.features.waits.deadlines import Until
from actonce.features.waits.specs import WaitSpec
from actonce.model.run import Run

_Args = ParamSpec("_Args")
_Result = TypeVar("_Result")
Method = Callable[Concatenate[Calls, _Args], _Result]
"""A method of `Calls`, such as `Calls.post`."""


class Pending(Protocol):
    """A step or a wait that has not begun. Call one of its methods, once."""

    def perform(self) -> Coroutine[Any, Any, Any]:
        """Return the coroutine that performs it on the handler loop."""

    def perform_here(self) -> Any:
        """Perform it in a thread of a sync handler, and block that thread until it ends."""


class Backend(Protocol):
    """What `Context` and `SyncContext` hand their calls to. Any thread may use it."""

    run: Run
    memory: MemoryView
    coroutines: Coroutines
    recorder: Recorder

    # Where the handler runs

    def lead_thread(self, run_async: RunAsync) -> None:
        """Make this thread the main flow of a sync handler, which reaches the handler loop with `run_async`."""

    def is_main_flow(self) -> bool:
        """As `Context.in_main_flow`."""

    def is_main_thread(self) -> bool:
        """As `SyncContext.in_main_flow`."""

    def is_on_loop(self) -> bool:
        """Whether the caller runs on the handler loop."""

    def loop_time(self) -> float: ...

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Run `function()` on the handler loop, and block until it ends."""

    # Calls with plain arguments and results, which a worker pickles

    def call(self, method: Method[_Args, _Result], /, *args: _Args.args, **kwargs: _Args.kwargs) -> _Result:
        """A call that does not wait."""

    def notify(self, method: Method[_Args, None], /, *args: _Args.args, **kwargs: _Args.kwargs) -> None:
        """As `call`, but a worker learns neither of its end nor of its error."""

    def ask(
        self, method: Method[_Args, Coroutine[Any, Any, _Result]], /, *args: _Args.args, **kwargs: _Args.kwargs
    ) -> Coroutine[Any, Any, _Result]:
        """A call that is awaited, and is not recorded."""

    def declare(
        self, method: Method[_Args, Coroutine[Any, Any, _Result]], /, *args: _Args.args, **kwargs: _Args.kwargs
    ) -> Coroutine[Any, Any, _Result]:
        """A call that is recorded. Its place in the handler's order is fixed now."""

    def wait(self, method: Method[_Args, WaitSpec], /, *args: _Args.args, **kwargs: _Args.kwargs) -> Pending:
        """A durable wait."""

    def portable(self, value: object, pack: Callable[[object], bytes]) -> object:
        """Make a user's value, such as that of a signal, fit to be an argument of the calls above.

        The value may not be picklable, so a worker returns `Packed(pack(value))`. `LocalBackend` returns it as it is.
        """

    # Calls with functions or types, which stay in a worker

    def step(
        self, name: str | Step, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Pending: ...

    def effect(
        self, name: str | Effect, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Coroutine[Any, Any, Any]: ...

    def wait_for(self, name: str, timeout: Until | None, returns: Any) -> Pending: ...

    def first(self, calls: Mapping[str, WaitCall]) -> Pending: ...

    def next_message(self, timeout: Until | None, anyone: bool) -> Pending: ...

    def quota(self, name: str, *, unsent: tuple[type[BaseException], ...], **options: Any) -> Spending: ...


class LocalBackend:
    """The `Backend` of a handler that runs in the replica's process."""

    run_async: RunAsync
    sync_waits: SyncWaitRunner
    """Both are set by `lead_thread`."""

    def __init__(self, calls: Calls) -> None:
        self.calls = calls
        self.run = calls.run
        self.memory = calls.memory
        self.coroutines = calls.steps.coroutines
        self.recorder = calls.steps.recorder
        self._passed_on = calls.memory._transaction.copies.passed_on

    def lead_thread(self, run_async: RunAsync) -> None:
        def step(name: str | Step, fn: Callable[..., Any], /, *args: Any) -> Any:
            return self.step(name, fn, args, {}).perform_here()

        self.calls.steps.lead()
        # The thread of a step's function may use this too, and `run_from_thread` refuses one whose call has timed out.
        self.run_async = partial(run_from_thread, run_async)
        # A wait records its beginning and its end as steps, which a sync handler must perform in its own thread.
        self.sync_waits = SyncWaitRunner(self.calls.waits, step=step, run_async=run_async)

    def is_main_flow(self) -> bool:
        return self.calls.steps.is_main_flow()

    def is_main_thread(self) -> bool:
        return self.calls.steps.is_main_thread()

    def is_on_loop(self) -> bool:
        return is_on_loop(self.calls.services.world.runner.loop)

    def loop_time(self) -> float:
        return self.calls.steps.replay.now()

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        return run_from_thread(self.calls.services.world.runner.from_thread, function)

    def call(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        return method(self.calls, *args, **kwargs)

    notify = ask = declare = call  # they differ only for a worker process

    def wait(self, method: Callable[..., WaitSpec], /, *args: Any, **kwargs: Any) -> Pending:
        return _Wait(self, method(self.calls, *args, **kwargs))

    def portable(self, value: object, pack: Callable[[object], bytes]) -> object:
        self._passed_on(value)
        return value

    def step(self, name: str | Step, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Pending:
        self._passed_on(fn, args, kwargs)
        check_function("step", name.name if isinstance(name, Step) else name, fn)
        return _Step(self, self.calls.steps.declare(name, fn, args, kwargs))

    def effect(
        self, name: str | Effect, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Coroutine[Any, Any, Any]:
        self._passed_on(fn, args, kwargs)
        return self.calls.effects.declare(name, fn, args, kwargs)

    def wait_for(self, name: str, timeout: Until | None, returns: Any) -> Pending:
        return self.wait(Calls.wait_for, name, timeout, returns)

    def first(self, calls: Mapping[str, WaitCall]) -> Pending:
        return self.wait(Calls.first, calls)

    def next_message(self, timeout: Until | None, anyone: bool) -> Pending:
        return self.wait(Calls.next_message, timeout, anyone)

    def quota(self, name: str, **options: Any) -> Spending:
        return self.calls.quota(name, **options)


@dataclass(slots=True)
class _Step:
    """The `Pending` of a step."""

    backend: LocalBackend
    call: Call

    def perform(self) -> Coroutine[Any, Any, Any]:
        return self.backend.calls.steps.perform(self.call)

    def perform_here(self) -> Any:
        return self.backend.calls.steps.perform_in_thread(self.call, self.backend.run_async)


@dataclass(slots=True)
class _Wait:
    """The `Pending` of a durable wait."""

    backend: LocalBackend
    spec: WaitSpec

    def perform(self) -> Coroutine[Any, Any, Any]:
        return self.backend.calls.waits.wait(self.spec)

    def perform_here(self) -> Any:
        return self.backend.sync_waits.wait(self.spec)

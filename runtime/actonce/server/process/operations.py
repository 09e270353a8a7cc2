"""What a worker may ask of its replica: any method of `Calls`, and the calls that need code on both sides."""

from __future__ import annotations

import math
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextvars import Context
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any, Protocol

from actonce.core.errors import GateClosed
from actonce.core.values.typed import Packed
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.first import WaitCall
from actonce.features.effects.function_sink import idempotency_key
from actonce.features.effects.options import Effect
from actonce.features.quotas.api import Spending
from actonce.features.replay.identity import Identity
from actonce.features.steps.calls import Origin, origin
from actonce.features.steps.functions import latest
from actonce.features.steps.options import Step
from actonce.features.steps.threads import USES_THREAD
from actonce.features.waits.deadlines import Until
from actonce.features.waits.specs import WaitSpec
from actonce.features.waits.terms import Expected
from actonce.server.process.messages import Function
from actonce_crdt import Json, unpack_value

_Pending = Coroutine[Any, Any, Any]


class Invoker(Protocol):
    """Calls the functions that belong to the current request."""

    async def invoke(self, function: Function, *args: Any, key: str | None = None, until: float = math.inf) -> Any:
        """Call the function in the worker, and return its result, `Packed` if it has notes, or raise its error."""
        ...

    def wants_retry(self, error: Exception, *, on_timeout: bool) -> bool:
        """What the step's `retry_on` said of an error of its function, or `on_timeout` for the step's own timeout."""
        ...


class Operations:
    """Those of one attempt. Each is called on the handler loop, with the context variables of its request."""

    def __init__(self, calls: Calls, *, invoker: Invoker) -> None:
        self._calls = calls
        self._invoker = invoker
        self.variables: dict[int | None, Context] = {}
        """The context variables of each request that makes an operation."""
        self._opaque: dict[object, object] = {}
        self._cursors: dict[int, Iterator[Any]] = {}
        self._spendings: dict[int, Spending] = {}

    def serve(self, operation: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """The answer to a request, or a coroutine that gives it. A method here replaces its namesake in `Calls`."""
        method = getattr(self, operation, None) or getattr(self._calls, operation)
        answer = method(*args, **kwargs)
        return self._calls.waits.wait(answer) if isinstance(answer, WaitSpec) else answer

    # Steps and effects

    def step(
        self, options: Step, identity: Identity, *, retries_timeout: bool, input: Any, uses_thread: bool
    ) -> _Pending:
        async def function() -> Any:
            return await self._invoker.invoke(Function.MAIN)

        setattr(function, USES_THREAD, uses_thread)
        self._identify(identity, input=input)
        options.retry_on = lambda error: self._invoker.wants_retry(error, on_timeout=retries_timeout)
        return self._calls.step(options, function)

    def effect(self, options: Effect, identity: Identity, call: bytes, *, has_lookup: bool) -> _Pending:
        async def function(*shown: Any, **named: Any) -> Any:
            until = min(self._calls.services.gate.until, self._calls.run.until)
            try:
                return await self._invoker.invoke(Function.MAIN, key=idempotency_key(), until=until)
            except Exception as error:  # only the worker has the declared classes
                options.refusals = () if self._invoker.wants_retry(error, on_timeout=True) else (type(error),)
                raise

        async def lookup(key: str) -> Any:
            return await self._invoker.invoke(Function.LOOKUP, key)

        self._identify(identity)
        options.lookup = lookup if has_lookup else None
        described: Any = unpack_value(call)
        check = partial(self._invoker.invoke, Function.CHECK)
        return self._calls.effects.declare(options, function, tuple(described["args"]), described["kwargs"], check)

    def _identify(self, identity: Identity, *, input: Any = None) -> None:
        """Each object that the digest does not cover has a stand-in here, by its id in the worker."""
        place: Origin | None = origin.get()
        assert place is not None
        stand_ins = tuple(self._opaque.setdefault(number, object()) for number in identity.opaque)
        origin.set(replace(place, identity=replace(identity, opaque=stand_ins), input=input))

    def made_by(self, request: int | None) -> Any:
        """The latest operation of the request with this number; None if there is none."""
        return self.variables[request].get(latest) if request in self.variables else None

    def arguments_changed(self, changes: bytes, label: str) -> None:
        self._calls.steps.note_changes(label, changes)

    def caught_cancellation(self, label: str | None) -> None:
        self._calls.steps.caught_in_worker(label)

    def may_catch_cancellation(self, request: int) -> bool:
        """Whether this request may be the replay of a step whose function has caught a cancellation."""
        operation = self.made_by(request)
        return operation is not None and self._calls.steps.cancellations.may_be_noted(operation)

    def recorded_changes(self, request: int) -> tuple[str, bytes]:
        operation = self.made_by(request)
        if operation is None:
            return "", b""
        return operation.id, self._calls.steps.recorded_changes(operation)

    def changes_lost(self, label: str, reason: str) -> None:
        self._calls.steps.changes_lost(label, reason)

    def fail(self, reason: str) -> None:
        self._calls.steps.fail(reason)

    # Typed waits

    def first(self, calls: Mapping[str, WaitCall], packed_message: str | None) -> WaitSpec:
        """`packed_message` is the keyword of a wait for a message whose payload the worker unpacks."""
        spec = self._calls.first(calls, partial(self.wait_for, is_in_first=True))
        if packed_message is None:
            return spec
        return replace(spec, parts={**spec.parts, packed_message: self._packed(spec.parts[packed_message])})

    def wait_for(
        self, name: str, timeout: Until | None, *, is_typed: bool, expected: Sequence[Any], is_in_first: bool = False
    ) -> WaitSpec:
        spec = self._calls.wait_for(name, timeout, Packed, Expected(*expected))
        which_signal = (name,) if is_in_first else ()

        async def resolve(key: Json) -> Any:
            assert spec.resolve is not None
            value = await spec.resolve(key)
            if is_typed:  # inside the wait, so that a retry by an operator takes the next signal
                await self._invoker.invoke(Function.CHECK, value, *which_signal)
            return value

        return replace(spec, resolve=resolve)

    def next_message(self, timeout: Until | None, anyone: bool, *, is_packed: bool = True) -> WaitSpec:
        spec = self._calls.next_message(timeout, anyone)
        return self._packed(spec) if is_packed else spec

    def _packed(self, spec: WaitSpec) -> WaitSpec:
        """Have a wait for a message return its payload packed."""

        async def resolve(recorded: Any) -> Any:
            assert spec.resolve is not None
            await spec.resolve(recorded)  # raises if it does not fit
            return Packed(recorded[1])

        return replace(spec, resolve=resolve)

    # Memory

    def memory(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        return getattr(self._calls.memory._transaction, method)(*args, **kwargs)

    def memory_now_ms(self) -> int:
        return self._calls.memory._transaction.now_ms

    def memory_text(self, name: str) -> str:
        return self._calls.memory._transaction.draft(name).text

    def open_cursor(self, cursor: int, method: str, /, *args: Any, **kwargs: Any) -> None:
        self._cursors[cursor] = self.memory(method, *args, **kwargs)

    def read_cursor(self, cursor: int, count: int) -> list[Any]:
        page = list(islice(self._cursors[cursor], count))
        if len(page) < count:
            del self._cursors[cursor]
        return page

    # Quotas

    @property
    def holds_permits(self) -> bool:
        return any(spending.spend is not None for spending in self._spendings.values())

    def quota(self, number: int, name: str, /, **options: Any) -> None:
        self._spendings[number] = self._calls.quota(name, **options)

    async def enter_quota(self, number: int) -> None:
        await self._spendings[number].__aenter__()

    def spend(self, number: int, method: str, /, *args: Any, **kwargs: Any) -> None:
        if number in self._spendings:
            getattr(self._spendings[number].spend, method)(*args, **kwargs)

    def exit_quota(self, number: int, *, failed: bool, is_unsent: bool) -> None:
        spending = self._spendings.pop(number, None)
        if spending is not None and spending.spend is not None:
            if is_unsent:
                spending.spend.unsent()
            spending.end(GateClosed("the call in the worker process did not end well") if failed else None)

    def close(self) -> None:
        """The attempt is over. A call that still holds permits may have been sent."""
        for number in list(self._spendings):
            self.exit_quota(number, failed=True, is_unsent=False)

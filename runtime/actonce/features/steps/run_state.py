"""A framework's call as a step that also restores what the call changed in the state of its run.

The record travels as a change to an argument of the step, so it is kept with an error or a cancellation too. It holds
every batch that is not known to be recorded yet: whichever step is recorded first, a replay has all that came before.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from hashlib import blake2b
from typing import Any, Protocol

import anyio

from actonce.core.blocks import contextmanager
from actonce.core.versions import RECORDS_VERSION
from actonce.features.changes.arguments import effect_changes
from actonce.features.changes.sharing import Shared
from actonce.features.changes.watch import NOTE_BYTES_MAX, TOO_LARGE, Batch, EffectChanges, Watch
from actonce.features.steps.functions import within
from actonce.features.steps.options import Step
from actonce.features.steps.outside_steps import WatchedCall, watch_call
from actonce.features.steps.watching import watcher
from actonce.model.run import Run

PATIENCE_S = 10.0
"""How long a call that may have changed the state waits for those beside it, so that they are recorded together."""
CANCEL_S = 0.5
"""How long it waits once one of those has raised. A framework then cancels it, and a retry runs them all again."""
POLL_S = 0.005
AFTER_MAX = 100
"""How many of the latest unrecorded calls a record names."""
INLINE_BYTES_MAX = 16 * 1024


class StepContext(Protocol):
    """The calls of a `Context` that a `RunState` makes."""

    def step(self, name: Step, fn: Callable[..., Any], /) -> Awaitable[Any]: ...

    def substep(self, key: str, fn: Callable[[], Awaitable[Any]], /) -> Awaitable[Any]: ...


class RunState:
    """The steps of the calls that are given one object. See `Context.run_state`."""

    def __init__(
        self,
        context: StepContext,
        run: Run,
        state: object,
        *,
        name: str,
        cure: str,
        mesh_version: Callable[[], int],
        warn: Callable[[str], None],
    ) -> None:
        self._context = context
        self._mesh_version = mesh_version
        shared = Shared(run, run.spec.handler, state)
        self.watch = Watch(name, state, shared, warn=warn, cure=cure, is_exact=run.spec.is_exact)
        if (watching := watcher.get()) is not None:
            watching.states.append(state)
        self._unconfirmed: list[Batch] = []
        self._waiting: list[anyio.CancelScope] = []
        self._closings = 0
        self._entry = anyio.Lock(fast_acquire=True)
        """Calls that must wait start in the order in which they came."""
        self._committing: set[str] = set()
        self._restoring: list[int] = []
        self._unrecorded: set[str] = set()
        self._unrecorded_counts = Counter[str]()
        self._unrecorded_ended: list[str] = []
        self._large: dict[str, str | None] = {}
        self._large_lock = anyio.Lock()

    def has_earlier_release(self) -> bool:
        """Whether a replica that cannot read these records may take the task over."""
        return self._mesh_version() < RECORDS_VERSION

    async def step(self, step: Step, body: Callable[[], Awaitable[Any]], notes: dict[str, Any]) -> Any:
        """As `ctx.step(step, body)`, for a step with a key and a JSON result. Call it on the handler loop.

        Args:
            notes: an empty dict to which `body` may add JSON data. A replay fills it again, also before an error.

        Raises:
            ConfigError: the changes of a skipped call cannot be made again.
        """
        call = f"{step.name} {step.key}"
        carried: list[Batch] = []
        has_run = False

        async def run(record: dict[str, Any]) -> Any:
            nonlocal has_run
            has_run = True
            may_wait = True
            try:
                return await self._call(call, body, notes)
            except BaseException as error:
                may_wait = isinstance(error, Exception)
                raise
            finally:
                carried.extend(self._unconfirmed)
                if carried:
                    self._committing.add(call)
                if carried or notes:
                    await self._write(record, call, carried, notes, may_wait=may_wait)

        record: dict[str, Any] = {}
        self.watch.check()
        try:
            result = await self._context.step(step, partial(run, record))
        finally:
            self._committing.discard(call)
            if record and not has_run:
                await self._restore(record, notes)
        self._unconfirmed = [one for one in self._unconfirmed if one not in carried]
        return result

    async def watch_call(
        self, function: Callable[..., Any], body: Callable[[], Awaitable[None]], roots: dict[str, Any]
    ) -> WatchedCall:
        """See `outside_steps.watch_call`."""
        return await watch_call(self.watch, function, body, roots)

    @contextmanager
    def unrecorded(self, call: str) -> Iterator[None]:
        """The block of a call that runs again in a replay. A batch that may hold its changes is restored after it."""
        self._unrecorded_counts[call] += 1
        call += f" {self._unrecorded_counts[call]}"
        self._unrecorded.add(call)
        try:
            yield
        finally:
            self._unrecorded.discard(call)
            if self.watch.running:
                self._unrecorded_ended.append(call)

    @contextmanager
    def watching_effects(self, *, are_given_it: bool = False) -> Iterator[None]:
        """The block, inside a step, whose effects record their changes to this state and to those of outer runs.

        Args:
            are_given_it: they can reach the state, whatever their arguments.
        """
        outer = effect_changes.get()
        watch, roots = outer.args if isinstance(outer, partial) else (self.watch, {})
        own = {"inner " * len(roots) + name: state for name, state in self.watch.roots.items()}
        token = effect_changes.set(partial(EffectChanges, watch, roots | own, is_given=are_given_it))
        try:
            yield
        finally:
            effect_changes.reset(token)

    # The first run

    async def _call(self, call: str, body: Callable[[], Awaitable[Any]], notes: dict[str, Any]) -> Any:
        watch = self.watch
        async with self._entry:
            while self._committing or self._restoring:
                await _until(lambda: not (self._committing or self._restoring))
                await anyio.sleep(POLL_S)  # the hooks after those calls go first, as they do in a replay
        watch.check()
        if call in watch.known:
            result, its_notes = watch.known[call]
            notes.update(its_notes)
            return result
        before = watch.begin(call)
        try:
            with self.watching_effects():
                result = await body()
            watch.check()
        except BaseException as error:
            try:
                if not isinstance(error, GeneratorExit):
                    self._close(call, wake_in_s=CANCEL_S)
            finally:
                watch.running.remove(call)
            raise
        watch.end(call, [result, notes])
        if not watch.running:
            self._close(call)
        elif before.changes():
            await self._await_closing(call)
        watch.check()
        return result

    async def _await_closing(self, call: str) -> None:
        closings = self._closings
        try:
            with anyio.move_on_after(PATIENCE_S) as scope:
                self._waiting.append(scope)
                await anyio.sleep_forever()
        finally:
            if closings == self._closings:
                self._close(call, wake_in_s=0 if scope.cancelled_caught else CANCEL_S)

    def _close(self, call: str, *, wake_in_s: float = 0) -> None:
        self._closings += 1
        for scope in self._waiting:
            scope.deadline = anyio.current_time() + wake_in_s
        self._waiting.clear()
        if (batch := self.watch.close(call)) is not None:
            self._unconfirmed.append(batch)

    async def _write(
        self, record: dict[str, Any], call: str, batches: list[Batch], notes: dict[str, Any], *, may_wait: bool
    ) -> None:
        stored = [{**one, "results": {}} if list(one["results"]) == [call] else one for one in batches]
        text = json.dumps([stored, notes], separators=(",", ":"))
        record.update(clock=self.watch.clock, after=self._unrecorded_ended[-AFTER_MAX:])
        if len(text) <= NOTE_BYTES_MAX:  # also if the call is cancelled below
            record["text"] = text
        if len(text) > INLINE_BYTES_MAX and may_wait:
            record["digest"] = blake2b(text.encode(), digest_size=16).hexdigest()
            await self._large_text(record["digest"], text)
            record.pop("text", None)

    async def _large_text(self, digest: str, text: str | None = None) -> str | None:
        """Store it as a result of its own, which the calls of a batch share; or without `text`, load it."""

        async def given() -> str | None:
            return text

        async with self._large_lock:
            if digest not in self._large:
                with within("run state"):
                    self._large[digest] = await self._context.substep(digest, given)
        return self._large[digest]

    # A replay

    async def _restore(self, record: dict[str, Any], notes: dict[str, Any]) -> None:
        clock = record["clock"]
        self._restoring.append(clock)
        try:
            text = record.get("text")
            if text is None and "digest" in record:
                text = await self._large_text(record["digest"])
            if text is None:
                self.watch.load(TOO_LARGE, self.watch.roots)
                return
            await _until(lambda: self._unrecorded.isdisjoint(record["after"]) and clock == min(self._restoring))
            batches, its_notes = json.loads(text)
            notes.update(its_notes)
            self.watch.clock = max(self.watch.clock, clock)
            for batch in batches:
                self.watch.restore(batch)
        finally:
            self._restoring.remove(clock)


async def _until(condition: Callable[[], bool]) -> None:
    """It polls, because the calls of a sync handler end on another event loop."""
    while not condition():  # noqa: ASYNC110
        await anyio.sleep(POLL_S)

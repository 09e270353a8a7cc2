"""The handler context: the task's identity, and the calls for steps, effects, child tasks, quotas and memory."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from actonce.core.errors import ConfigError, EffectFailed, KeyReused, PayloadInvalid, TaskFailed
from actonce.core.naming import parse_duration_s
from actonce.core.placement import Way
from actonce.core.sink import Stamping
from actonce.core.world import RunAsync
from actonce.engine.services import HandlerServices
from actonce.features.effects.api import Effect
from actonce.features.memory.api import MemoryView
from actonce.features.quotas.api import Spending, SyncSpending
from actonce.features.steps.api import StepRunner, call, inside, within
from actonce.model.run import Run
from actonce.tasks.children import check_run, child_key
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.inbox import check_kind, task_id
from actonce.tasks.readiness import make_terms
from actonce.tasks.values import Hold, check_reads
from actonce_crdt import Done, same_value, unpack_value


@dataclass(frozen=True, slots=True)
class Child:
    """A task spawned by a handler. Pass it to `Context.gather` to wait for its result."""

    id: str


class Context:
    """The first argument of an async handler. It is valid only while that handler runs."""

    def __init__(self, services: HandlerServices, run: Run) -> None:
        self._services = services
        self._run = run
        self.deadline = AttemptDeadline()
        self._steps = StepRunner(services=services.for_steps, run=run, deadline=self.deadline)
        self._steps.lead()
        self._children = Counter[str]()
        self._asked: dict[str, bytes] = {}
        """Children of this attempt -> their payloads."""
        self._posts = Counter[str]()
        self._posting = set[str | None]()
        self._keys: set[str] = set()
        self._raised: dict[tuple[str | None, str, bytes], str] = {}
        """(step or effect, sink, body) -> effect key, for posts that raised. Repeating such a post reuses its key."""
        self._memory = MemoryView(services.memory, run, services.world.wall, services.agent.merges)

    @property
    def task(self) -> str:
        """The task's id, which is the same in every attempt and on every replica."""
        return self._run.task

    @property
    def attempt(self) -> int:
        """The attempt number, counted from 1 across all replicas.

        Only recorded failures advance it: an attempt whose process was killed is not counted.
        """
        return self._run.attempt

    @property
    def fence(self) -> int:
        """The fencing token: the claim's epoch, or the guard's token.

        A resource that remembers the highest token can refuse lower ones. If two replicas both sent effects of a task,
        the later one has the higher token.

        Not promised: that the token differs from that of a claim which no peer saw before its replica died.
        """
        return self._run.fence

    @property
    def memory(self) -> MemoryView:
        """The agent's replicated memory. See `MemoryView`."""
        return self._memory

    def step(self, name: str, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """Run `fn(*args, **kwargs)` and record its result. A rerun of the handler, on any replica, gets that result.

        Once this call returns, `fn` does not run again for this step, whichever replicas die. It does run again if it
        raises or if its replica dies first. One exception: each side of a partition longer than the takeover grace
        period runs the step itself.

        Args:
            name: the step's name within the task. Repeated names become name, name#2, name#3. Steps with
                different names may run concurrently.
            fn: an async function, or a sync one, which runs in a worker thread. It may post, but may not
                contain another step.

        Returns:
            The JSON-like result of `fn` after a msgpack round trip, so a tuple comes back as a list.

        Raises:
            PayloadInvalid, PayloadTooLarge: the result cannot be stored; the limit is 32 MiB.
            StepsChanged: the recorded steps differ, and the task's `on_changed` applies. Do not catch it.
            KeyReused: a step of this name is already running.
            GateClosed: another replica has the task; this handler is being cancelled.
        """
        # Deliberately not async: concurrent steps, as in a `gather`, are ordered as they are written.
        return self._step(self._steps.follow(name), name, fn, args, kwargs)

    async def _step(
        self, before: str, name: str, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Any:
        label = self._steps.label(name)
        try:
            known = await self._steps.known(label, before)
            if known is not None:
                return unpack_value(known.result)
            with within(label):
                value = await call(self._services, fn, args, kwargs)
            return await self._steps.remember(label, before, value)
        finally:
            self._steps.ended(name)

    async def spawn(
        self,
        kind: str,
        payload: object,
        *,
        key: str | None = None,
        priority: int = 0,
        delay: str | float | None = None,
        after: Sequence[Child | str] = (),
    ) -> Child:
        """Submit a child task, which may run on any replica. A rerun of the handler gets the same child.

        The first recorded payload wins. The child keeps running whatever happens to its parent.

        Args:
            key: the child's name within the task. It defaults to the child's position, as with `post`.
            priority, delay, after: as in `Replica.submit`.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge: refused; nothing was stored.
            ConfigError: the kind has "local" placement, which is only for tasks submitted from outside.
            KeyReused: this handler has used the key with another payload.
            GateClosed: another replica has the task, or it was cancelled.
        """
        services = self._services
        run = self._run
        check_kind(services.agent, kind)
        if services.agent.tasks[kind].placement.way is Way.LOCAL:
            raise ConfigError(f"{kind!r} has placement='local', and nobody receives a child: use 'spread' or 'primary'")
        ids = _ids("after", [after] if isinstance(after, str | Child) else after)
        terms = make_terms(services.world.wall(), priority=priority, delay=delay, after=ids)
        name = self._place(self._children) if key is None else key
        task = task_id(kind, child_key(self.task, name))
        packed = services.values.pack("the payload", payload)

        def add(stored: bytes, reply: Callable[[int], None]) -> None:
            check_run(run)
            services.inbox.check_begun(kind)
            reply(services.inbox.add(task, kind, stored, replace(terms, parent=self.task)))

        with Hold() as hold:
            stored = await services.values.store(packed, run, self.deadline, hold=hold)
            if not same_value(self._asked.setdefault(task, stored), stored):
                raise KeyReused(f"key {name!r} names another child of this handler: give each its own key")
            await services.ask(partial(add, stored))
        return Child(task)

    async def gather(self, *tasks: Child | str, return_exceptions: bool = False) -> list[Any]:
        """Wait until all these tasks have finished, and return their results in order.

        While waiting, the handler releases its worker slot, so its children can run however few slots there are, and
        its `timeout` is paused. It resumes when a slot is free. Waiting for a task that is never submitted never ends.

        Raises:
            PayloadInvalid: an argument is neither a child nor a task id, or is this task itself.
            TaskFailed: a task failed, was cancelled or was quarantined. With `return_exceptions` the error is
                returned in place of that result.
        """
        ids = _ids("gather", tasks)
        if self.task in ids:
            raise PayloadInvalid(f"task {self.task!r} waits for itself: it would never end")
        check_run(self._run)
        check_reads(self._run)
        with self.deadline.waiting():
            done: list[Done] = await self._services.ask_unless(
                lambda reply: self._services.children.gather(self._run, ids, reply)
            )
        check_run(self._run)
        results: list[Any] = []
        for task, outcome in zip(ids, done, strict=True):
            value = await self._services.values.unpack(outcome.result, self._run, self.deadline)
            failure = None if outcome.ok else TaskFailed(f"task {task!r} failed: {value!s}")
            if failure is not None and not return_exceptions:
                raise failure
            results.append(value if failure is None else failure)
        return results

    async def post(self, sink: str, body: object, *, key: str | None = None) -> Any:
        """Send an effect to a sink once, and return the sink's receipt.

        A rerun of the handler, on any replica, gets the receipts of its earlier posts. Only the first recorded body is
        ever sent, even if the rerun computes a different one. If a post raised or hit a timeout that the handler set,
        repeating the same post refers to the same effect.

        Args:
            sink: the name of one of the agent's sinks.
            body: JSON-like, at most 32 MiB as msgpack.
            key: the effect's name within the task. It defaults to the post's position in the handler or in the
                enclosing step, so posts without a key must be sequential and in the same order in every attempt.

        Raises:
            EffectFailed: the sink refused it permanently, or it did not succeed within the attempt limit.
            KeyReused: the key was already used in this attempt, or for another sink in an earlier one.
            PayloadInvalid, PayloadTooLarge: the body cannot be stored.
            GateClosed: another replica has the task; this handler is being cancelled.
        """
        if sink not in self._services.agent.sinks:
            known = ", ".join(sorted(self._services.agent.sinks)) or "none"
            raise ConfigError(f"agent {self._services.agent.name!r} has no sink {sink!r}; it has: {known}")
        target = self._services.agent.sinks[sink]
        asked = packed = self._services.values.pack("the body", body)
        if isinstance(target, Stamping):
            packed = self._services.values.pack("the body", target.stamped(body, self._services.world.wall()))
        if key is not None:
            effect = task_id(self.task, key)
            return await self._perform((effect, sink, asked), packed, effect)
        step = inside.get()
        if step in self._posting:
            raise EffectFailed("two posts at once need a key each: positions would depend on which comes first")
        self._posting.add(step)
        try:
            effect = self._raised.get((step, sink, asked)) or f"{self.task}/{self._place(self._posts)}"
            return await self._perform((step, sink, asked), packed, effect)
        finally:
            self._posting.discard(step)

    def quota(
        self,
        name: str,
        *,
        timeout: str | float | None = None,
        nowait: bool = False,
        priority: int = 0,
        scope: str = "",
        unsent: tuple[type[BaseException], ...] = (),
        **units: int,
    ) -> Spending:
        """Acquire permits of a quota: `async with ctx.quota("llm", tokens=1200) as spend:`.

        All units are reserved together or not at all. Usage counts for a full window from the end of the block. After
        an error or a cancellation it counts for `flight` longer, because the request may still arrive. The task's
        `timeout` is paused while the call waits.

        Args:
            timeout: seconds, or a string such as "30s", after which `QuotaTimeout` is raised.
            nowait: raise `QuotaBusy` instead of waiting.
            priority: each level counts as one window of waiting, so low priorities do not starve.
            scope: a provider key or model. Cool-downs that this call triggers apply only to the same scope.
                Printable text of at most 200 bytes.
            unsent: exception types that prove the request was never sent; they return all permits at once.
            units: the estimated usage, with one request by default. `spend.used` corrects it.

        Raises:
            ConfigError: there is no such quota or unit, or an estimate exceeds the whole limit.
            QuotaTimeout, QuotaBusy: no permits were available.
            GateClosed: another replica has the task, or this attempt has ended.
        """
        pool = self._services.quotas.pools.get(name)
        if pool is None:
            known = ", ".join(sorted(self._services.agent.quotas)) or "none"
            raise ConfigError(f"agent {self._services.agent.name!r} has no quota {name!r}; it has: {known}")
        timeout_s = None if timeout is None else parse_duration_s(timeout)
        return Spending(
            self._services.for_quotas,
            self._run,
            self.deadline,
            pool,
            units,
            timeout_s=timeout_s,
            nowait=nowait,
            priority=priority,
            scope=scope,
            unsent=unsent,
        )

    def _place(self, counts: Counter[str]) -> str:
        """The default key of a post or child: its position in the handler or in the enclosing step."""
        step = inside.get()
        if step is None:
            raise ConfigError("a post or a child needs a key in a thread that the handler started: it knows of no step")
        counts[step] += 1
        return f"{step}#{counts[step]}"

    async def _perform(self, post: tuple[str | None, str, bytes], packed: bytes, key: str) -> Any:
        if key in self._keys and self._raised.pop(post, None) != key:
            raise KeyReused(f"effect {key!r} was already posted by this handler: give each post its own key")
        self._keys.add(key)
        _, sink, _ = post
        target = self._services.agent.sinks[sink]
        try:
            return await Effect(
                services=self._services.for_effects,
                run=self._run,
                key=key,
                sink_name=sink,
                sink=target,
                body=packed,
                deadline=self.deadline,
            ).perform()
        except BaseException:
            self._raised[post] = key
            raise


class SyncContext:
    """The first argument of a sync handler, which runs in a worker thread. See `Context`."""

    def __init__(self, context: Context, run: RunAsync) -> None:
        self._context = context
        self._run = run
        context._steps.lead()

    def _ask(self, call: Callable[[], Awaitable[Any]]) -> Any:
        """Run `call()` on the event loop, as part of the step that encloses this thread's code."""
        step = inside.get()
        return self._run(lambda: _awaited(step, call()))

    @property
    def task(self) -> str:
        """As `Context.task`."""
        return self._context.task

    @property
    def attempt(self) -> int:
        """As `Context.attempt`."""
        return self._context.attempt

    @property
    def fence(self) -> int:
        """As `Context.fence`."""
        return self._context.fence

    @property
    def memory(self) -> MemoryView:
        """As `Context.memory`."""
        return self._context.memory

    def step(self, name: str, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """As `Context.step`. A sync `fn` runs in this thread, which blocks until the step is recorded."""
        steps = self._context._steps
        label = steps.label(name)
        try:
            before = steps.follow(name)
            known = self._run(lambda: steps.known(label, before))
            if known is not None:
                return unpack_value(known.result)
            with within(label):
                value = fn(*args, **kwargs)
            if isinstance(value, Awaitable):
                value = self._run(lambda: _awaited(label, value))
            return self._run(lambda: steps.remember(label, before, value))
        finally:
            steps.ended(name)

    def spawn(
        self,
        kind: str,
        payload: object,
        *,
        key: str | None = None,
        priority: int = 0,
        delay: str | float | None = None,
        after: Sequence[Child | str] = (),
    ) -> Child:
        """As `Context.spawn`."""
        child: Child = self._ask(
            lambda: self._context.spawn(kind, payload, key=key, priority=priority, delay=delay, after=after)
        )
        return child

    def gather(self, *tasks: Child | str, return_exceptions: bool = False) -> list[Any]:
        """As `Context.gather`; blocks this thread."""
        results: list[Any] = self._run(lambda: self._context.gather(*tasks, return_exceptions=return_exceptions))
        return results

    def post(self, sink: str, body: object, *, key: str | None = None) -> Any:
        """As `Context.post`; blocks this thread until the effect is done."""
        return self._ask(lambda: self._context.post(sink, body, key=key))

    def quota(
        self,
        name: str,
        *,
        timeout: str | float | None = None,
        nowait: bool = False,
        priority: int = 0,
        scope: str = "",
        unsent: tuple[type[BaseException], ...] = (),
        **units: int,
    ) -> SyncSpending:
        """As `Context.quota`, for a regular `with` block. It blocks this thread while waiting."""
        spending = self._context.quota(
            name, timeout=timeout, nowait=nowait, priority=priority, scope=scope, unsent=unsent, **units
        )
        return SyncSpending(spending, self._run)


def _ids(where: str, tasks: Sequence[Child | str]) -> list[str]:
    ids = [one.id if isinstance(one, Child) else one for one in tasks]
    for one in ids:
        if not isinstance(one, str):
            hint = ": give them one by one, as gather(*children)" if isinstance(one, list | tuple) else ""
            raise PayloadInvalid(f"{where}: {one!r} is neither a child nor the id of a task{hint}")
    return ids


async def _awaited(label: str | None, value: Awaitable[Any]) -> Any:
    with within(label):
        return await value

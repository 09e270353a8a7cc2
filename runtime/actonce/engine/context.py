"""What a handler gets: who it is, and how to act on the world."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from typing import Any

from actonce.core.errors import ConfigError, EffectFailed, KeyReused, PayloadInvalid, TaskFailed
from actonce.core.naming import parse_duration_s
from actonce.core.payloads import pack_payload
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
from actonce_crdt import Done, unpack_value


@dataclass(frozen=True, slots=True)
class Child:
    """A task that a handler asked for; `Context.gather` waits for it."""

    id: str


class Context:
    """The first argument of an async handler. Valid while that handler runs."""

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
        """Posts that raised (step or effect, sink, body) -> effect: whoever posts the same again means the same one."""
        self._memory = MemoryView(services.memory, run, services.world.wall, services.agent.merges)

    @property
    def task(self) -> str:
        """Id of the task: the same in every attempt, on every replica."""
        return self._run.task

    @property
    def attempt(self) -> int:
        """Counted from 1 over all replicas, by recorded failures: a killed attempt is not counted."""
        return self._run.attempt

    @property
    def fence(self) -> int:
        """Epoch of the claim, or its guard's number: a resource that remembers the highest one can refuse others.

        Of two replicas that both sent effects of a task, the later has the higher one. Not promised: that a claim of
        which nobody heard before its replica died had another number.
        """
        return self._run.fence

    @property
    def memory(self) -> MemoryView:
        """What the agent remembers; see `MemoryView`."""
        return self._memory

    def step(self, name: str, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """`fn(*args, **kwargs)`, remembered: a handler that runs again, here or elsewhere, gets the first result.

        Once this returns, `fn` does not run again for this step, whichever replicas die. If its replica dies earlier,
        or `fn` raises, it does. (One exception: each side of a partition longer than the takeover grace runs its own.)

        Args:
            name: names the step within the task. Several of one name after each other are name, name#2, name#3. Steps
                may run at once if their names differ.
            fn: async, or plain, which runs in a worker thread. It may post, but not hold another step.

        Returns:
            What `fn` returned, JSON-like, as it comes back from msgpack: a tuple is a list.

        Raises:
            PayloadInvalid, PayloadTooLarge: the result cannot be remembered; at most `PAYLOAD_BYTES_MAX` bytes.
            StepsChanged: other steps are remembered; the task's `on_changed` applies. Let it pass.
            KeyReused: a step of this name is under way.
            GateClosed: another replica has the task; this handler is being cancelled.
        """
        # Not async itself: steps that are to run at once, as in a `gather`, follow each other as they are written.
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
        """Ask for another task, which may run on any replica. A handler that runs again asks for the same one.

        The payload that was recorded first is the one that counts. A child outlives its parent, whatever becomes of it.

        Args:
            key: names the child within the task; without one it is the position among its children, as with `post`.
            priority, delay, after: as in `Replica.submit`.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge: refused; nothing was stored.
            ConfigError: the kind has "local" placement, which is for what a replica receives from outside.
            KeyReused: this handler has used the key for another payload.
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
        packed = pack_payload("the payload", payload)
        if self._asked.setdefault(task, packed) != packed:
            raise KeyReused(f"key {name!r} names another child of this handler: give each its own key")

        def add(reply: Callable[[int], None]) -> None:
            check_run(run)
            services.inbox.check_begun(kind)
            reply(services.inbox.add(task, kind, packed, replace(terms, parent=self.task)))

        await services.ask(add)
        return Child(task)

    async def gather(self, *tasks: Child | str, return_exceptions: bool = False) -> list[Any]:
        """The results of these tasks, in order, once all have an outcome.

        While it waits, this handler holds no slot, so its children can run whatever the number of slots; and its
        `timeout` stands still. It goes on when a slot is free. One that nobody ever submits is waited for without end.

        Raises:
            PayloadInvalid: something else than a child or the id of a task, or this task itself.
            TaskFailed: one of them failed, was cancelled or set aside; with `return_exceptions` it takes the place of
                that result instead.
        """
        ids = _ids("gather", tasks)
        if self.task in ids:
            raise PayloadInvalid(f"task {self.task!r} waits for itself: it would never end")
        check_run(self._run)
        with self.deadline.waiting():
            done: list[Done] = await self._services.ask_unless(
                lambda reply: self._services.children.gather(self._run, ids, reply)
            )
        check_run(self._run)
        results: list[Any] = []
        for task, outcome in zip(ids, done, strict=True):
            value = unpack_value(outcome.result)
            failure = None if outcome.ok else TaskFailed(f"task {task!r} failed: {value!s}")
            if failure is not None and not return_exceptions:
                raise failure
            results.append(value if failure is None else failure)
        return results

    async def post(self, sink: str, body: object, *, key: str | None = None) -> Any:
        """Make an effect, once, and return the sink's receipt.

        A handler that runs again, here or elsewhere, gets the receipts of what it posted before. The body that was
        recorded first is the one that is ever sent, also if the second run computes another. After a post that raised,
        or ran into a time limit of the handler's own, the same post again means the same effect.

        Args:
            sink: name of a sink of the agent.
            body: JSON-like, at most `PAYLOAD_BYTES_MAX` bytes as msgpack.
            key: names the effect within the task. Without one it is the position among the posts of this handler,
                or of the step that it posts in, so that posts without a key must come one after the other, in the
                same order in each attempt.

        Raises:
            EffectFailed: the sink refused it for good, or did not do it in a bounded number of attempts.
            KeyReused: the key was already used in this attempt, or by an earlier one for another sink.
            PayloadInvalid, PayloadTooLarge: the body cannot be stored.
            GateClosed: another replica has the task; this handler is being cancelled.
        """
        if sink not in self._services.agent.sinks:
            known = ", ".join(sorted(self._services.agent.sinks)) or "none"
            raise ConfigError(f"agent {self._services.agent.name!r} has no sink {sink!r}; it has: {known}")
        target = self._services.agent.sinks[sink]
        asked = packed = pack_payload("the body", body)
        if isinstance(target, Stamping):
            packed = pack_payload("the body", target.stamped(body, self._services.world.wall()))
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
        """Use a limited resource: `async with ctx.quota("llm", tokens=1200) as spend:` waits for its turn.

        All units are reserved together, or none. What the block used counts for a whole window from its end; after an
        error or a cancellation for `flight` longer, because what was sent may still arrive. While it waits, the
        `timeout` of the task stands still.

        Args:
            timeout: seconds, or text such as "30s", after which `QuotaTimeout` is raised.
            nowait: raise `QuotaBusy` instead of waiting.
            priority: each step is worth one window of waiting; nobody waits for ever behind higher ones.
            scope: a key or model of the provider: cool-downs that this call meets are for the same scope only.
                Printable text of at most 200 bytes.
            unsent: errors that prove that the call never left; then everything is given back at once.
            units: an estimate of what will be used; one request unless said otherwise. `spend.used` corrects it.

        Raises:
            ConfigError: no such quota or unit, an estimate above a whole limit.
            QuotaTimeout, QuotaBusy: no right was to be had.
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
        """Names what has no key: by its position in the handler, or in the step whose function runs here."""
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
    """The first argument of a plain function, which runs in a worker thread. See `Context`."""

    def __init__(self, context: Context, run: RunAsync) -> None:
        self._context = context
        self._run = run
        context._steps.lead()

    def _ask(self, call: Callable[[], Awaitable[Any]]) -> Any:
        """What `call()` returns: on the event loop, but as a part of the step whose function runs here."""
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
        """As `Context.step`; a plain `fn` runs in this thread, which blocks until the step is remembered."""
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
        """As `Context.quota`, in a plain `with`; blocks this thread while it waits."""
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

"""One attempt's way through its task's history: where each operation is made, and when its outcome is delivered."""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import cache, partial
from typing import Any
from weakref import WeakKeyDictionary

from actonce.core.errors import StepsChanged
from actonce.core.thread_bridge import ThreadBridge
from actonce.features.steps import identity
from actonce.features.steps.calls import Caller, Operation, current_task, origin
from actonce.features.steps.history import MAIN, Flow, Group, History, Made
from actonce.features.steps.matching import Divergence, Matcher
from actonce.features.steps.order import DeliveryOrder
from actonce.features.steps.recorded import Moment, moment_of
from actonce.features.steps.service import Steps
from actonce.features.steps.sites import Site, current_site
from actonce.model.run import Run
from actonce_crdt import Note, lineage, pack_value

log = logging.getLogger("actonce.handlers")

THREAD = "thread"
"""The digest of the flows of which nothing is known."""


class Replay:
    """Used on the handler loop, unless a method says otherwise."""

    def __init__(
        self,
        *,
        bridge: ThreadBridge,
        steps: Steps,
        run: Run,
        is_main_flow: Callable[[], bool],
        before_new: Callable[[Run], Coroutine[Any, Any, None]] | None,
    ) -> None:
        self._bridge = bridge
        self._steps = steps
        self._run = run
        self._is_main_flow = is_main_flow
        self._before_new = before_new
        self.history = History(
            task=run.task,
            steps=run.steps,
            lineage=lineage(run.steps, (run.epoch, steps.author)),
            effects=run.effects,
            reopened=run.reopened_epoch,
        )
        self.is_lenient = _is_lenient(run, self.history)
        """The policy or an operator allows changed code to go on."""
        self.matcher = Matcher(self.history, attempt=run.attempt, is_lenient=self.is_lenient, note=self.note)
        self.order = DeliveryOrder(bridge.world.runner.loop)
        self.divergence: Divergence | None = None
        self.is_parallel = False
        """An operation has run outside the main flow, or beside another one."""
        self.may_skip_steps = False
        """A framework resumes behind finished steps."""
        self._named_flows = {MAIN: Flow(MAIN)}
        self._task_flows: WeakKeyDictionary[asyncio.Task[Any], Flow] = WeakKeyDictionary()
        self._digests = {MAIN}
        self._open: dict[Operation, None] = {}
        self._patches = dict(self.history.patches)

    # Where an operation is made

    def caller(self, *, has_site: bool = True) -> Caller:
        """Describe the code that is calling. Any thread."""
        flow = self.flow()
        relayed = origin.get()
        if relayed is not None:
            site = relayed.site
            is_handling = relayed.is_handling_error
        else:
            site = current_site() if has_site else Site()
            is_handling = sys.exception() is not None
        task = current_task() if relayed is None else None
        return Caller(flow=flow, site=site, follows_error=is_handling or flow.has_error, task=task)

    def flow(self) -> Flow:
        """The flow that runs here. Any thread."""
        if self._is_main_flow():
            return self._named_flows[MAIN]
        relayed = origin.get()
        task = current_task() if relayed is None else None
        if task is None:
            digest = (relayed.branch if relayed is not None else "") or THREAD
            self._digests.add(digest)
            return self._named_flows.setdefault(digest, Flow(digest))
        flow = self._task_flows.get(task)
        if flow is None:
            flow = self._task_flows[task] = Flow(_digest_of(task))
            self._digests.add(flow.digest)
        return flow

    def describe(self, group: Group, digest: bytes, caller: Caller) -> Made:
        """An operation as it is matched and recorded."""
        return Made(
            group=group,
            input=digest,
            site=caller.site,
            flow=caller.flow.digest,
            anchor=caller.flow.anchor,
            attempt=self._run.attempt,
            follows_error=caller.follows_error,
        )

    def match(self, made: Made, caller: Caller) -> Made | None:
        """As `Matcher.match`. Raises `StepsChanged`."""
        if self.matcher.has_no_records:
            return None

        @cache
        def unknown_siblings() -> set[str]:
            """The digests of the tasks that run the caller's function, and have made no operation yet."""
            tasks = asyncio.all_tasks().difference(self._task_flows) if caller.task is not None else ()
            return {_digest_of(task) for task in tasks if _code_of(task) is _code_of(caller.task)}

        def is_present(digest: str) -> bool:
            return digest in self._digests or digest in unknown_siblings()

        with self.checking():
            return self.matcher.match(made, caller.flow, is_present)

    def check_namesakes(self, name: str, label: str, caller: Caller) -> None:
        """As `Matcher.check_namesakes`. Raises `StepsChanged`."""
        if self._run.spec.on_changed != "keep":
            with self.checking():
                self.matcher.check_namesakes(name, label, caller.site, is_on_old_path=not all(self._patches.values()))

    # Divergence

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Turn a `Divergence` in this block into `StepsChanged`, which every later operation raises too."""
        self.check()
        try:
            yield
        except Divergence as divergence:
            divergence.is_accepted = self.is_lenient and (divergence.restarts or divergence.pin is not None)
            self.divergence = divergence.with_traceback(None)
            raise StepsChanged(str(divergence)) from divergence

    def check(self) -> None:
        """Stop a handler that has caught `StepsChanged`. Any thread."""
        if self.divergence is not None:
            raise StepsChanged(str(self.divergence)) from self.divergence

    # Order

    @contextmanager
    def operation(self, caller: Caller) -> Iterator[Operation]:
        """The block in which an operation is under way. Any thread."""
        is_awaited = caller.task is None or caller.task is current_task()
        operation = Operation(is_awaited, is_alone=caller.flow.digest == MAIN and is_awaited and not self._open)
        if len(self._open) == 1:
            for other in list(self._open):
                other.is_alone = False
        self.order.is_remote = caller.task is None
        self.is_parallel |= not operation.is_alone
        self._open[operation] = None
        try:
            yield operation
        finally:
            del self._open[operation]

    def let_others_begin(self, operation: Operation) -> None:
        """Before a replay is delivered, the tasks that were started with this one get the chance to ask for theirs."""
        if not operation.is_alone and not self.history.is_empty:
            self.order.settle()

    async def before_new(self, operation: Operation | None) -> None:
        """Wait until an operation without a record may begin. None stands for one inside a step."""
        if operation is not None and not self.history.is_empty:
            await self.order.after_replays()
        self.check()
        if self._before_new is not None:
            await self._before_new(self._run)

    async def deliver_new(self, operation: Operation, subject: str) -> None:
        """Wait for the turn of an outcome that has no record from which a replay could tell its place."""
        if not operation.is_alone:
            with self.order.ticket(None, is_alone=False) as ticket:
                self.note(Note.ENDED, subject, b"")
                await self.order.turn(ticket)

    async def deliver_recorded(self, operation: Operation, moment: Moment) -> None:
        """Wait for the turn of a recorded outcome."""
        with self.order.ticket(moment, is_alone=operation.is_alone) as ticket:
            await self.order.turn(ticket)

    # Notes

    def note(self, note: Note, subject: str, packed: bytes) -> None:
        """Write a loose note, in one update with whatever the run writes next."""
        self._bridge.world.runner.engine_lazily(partial(self._steps.write_note, self._run, note, subject, packed))

    def report(self, text: str) -> None:
        """Tell the operator of something that the run has left out: in the log, in `status` and in `explain`."""
        if text not in self.history.reported:
            self.history.reported.add(text)
            log.warning("task %s: %s", self._run.task, text)
            self._bridge.tell(partial(self._steps.report, self._run, text))

    def patched(self, name: str) -> bool:
        """See `Context.patched`. Any thread."""
        self.check()
        if name not in self._patches:
            self._patches[name] = not self.matcher.is_behind(self.flow())
            self._bridge.tell(
                partial(self._steps.write_note, self._run, Note.PATCHED, name, pack_value(self._patches[name]))
            )
        return self._patches[name]


def _is_lenient(run: Run, history: History) -> bool:
    """An operator's retry releases a held task once: a later deploy holds it again."""
    if run.spec.on_changed != "hold":
        return run.spec.on_changed != "fail" or run.reopened
    results = history.recorded.results.values()
    return run.reopened and all(moment_of(step)[0] <= run.reopened_epoch for step in results)


def _code_of(task: asyncio.Task[Any] | None) -> object:
    return task and getattr(task.get_coro(), "cr_code", None)


def _digest_of(task: asyncio.Task[Any]) -> str:
    frame = getattr(task.get_coro(), "cr_frame", None)
    return THREAD if frame is None else f"{frame.f_code.co_name}:{identity.of_branch(frame)}"

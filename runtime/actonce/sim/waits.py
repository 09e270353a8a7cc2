"""Long waits in a simulation: delivers signals, and sets all wall clocks forward to the next deadline.

Simulating two idle days tick by tick would take hours. Nothing here runs before a handler waits.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import random  # noqa: TID251 - draws only from seeded generators
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from actonce.core.errors import PayloadInvalid, WrongState
from actonce.engine.engine import Engine
from actonce.facade.status.reporting import task_state
from actonce.features.waits.signals import SIGNAL
from actonce.features.waits.terms import Terms
from actonce.sim.checkers import UNDONE
from actonce.sim.cluster import Cluster
from actonce_crdt import Condition, Json

STILL_WAITING = "still waiting"
"""Counts the tasks that were left waiting at the end of a seed."""
POLL_S = 0.25
ANSWER_S_MAX = 15.0
"""A signal follows its wait by up to this long, so that some find the handler loaded and some unloaded."""
RESEND_S = 2.0
SIGNALS_MAX = 10
"""For one task, which may wait in an endless loop."""
SKIPS_MAX = 20
"""After the faults, for the same reason."""
SKIP_EVERY_S = 15.0
"""During the faults, so that they also hit the code after a long wait."""
NEAR_S = 60.0
"""Deadlines this close together are passed in one skip."""


class WaitDriver:
    """Plays the people and the passing time that the handlers of one seed wait for."""

    def __init__(
        self,
        cluster: Cluster,
        signals: Mapping[str, Json],
        spawn: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        """
        Args:
            signals: the value to send, by a glob pattern for the signal's name.
        """
        self._cluster = cluster
        self._signals = signals
        self._spawn = spawn
        self._rng = random.Random(f"{cluster.seed}/waits")
        self._has_begun = False
        self._has_healed = False
        self._answered: set[tuple[str, str, int | str]] = set()
        self._answers = Counter[str]()
        self._sending = 0
        self._left: frozenset[str] = frozenset()
        cluster.handler_waits.subscribe(self._begin)

    def _begin(self) -> None:
        if not self._has_begun:
            self._has_begun = True
            self._spawn(self._answer_all())
            self._spawn(self._skip_during_faults())

    def _conditions(self) -> Iterator[tuple[str, Condition]]:
        for engine in self._cluster.live()[:1]:
            for task in engine.ledger.tasks.open():
                waiting = engine.ledger.task(task).current_wait
                yield from ((task, one) for one in (waiting.waits if waiting is not None else ()))

    # Signals

    def _pattern_for(self, task: str, condition: Condition) -> str | None:
        if condition.source != SIGNAL or self._answers[task] >= SIGNALS_MAX:
            return None
        name = condition.name
        return next((pattern for pattern in self._signals if name == pattern or fnmatchcase(name, pattern)), None)

    async def _answer_all(self) -> None:
        while self._signals:
            self._answer_new()
            await asyncio.sleep(POLL_S)

    def _answer_new(self) -> None:
        for task, condition in self._conditions():
            pattern = self._pattern_for(task, condition)
            if pattern is None:
                continue
            question = self._question(task, condition)
            asked = (task, condition.name, condition.mark if question is None else question)
            if asked not in self._answered:
                self._answered.add(asked)
                self._answers[task] += 1
                self._sending += 1
                self._spawn(self._answer(task, condition, self._signals[pattern], question))

    def _question(self, task: str, condition: Condition) -> str | None:
        """The id that a person would read in a listing, if the wait is for an approval."""
        answers = self._cluster.live()[0].signals.answers(task, condition.name)
        return answers.id_of(condition.since_ms) if Terms.QUESTION in answers.terms_of(condition.since_ms) else None

    def _is_asked(self, task: str, question: str) -> bool:
        return any(self._question(task, one) == question for asker, one in self._conditions() if asker == task)

    async def _answer(self, task: str, condition: Condition, value: Json, question: str | None) -> None:
        """Send to any replica until one confirms it, or its question has closed. Some are then sent once more."""
        cluster = self._cluster
        await asyncio.sleep(self._rng.uniform(0.0, ANSWER_S_MAX))
        confirmations = self._rng.choice((1, 1, 2))
        while confirmations > 0 and self._is_open(task):
            name = self._rng.choice(sorted(cluster.nodes))
            replies = cluster.signal(
                name, task, condition.name, value, key=f"simulated-{condition.mark}", question=question
            )
            await cluster.until(replies.__len__, RESEND_S)  # type: ignore[arg-type]
            confirmations -= sum(isinstance(reply, bool | PayloadInvalid) for reply in replies)
            is_refused = any(isinstance(reply, WrongState) for reply in replies)
            if question is not None and is_refused and not self._is_asked(task, question):
                self._answered.discard((task, condition.name, question))  # a takeover may open it again
                break
            await asyncio.sleep(POLL_S)
        cluster.history.sometimes["signals"] += 1
        self._sending -= 1

    def _is_open(self, task: str) -> bool:
        return all(engine.ledger.task(task).done is None for engine in self._cluster.live())

    # Time

    def _wall_ms(self) -> float:
        """By the slowest clock."""
        return min(engine.world.wall() for engine in self._cluster.live()) * 1000

    def _next_stop_ms(self) -> int | None:
        """The last of the deadlines that are near the first."""
        deadlines = [condition.until_ms for _, condition in self._conditions() if condition.until_ms]
        near_ms = min(deadlines, default=0) + NEAR_S * 1000
        return max((deadline for deadline in deadlines if deadline <= near_ms), default=None)

    async def _skip_during_faults(self) -> None:
        while True:
            await asyncio.sleep(SKIP_EVERY_S)
            if self._has_healed:
                return
            stop_ms = self._next_stop_ms()
            if stop_ms is None or stop_ms < self._wall_ms() + NEAR_S * 1000:
                continue
            answered = (one for task, one in self._conditions() if self._pattern_for(task, one) is not None)
            if not any(0 < one.until_ms <= stop_ms + NEAR_S * 1000 for one in answered):
                self._skip_to(stop_ms)

    def _skip_to(self, wall_ms: int) -> None:
        self._cluster.skip_time((wall_ms + 1 - self._wall_ms()) / 1000)

    # The end of a seed

    async def finish(self, is_finished: Callable[[], bool], limit_s: float) -> bool:
        """Whether all tasks finished, or all that remain wait for good. The limit starts anew after each skip."""
        self._has_healed = True
        skips = 0
        while await self._cluster.until(lambda: is_finished() or self._is_at_rest(), limit_s):
            if is_finished():
                return True
            stop_ms = self._next_stop_ms()
            if stop_ms is None or skips == SKIPS_MAX:
                self._left = frozenset(self._cluster.live()[0].ledger.tasks.open())
                self._cluster.history.sometimes[STILL_WAITING] += len(self._left)
                return True
            skips += 1
            self._skip_to(stop_ms)
        return False

    def excuses(self, violation: str) -> bool:
        """Whether it only says that a task which was left waiting has no outcome."""
        task, found, _ = violation.partition(f": acknowledged, and {UNDONE}")
        return bool(found) and task in self._left

    def _is_at_rest(self) -> bool:
        """Whether a task waits, and only time or a signal from outside can let any task continue."""
        if not self._has_begun:
            return False
        cluster = self._cluster
        engines = cluster.live()
        if len(engines) < sum(node.world is not None for node in cluster.nodes.values()):
            return False
        self._answer_new()
        if self._sending or not all(map(_is_quiet, engines)) or not cluster.converged() or cluster.lacking_blobs():
            return False
        engine = min(engines, key=lambda one: one.world.wall())  # by a faster clock, a sleeper is due already
        conditions = list(self._conditions())
        wall_ms = self._wall_ms()
        if not conditions or any(0 < one.until_ms <= wall_ms for _, one in conditions):
            return False
        if any(engine.waits.is_ready(task, one) for task, one in conditions):
            return False
        parked = {task for other in engines for task in other.executor.running}
        tasks = engine.ledger.tasks.open()
        return all(task in parked or task_state(engine, task, engine.ledger.task(task)) == "held" for task in tasks)


def _is_quiet(engine: Engine) -> bool:
    is_written = engine.ledger.durable_clock == engine.ledger.next_clock and not engine.executor.committing
    return is_written and all(map(engine.executor.waits.idle_waits, engine.executor.running.values()))

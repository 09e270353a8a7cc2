"""The engine side of `ctx.next_message`: finds the turn that answers a question, and ends it with the waiting step.

A turn is an *answer* to the turn that was running when it was submitted, as of the posts that its submitter knew of.
Every member has read an intent before the post leaves, so no clock decides whether a message came after a question.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from actonce.core.errors import NoSuchTask
from actonce.core.world import nothing
from actonce.features.conversations.senders import Senders
from actonce.features.conversations.taking import Taking, taken_by
from actonce.features.waits.beginnings import NOT_RECORDED
from actonce.features.waits.service import OpenWait, Waits, Wakeup
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.commits import Commits
from actonce.tasks.turns.passing import AWAITS_MESSAGE
from actonce.tasks.turns.queues import Place, Stage, TurnQueues, is_message
from actonce_crdt import Condition, Done, Json, Turn, pack_value, stamp_wall_s

MESSAGE = AWAITS_MESSAGE
"""The name of this source of wake-ups."""
FROM_ANYONE = "from anyone"
"""The name of a wait that any member of a group can end. Other waits for a message have no name."""


class Messages:
    """The queued turns that can answer a running one. Implements `WakeSource`."""

    def __init__(
        self, *, ledger: Ledger, queues: TurnQueues, waits: Waits, taking: Taking, commits: Commits, senders: Senders
    ) -> None:
        self._senders = senders
        self._commits = commits
        self._ledger = ledger
        self._queues = queues
        self._waits = waits
        self._taking = taking
        self._turns: dict[str, Turn] = {}
        self._answers: dict[str, dict[int, dict[str, Place]]] = {}
        """Running turn -> the number of its posts -> the turns that were submitted then."""

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries for these keys, after the queues have."""
        if not self._queues.resident and not self._turns:
            return
        asking: dict[str, None] = {}
        for task in keys:
            found = self._as_answer(task) if task in self._queues.resident else None
            if task in self._turns and (found is None or found[0] != self._turns[task]):
                self._remove(self._turns.pop(task))
            if found is not None and task not in self._turns:
                turn, place = found
                self._turns[task] = turn
                self._answers.setdefault(turn.during, {}).setdefault(turn.posts, {})[task] = place
                asking[turn.during] = None
        for task in asking:
            self._waits.poke(task)

    def _as_answer(self, task: str) -> tuple[Turn, Place] | None:
        """Only a message that does not interrupt can answer."""
        place = self._queues.place(task)
        if place is None or place.stage is not Stage.QUEUED or place.order:
            return None
        state = self._ledger.task(task)
        return (state.turn, place) if state.turn is not None and state.turn.during and is_message(state) else None

    def _remove(self, turn: Turn) -> None:
        by_posts = self._answers[turn.during]
        del by_posts[turn.posts][turn.key]
        if not by_posts[turn.posts]:
            del by_posts[turn.posts]
        if not by_posts:
            del self._answers[turn.during]

    def payload_of(self, task: str) -> bytes:
        """What the entry of this turn holds.

        Raises:
            NoSuchTask: it has ended elsewhere and expired since it was offered.
        """
        submission = self._ledger.task(task).task
        if submission is None:
            raise NoSuchTask(f"the message {task!r} is no longer known here")
        return submission.payload

    def start(self, run: Run) -> int:
        return self._ledger.state.count_effects_of(run.task)

    def mark(self, run: Run, wait: OpenWait) -> int:
        return self.start(run) if wait.start == NOT_RECORDED else wait.start

    def offer(self, run: Run, wait: OpenWait, is_taken: Callable[[Json], bool]) -> Wakeup | None:
        merged = self._taking.unavailable(run)
        queued = self._queued_since(run.task, posts=self.mark(run, wait))
        free = (message for message in queued if message not in merged and not is_taken({MESSAGE: message}))
        first = self._first_answer(run.task, wait.name, free)
        if first is None or self._queues.interrupter_of(self._ledger.task(run.task)):
            return None
        sent_ms = int(stamp_wall_s(self._turns[first].stamp) * 1000)
        consume = partial(self._commits.commit, run, partial(self._consume, first), nothing)
        # A plain id could not be told from the key of a signal in a `ctx.first`.
        return Wakeup(value={MESSAGE: first}, sent_ms=sent_ms, stamp=self._turns[first].stamp, commit=consume)

    def is_ready(self, task: str, condition: Condition) -> bool:
        queued = self._queued_since(task, posts=condition.mark)
        merged = set(taken_by(self._ledger, task)) if queued else set()
        free = (message for message in queued if message not in merged)
        return self._first_answer(task, condition.name, free) is not None

    def _queued_since(self, task: str, *, posts: int) -> list[str]:
        """The messages that came after the task had made this many posts, in the order of their queue."""
        groups = [places for known, places in self._answers.get(task, {}).items() if known >= posts]
        return [place.task for place in sorted(place for places in groups for place in places.values())]

    def _first_answer(self, task: str, wait_name: str, messages: Iterable[str]) -> str | None:
        for message in messages:
            may_answer = wait_name == FROM_ANYONE or self._senders.may_answer(message, task)
            if may_answer is None:  # a later message must not overtake it
                return None
            if may_answer:
                return message
        return None

    def _consume(self, task: str) -> None:
        state = self._ledger.task(task)
        if state.done is None:
            self._ledger.write(
                Done(
                    key=task,
                    stamp=self._ledger.stamp(),
                    author=self._ledger.name,
                    epoch=state.epoch + 1,
                    ok=True,
                    result=pack_value(None),
                )
            )

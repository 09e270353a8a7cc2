"""Tells the sender of an answer whether it counts, or has lost to another one that was sent at the same time.

Any replica accepts the answer to an open question, so Ann's yes at one and Bob's no at another may both be stored. The
task takes the first that it reads, and the other sender must not be told that theirs has counted. A *rival* of an
answer has another value, counts for the same question, and was not known where that answer was accepted.

So the reply waits until no rival can turn up any more. If there is one, it also waits for the task's choice. A task
that collects several answers takes both, and then both count.

Not promised: without a guard, each side of a partition confirms its own answer.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial

from actonce.core.errors import ActonceError, NotSettled, WrongState
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.features.waits.answers import Answers, standing_waits
from actonce.features.waits.mailbox import mailbox_of
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.confirmed import Confirmations
from actonce_crdt import Signal, same_value

ASKING_S = 0.5
"""How long a running handler gets to reach its next wait, which may take an answer that looks too late."""


@dataclass(slots=True, kw_only=True)
class _Contest:
    """An answer whose sender waits for the reply."""

    answer: Signal
    known: Collection[Signal]
    confirm: Callable[[], None]
    refuse: Callable[[ActonceError], None]
    gives_up_at: float
    closed_at: float | None = None
    """Since when the task has a rival, and no wait that could take this answer too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RivalAnswers:
    """Checks each answer after it is written. Used on the engine."""

    world: World
    settings: Settings
    ledger: Ledger
    confirmations: Confirmations

    def judge(
        self,
        answer: Signal,
        *,
        known: Collection[Signal],
        confirm: Callable[[], None],
        refuse: Callable[[ActonceError], None],
    ) -> None:
        """Call `confirm` once all in play have read the answer and it is known not to have lost, or else `refuse`.

        Args:
            known: the signals that had left room for the answer when it was accepted.
        """
        gives_up_at = self.world.now() + self.settings.submit_timeout_s / 2  # before the sender's own timeout
        contest = _Contest(answer=answer, known=known, confirm=confirm, refuse=refuse, gives_up_at=gives_up_at)

        def on_disk() -> None:
            self.confirmations.when_rivals_known(partial(self._decide, contest))

        self.ledger.when_durable(on_disk)

    def _decide(self, contest: _Contest) -> None:
        answer = contest.answer
        view = self.ledger.view_of(answer.task)
        mailbox = mailbox_of(view, answer.task)
        answers = Answers(view, answer.task, answer.name, mailbox.named(answer.name))
        candidates = [signal for signal in answers.for_same_question(answer) if signal not in contest.known]
        rivals = [signal for signal in candidates if not same_value(signal.value, answer.value)]
        has_counted = any(mailbox.was_taken(signal) for signal in candidates if signal not in rivals)
        if has_counted or not rivals:
            contest.confirm()
            return

        now = self.world.now()
        state = self.ledger.task(answer.task)
        waits = [wait for wait in standing_waits(view, state, self.world.wall() * 1000) if wait.name == answer.name]
        is_closed = any(map(mailbox.was_taken, rivals)) and not answers.may_take(waits, answer)
        if not is_closed:
            contest.closed_at = None
        elif contest.closed_at is None:
            contest.closed_at = now

        has_gone_on = contest.closed_at is not None and now >= contest.closed_at + ASKING_S
        clash = f"task {answer.task!r} got another answer to {answer.name!r} at the same time"
        if state.done is not None or has_gone_on:
            contest.refuse(WrongState(f"{clash}, and has not taken this one. `actonce explain` shows what it has done"))
        elif now >= contest.gives_up_at:
            contest.refuse(NotSettled(f"{clash}, and has not chosen yet. `actonce explain` will show which counts"))
        else:
            self.world.call_later(self.settings.tick_s, partial(self._decide, contest))

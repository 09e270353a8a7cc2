"""Tells an operator whether an answer about an effect counts, or has lost to a contrary one at another replica.

Any replica takes an answer about an in-doubt effect, so one operator may say "resend" while another says "posted". The
join ranks the two entries, but a run acts on the first one that it reads: a resend that has begun is not taken back,
and a handler keeps the outcome that it has got. So the reply waits until all members in play have read the answer. None
of them takes a contrary one after that, and the state shows which has won.

An effect is resent in one of two ways. A handler that waits for the answer sends it itself. If the handler has gone on,
a *resend task* sends it (`resends.py`).

Not promised: without a guard, each side of a partition confirms its own answer.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from actonce.core.errors import ActonceError, WrongState
from actonce.core.world import World, nothing
from actonce.features.effects.outbox import RECEIPT, note_on, round_of, used_settlement
from actonce.features.effects.resends import POST_KEY, resend_task
from actonce.features.effects.rounds import fenced_round
from actonce.features.effects.supplied import is_confirmed, rejection_of
from actonce.storage.ledger import Ledger
from actonce.tasks.commands import TaskCommands
from actonce.tasks.intake.inbox import Inbox
from actonce.tasks.replication.confirmed import Confirmations
from actonce_crdt import Done, Doubt, EffectState, Note, is_skipped

Reply = Callable[[str | ActonceError], None]
"""Receives the stored resolution if it counts, and otherwise `WrongState`."""

SENT_AGAIN = "it was sent again, or is about to be"
INSTEAD = {"posted": "it counts as posted", "skipped": "it is skipped"}
"""Resolution that has won -> what the loser is told. Any other one follows from a resend."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """An operator's answer, and what its replica knew before it wrote that."""

    key: str
    task: str
    resolution: str
    """Either "posted", "skipped" or "resend"."""
    result: bytes | None
    """The packed result that the operator has supplied with "posted"."""
    effect: EffectState
    """The effect's state before the answer."""
    was_task_open: bool
    resend: str
    """The id of the task that would send the effect without its handler. It need not exist."""
    had_resend_left: bool
    """Whether that task may have sent the effect before the answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContraryAnswers:
    """Checks each answer after it is written: call `expect` before that, and `confirm` after. Used on the engine."""

    world: World
    ledger: Ledger
    inbox: Inbox
    confirmations: Confirmations
    commands: TaskCommands

    def expect(self, key: str, effect: EffectState, resolution: str, result: bytes | None) -> Answer:
        """Describe an answer that is about to be written."""
        assert effect.intent is not None
        resend = resend_task(key, _with_round(effect))
        return Answer(
            key=key,
            task=effect.intent.task,
            resolution=resolution,
            result=result,
            effect=effect,
            was_task_open=self.ledger.task(effect.intent.task).done is None,
            resend=resend,
            had_resend_left=self._has_left(resend),
        )

    def confirm(self, answer: Answer, reply: Reply) -> None:
        """Reply whether an answer counts, once no contrary one can turn up any more. The answer must be on disk."""
        if is_skipped(answer.effect):
            # Thousands of these are answered in a row, and cannot each wait for a heartbeat. The price is to miss a
            # contrary answer that is just being written to a peer's disk.
            self.confirmations.when_read(partial(self._decide, answer, reply))
            return
        # The first of two waits decides: that for the other replicas, or that for the task's success.
        waits = ExitStack()
        is_decided = False

        def decide() -> None:
            nonlocal is_decided
            if not is_decided:
                is_decided = True
                self.world.call_soon(waits.close)
                self._decide(answer, reply)

        def ended(done: Done) -> None:
            if done.ok:  # its handler has acted on an answer, so there is no need to wait for the other replicas
                decide()

        waits.callback(self.confirmations.when_rivals_known(decide))
        if answer.was_task_open:
            waits.callback(self.inbox.result(answer.task, ended))

    def _decide(self, answer: Answer, reply: Reply) -> None:
        """Reply to the operator, but first cancel a resend task that has lost.

        Such a task may have begun before its replica knew of the answer that won. Whether it has sent the effect is
        only certain once the other replicas have read the cancellation.
        """
        resend = self.ledger.task(answer.resend)
        is_unfinished = resend.task is not None and resend.done is None
        must_cancel = is_unfinished and not self._is_wanted(answer) and not self._has_left(answer.resend)
        if not must_cancel:
            self._tell(answer, reply)
            return
        try:
            self.commands.cancel(answer.resend, nothing)
        except ActonceError as error:
            reply(error)
            return
        tell = partial(self._tell, answer, reply)

        def stored() -> None:
            self.confirmations.when_rivals_known(tell)

        self.ledger.when_durable(stored)

    def _tell(self, answer: Answer, reply: Reply) -> None:
        """Reply with the answer's resolution if it counts, and otherwise with an error that says what has won."""
        effect = self.ledger.tasks.effect(answer.key)
        if effect is None:  # its task has expired meanwhile
            instead = None
        elif answer.resolution == "resend":
            instead = self._instead_of_resend(answer, effect)
        else:
            instead = self._instead_of_closing(answer, effect)
        if instead is None:
            reply(answer.resolution)
        else:
            reply(WrongState(f"effect {answer.key!r} was resolved otherwise at the same time: {instead}"))

    def _instead_of_resend(self, answer: Answer, effect: EffectState) -> str | None:
        """Say what has happened in place of a resend, or return None if that counts."""
        if effect.doubt is None or effect.doubt.settled not in INSTEAD:
            return None
        if self._is_wanted(answer) or self._has_left(answer.resend):
            return None
        task = self.ledger.task(answer.task)
        # A handler's resend opens the next round. An answer in that round is about the new request.
        is_later_round = effect.doubt.round > fenced_round(answer.effect, task, task.epoch)
        is_by_handler = self.ledger.task(answer.resend).task is None
        if is_by_handler and is_later_round:
            return None
        return INSTEAD[effect.doubt.settled]

    def _instead_of_closing(self, answer: Answer, effect: EffectState) -> str | None:
        """Say what has happened in place of "posted" or "skipped", or return None if that counts."""
        if self._is_wanted(answer):
            return SENT_AGAIN
        has_left_since = self._has_left(answer.resend) and not answer.had_resend_left
        if has_left_since:
            return SENT_AGAIN
        if effect.doubt is None:
            return None
        if answer.result is not None and rejection_of(self.ledger, answer.key, effect):
            return None  # the caller learns of a rejected result from `is_unchecked`
        resolution, result = self._outcome_that_counts(answer, effect)
        if resolution != answer.resolution:
            return INSTEAD.get(resolution, SENT_AGAIN)
        if answer.result is not None and result != answer.result:
            return "it counts as posted, but not with this result"
        return None

    def _outcome_that_counts(self, answer: Answer, effect: EffectState) -> tuple[str, bytes | None]:
        """Return the resolution and the supplied result that a run has used, or else those that it would get now."""
        assert effect.doubt is not None
        is_late_result = is_confirmed(answer.effect)  # it replaces the outcome with which a run has failed
        used = used_settlement(self.ledger, effect)
        if used is not None and used.how != RECEIPT and not is_late_result:
            return used.resolution, used.value
        if effect.receipt is not None and effect.doubt.settled != "resent":  # the first request has arrived
            return "posted", answer.result
        return effect.doubt.settled, note_on(self.ledger, answer.task, Note.SUPPLIED, round_of(answer.key, effect))

    def _is_wanted(self, answer: Answer) -> bool:
        """Whether the answer's resend task exists, and no other answer has replaced the request for it."""
        effect = self.ledger.tasks.effect(answer.key)
        if effect is None or not is_skipped(effect) or self.ledger.task(answer.resend).task is None:
            return False
        return resend_task(answer.key, effect) == answer.resend

    def _has_left(self, resend: str) -> bool:
        """Whether the post of this resend task may have happened."""
        post = self.ledger.tasks.effect(f"{resend}/{POST_KEY}")
        if post is None:
            return False
        return post.receipt is not None or post.doubt is None or post.doubt.settled != "refused"


def _with_round(effect: EffectState) -> EffectState:
    """Return the effect with a doubt, whose round `resend_task` needs.

    An effect that was under way when its task ended has no doubt yet. An answer about it will be in round 0.
    """
    if effect.doubt is not None:
        return effect
    return EffectState(effect.intent, effect.receipt, Doubt("", 0, "", 0, "open"))

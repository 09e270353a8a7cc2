"""Sends a cancellation to the task that can obey it, which for a message may be another turn.

A turn can *take* the messages that are queued behind it (`ctx.take_messages`), and answer them all at once. Suppose
that "chat/1" has taken "chat/2", and that the user now stops "chat/2". That message will never run by itself, so to
cancel it alone would stop nothing. The cancellation goes to its *taker*, "chat/1", whose outcome the message gets.

**Invariant: a taken message ends with its taker, and never by a cancellation or a deadline of its own.**

Any other task is cancelled by `TaskCommands` as usual.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from actonce.core.errors import ActonceError
from actonce.core.world import nothing
from actonce.features.conversations.taking import taker_of
from actonce.features.effects.resends import is_resend
from actonce.storage.ledger import Ledger
from actonce.tasks.cancel_answers import CancelReply
from actonce.tasks.commands import TaskCommands
from actonce.tasks.intake.inbox import Inbox
from actonce_crdt import Done


class Cancelling:
    """The cancellations that one replica receives, from operators and from handlers."""

    def __init__(self, *, ledger: Ledger, inbox: Inbox, commands: TaskCommands) -> None:
        self._ledger = ledger
        self._inbox = inbox
        self._commands = commands

    def cancel(self, task: str, reply: CancelReply) -> None:
        """Cancel a task or its taker, and reply as `TaskCommands.cancel` does."""
        send_answer = self.write_cancellation(task)
        if reply is not nothing:  # nobody listens, so there is no need to wait for the answer
            send_answer(reply)

    def write_cancellation(self, task: str) -> Callable[[CancelReply], None]:
        """The first half of `cancel`, for a handler that must commit the entry first. Returns the second half."""
        if (taker := taker_of(self._ledger, task)) is not None:
            return self._commands.write_cancellation(taker)
        send_answer = self._commands.write_cancellation(task)
        return lambda reply: send_answer(partial(self._follow_to_taker, task, reply))

    def _follow_to_taker(self, task: str, reply: CancelReply, state: str | ActonceError) -> None:
        """Pass the answer on, unless we have learned by now that a turn took the message before it was cancelled."""
        if state == "cancelled" and (taker := taker_of(self._ledger, task)) is not None:
            self._commands.cancel(taker, reply)
        else:
            reply(state)

    def outcome(self, task: str, reply: Callable[[Done], None]) -> Callable[[], None]:
        """Reply with the outcome of the task that `cancel` would cancel. Returns a function that ends the wait."""
        return self._inbox.result(taker_of(self._ledger, task) or task, reply)

    def is_exempt_from_deadline(self, task: str) -> bool:
        """Whether the deadline of its kind must not cancel this task.

        A resend only borrows the kind of the task whose post it sends again, and a taken message ends with its taker.
        """
        return is_resend(task) or taker_of(self._ledger, task) is not None

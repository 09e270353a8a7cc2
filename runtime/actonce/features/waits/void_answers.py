"""The signals that no longer count, because a deploy, a partition or a retry has withdrawn their question.

They are those from the answer that was voided, up to the sending of the new question. An operator's
`--void-answers` names each signal that it voids (`features/steps/rewinds.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from actonce.features.replay.operations import Answer
from actonce.features.replay.recorded import VOID_ANSWER
from actonce.features.steps.service import Steps
from actonce.features.waits.mailbox import mailbox_of
from actonce.model.run import Run
from actonce_crdt import Note, Signal, State, pack_value, read_note, stamp_wall_s, unpack_value

RECEIPT_S = 1.0
"""A program may answer a post before its sink has returned the receipt."""


class _Voided(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a `voided` note, whose subject is the name of the signals."""

    since: int
    """The stamp of the first one."""
    post: str
    """The key of the new question; "" for an event."""


def write_void_answer(steps: Steps, view: State, run: Run, void: Answer) -> None:
    """Write, in one update, what makes the next run send the question and begin its wait again."""
    answer = view.signals.get(str(void.key))
    question = f"{void.posts[-1]}+" if void.posts else ""
    voided = _Voided(since=0 if answer is None else answer.stamp, post=question)
    steps.write_note(run, Note.VOIDED, void.signal, pack_value(msgspec.to_builtins(voided)))
    for post in void.posts:
        steps.write_note(run, Note.REPEATED, post, b"")
    steps.run_again(run, void.labels)


def void_among(view: State, named: Sequence[Signal]) -> set[str]:
    """The ids of the void ones among the signals of one task and name."""
    void: set[str] = set()
    for step in mailbox_of(view, named[0].task).voiding if named else ():
        if step.name.startswith(named[0].name) and read_note(step)[:2] == (Note.VOIDED, named[0].name):
            voided = msgspec.convert(unpack_value(step.result), _Voided)
            # The answer's own stamp may be ahead of the note's, if a replica's clock is far ahead.
            void.update(one.id for one in named if one.stamp == voided.since)
            since = (one for one in named if one.stamp >= voided.since)
            void.update(one.id for one in since if one.stamp < step.stamp or _is_before(one, view, voided.post))
        elif step.name.startswith(VOID_ANSWER):
            void.update(one.id for one in named if step.name == VOID_ANSWER + one.key)
    return void


def _is_before(signal: Signal, view: State, post: str) -> bool:
    """A post may have waited for its sink long after its intent."""
    effect = view.effects.get(post)
    if effect is None or effect.intent is None:
        return False
    sent_s = 0.0 if effect.receipt is None else stamp_wall_s(effect.receipt.stamp) - RECEIPT_S
    return signal.stamp < effect.intent.stamp or stamp_wall_s(signal.stamp) < sent_s

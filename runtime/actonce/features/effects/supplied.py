"""Tells what has become of a result that an operator has supplied for an in-doubt effect. It writes nothing.

An operator who answers `--posted` *confirms* the effect, and may add `--result JSON` for the handler. Only the handler
knows the type of that result, and whether it needs one. So it notes whether it has taken the result or rejected it.

If the task then fails for want of a fitting result, the operator may supply a *late result* for its retry.
"""

from __future__ import annotations

from msgspec import UNSET

from actonce.core.errors import PayloadInvalid
from actonce.core.sink import SINK_PREFIX
from actonce.features.effects.outbox import is_open, note_on, round_of
from actonce.features.replay.history import History
from actonce.storage.ledger import Ledger
from actonce_crdt import NO_BASE, EffectState, Note, lineage, unpack_value

NOT_TAKEN = "the supplied result was not taken"
"""Begins the reason that a handler notes when it rejects a result."""
RESULT_HINT = "If the handler uses what the call returns, give --posted with --result JSON."


def is_result_given(answer: str, result: object) -> bool:
    """Whether an operator's answer comes with a result, which is `UNSET` if it was left out.

    None is a result of an effect that has happened, since many functions return just that.
    """
    return result is not UNSET and (result is not None or answer == "posted")


def is_confirmed(effect: EffectState) -> bool:
    """Whether only an operator says that the effect has happened."""
    return effect.receipt is None and effect.doubt is not None and effect.doubt.settled == "posted"


def takes_late_result(ledger: Ledger, task: str, key: str) -> bool:
    """Whether an operator may still supply a result for a confirmed effect of a failed or cancelled task.

    That is so if the effect has no result, or if the handler has not gone on with the one that it has.
    """
    view = ledger.view_of(task)
    effect = view.effects[key]
    done = ledger.task(task).done
    if done is None or done.ok or not is_confirmed(effect):
        return False
    if note_on(ledger, task, Note.SKIPPED, key) is not None:
        return False  # the post has returned without a receipt, and does so in every replay
    if note_on(ledger, task, Note.SUPPLIED, round_of(key, effect)) is None:
        return True
    assert effect.doubt is not None
    steps = view.steps_of(task)
    effects = [view.effects[effect_key] for effect_key in view.effects_of(task)]
    history = History(task=task, steps=steps, lineage=lineage(steps, NO_BASE), effects=effects, reopened=done.epoch)
    answered_stamp = effect.doubt.stamp
    # `began` is an epoch and a stamp.
    has_gone_on = any(record.is_binding and record.began[1] > answered_stamp for record in history.records.values())
    return not has_gone_on


def late_results(ledger: Ledger, task: str) -> list[str]:
    """Return the keys of the task's effects for which `takes_late_result` holds."""
    view = ledger.view_of(task)
    confirmed = (key for key in view.effects_of(task) if is_confirmed(view.effects[key]))
    return [key for key in confirmed if takes_late_result(ledger, task, key)]


def rejection_of(ledger: Ledger, key: str, effect: EffectState) -> str | None:
    """Return why an effect is in doubt again, if that is because its handler has rejected a result."""
    if effect.intent is None or not is_open(effect):
        return None
    error = note_on(ledger, effect.intent.task, Note.DOUBTED, key)
    if error and (text := str(unpack_value(error))).startswith(NOT_TAKEN):
        return text
    return None


def is_unchecked(ledger: Ledger, key: str) -> bool:
    """Whether a handler has yet to check the result that was just given for this effect.

    Raises:
        PayloadInvalid: it has rejected the result.
    """
    effect = ledger.tasks.effect(key)
    if effect is None or effect.intent is None or not effect.intent.sink.startswith(SINK_PREFIX):
        return False
    task = effect.intent.task
    if rejection := rejection_of(ledger, key, effect):
        raise PayloadInvalid(f"effect {key!r} is still in doubt, since {rejection}")
    # `Pauses.note_result_taken` writes this note.
    is_taken = note_on(ledger, task, Note.DOUBTED, round_of(key, effect)) is not None
    return is_confirmed(effect) and not is_taken and ledger.task(task).done is None

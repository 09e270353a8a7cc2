"""In-doubt effects and dead letters, as JSON-like rows. Read-only."""

from __future__ import annotations

from actonce.core.attributes import attributes_of
from actonce.core.sink import ASSUMED_LOOKUP_LAG_S, shorten
from actonce.core.times import moment
from actonce.core.user_keys import user_of
from actonce.engine.engine import Engine
from actonce.facade.status.blobs import show_value
from actonce.facade.status.previews import turn_preview
from actonce.facade.status.states import effect_state, outcome_state
from actonce.features.effects.doubts import Open, error_of
from actonce.features.effects.keys import key_of
from actonce.features.effects.outbox import note_on
from actonce.features.effects.pausing import ASSUMED_LAG
from actonce.features.effects.refusals import Refusals
from actonce.features.effects.resends import resent_effect
from actonce.features.effects.rounds import current_round
from actonce.model.conversations import split_conversation
from actonce.rows import DeadRow, DoubtRow, Send
from actonce_crdt import Done, Doubt, EffectState, Intent, Note, State, Task, stamp_wall_s

HINTS = {
    "person": "check at the sink, then run `actonce doubts resolve`",
    "lookup": "is looked up again, and needs no answer yet",
    "sending": "is being sent again",
    "retry": "is sent again when its task is retried",
}
LOOKUP_WAIT_S_MAX = 2 * ASSUMED_LOOKUP_LAG_S
"""A doubt that is open for longer waits for more than that lag, as for a lookup that has begun to fail."""


def waits_out_lag(engine: Engine, key: str) -> bool:
    """Whether an open doubt only waits until its lookup's "not found" counts, and is then resolved without a person.

    Only the task's owner knows the effect's lookup. The other replicas tell this from the reason that it has noted.
    """
    effect = engine.ledger.state.effects[key]
    if effect.intent is None or effect.doubt is None or engine.ledger.task(effect.intent.task).done is not None:
        return False
    age_s = engine.world.wall() - stamp_wall_s(effect.doubt.stamp)
    return age_s < LOOKUP_WAIT_S_MAX and (error_of(engine.ledger, key) or "").endswith(ASSUMED_LAG)


def hint_for(engine: Engine, doubt: Open) -> str:
    """Say what an open doubt waits for, in the words of `HINTS`."""
    return HINTS["lookup" if doubt.waits == "person" and waits_out_lag(engine, doubt.key) else doubt.waits]


def cause_of(engine: Engine, key: str) -> str:
    """The sentence that ends a message about a doubt, or "". It may name the declaration that would have avoided it."""
    error = error_of(engine.ledger, key)
    return f" Its cause: {error}" if error else ""


def doubt_row(engine: Engine, key: str, effect: EffectState, waits: str = "") -> DoubtRow:
    """Describe an in-doubt effect. `waits` is a text from `HINTS` while it is open, and empty once it is resolved."""
    ledger = engine.ledger
    intent = effect.intent
    assert intent is not None  # no listing finds an effect without its intent
    doubt = effect.doubt
    preview = turn_preview(ledger, ledger.task(intent.task))
    conversation = preview["conversation"]
    return {
        "effect": key,
        "waits": waits or None,
        "settled": doubt.settled if doubt is not None and not waits else None,
        "task": intent.task,
        "sink": intent.sink,
        "since": moment(stamp_wall_s(intent.stamp)),
        "sent_by": intent.author,
        "sends": _sends(engine, intent),
        "round": current_round(effect),
        "body": show_value(intent.body),
        **preview,
        "error": error_of(ledger, key),
        "user": user_of(split_conversation(conversation)[1]) if conversation else None,
        "short_key": shorten(_sent_key(engine, key)),
        "paused_by_error": bool(note_on(ledger, intent.task, Note.DOUBTED, key)),
    }


def _sends(engine: Engine, intent: Intent) -> list[Send]:
    """List the requests that may have arrived. A compaction may remove the resends that are past the retention."""
    history = engine.ledger.view_of(intent.task).history_of_effect(intent.key)
    doubts = [entry for entry in history if isinstance(entry, Doubt)]
    # The intent announces the request of round 0, and each later request opens a round with "sending".
    requests: dict[int, Intent | Doubt] = {0: intent}
    requests |= {doubt.round: doubt for doubt in doubts if doubt.settled == "sending"}
    refused_rounds = {doubt.round for doubt in doubts if doubt.settled == "refused"}
    unrefused = [entry for doubt_round, entry in requests.items() if doubt_round not in refused_rounds]
    # An effect can be in doubt although all known requests were refused, as after a partition or a restore.
    return [Send(at=moment(stamp_wall_s(entry.stamp)), by=entry.author) for entry in unrefused or [intent]]


def _sent_key(engine: Engine, effect: str) -> str:
    """Return the idempotency key that the service has got for an effect. A resend has that of its original."""
    state = engine.ledger.tasks.effect(effect)
    if state is None or state.intent is None:
        return effect
    submission = engine.ledger.task(state.intent.task).task
    original = resent_effect(submission) if submission is not None else None
    return key_of(engine.agent.name, effect, state.intent.version) if original is None else _sent_key(engine, original)


def dead_row(engine: Engine, view: State, submission: Task, done: Done) -> DeadRow:
    """A dead letter with the effects that are not known to be posted, from a state that holds the task."""
    task = submission.key
    known = view.tasks[task]
    refusals = Refusals(view)
    effects = {key: effect_state(refusals.effect(key)) for key in view.effects_of(task)}
    return {
        "task": task,
        "state": outcome_state(done),
        "submitted": moment(stamp_wall_s(submission.stamp)),
        "ended": moment(stamp_wall_s(done.stamp)),
        "retries": known.attempts,
        "deaths": known.deaths,
        "error": show_value(done.result),
        "not_posted": {key: state for key, state in effects.items() if state != "posted"},
        "continued": engine.replacements.is_continued(task),
        "attributes": attributes_of(known),
        **turn_preview(engine.ledger, known),
    }

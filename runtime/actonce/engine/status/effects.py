"""In-doubt effects and dead letters, as JSON-like rows. Read-only."""

from __future__ import annotations

from actonce.engine.engine import Engine
from actonce.engine.status.blobs import show_value
from actonce.engine.status.reporting import DEAD, effect_state, moment, task_state, was_doubt
from actonce.engine.status.results import DeadRow, DoubtRow
from actonce.features.effects.doubts import Doubts
from actonce_crdt import EffectState, State, stamp_wall_s

HINTS = {
    "person": "check at the sink, then run `actonce doubts resolve`",
    "sending": "is being sent again",
    "retry": "is sent again when its task is retried",
}


def doubts(tracker: Doubts, state: State, *, limit: int, resolved: bool) -> list[DoubtRow]:
    """Open in-doubt effects; with `resolved`, followed by the resolved ones, newest first."""
    rows = [_row(one.key, one.effect, HINTS[one.waits]) for one in tracker.open()]
    if resolved:
        known = {row["effect"] for row in rows}
        effects = reversed(list(state.effects.items()))
        rows += [_row(key, effect, "") for key, effect in effects if key not in known and was_doubt(effect)]
    return rows[:limit]


def _row(key: str, effect: EffectState, waits: str) -> DoubtRow:
    intent = effect.intent
    doubt = effect.doubt
    return {
        "effect": key,
        "waits": waits or None,
        "settled": doubt.settled if doubt is not None and not waits else None,
        "task": intent.task if intent else None,
        "sink": intent.sink if intent else None,
        "since": moment(stamp_wall_s(intent.stamp)) if intent else None,
        "sent_by": intent.author if intent else None,
        "body": show_value(intent.body) if intent else None,
    }


def dead(engine: Engine, limit: int) -> list[DeadRow]:
    """Tasks that failed, were quarantined, cancelled or late, newest first, each with its unposted effects."""
    state = engine.ledger.state
    rows = list[DeadRow]()
    for task, known in reversed(list(state.tasks.items())):
        name = task_state(engine, task, known)
        if len(rows) >= limit:
            break
        if known.task is None or known.done is None or name not in DEAD:
            continue
        effects = {key: effect_state(state.effects[key]) for key in state.effects_of(task)}
        rows.append(
            {
                "task": task,
                "state": name,
                "submitted": moment(stamp_wall_s(known.task.stamp)),
                "ended": moment(stamp_wall_s(known.done.stamp)),
                "retries": known.attempts,
                "deaths": known.deaths,
                "error": show_value(known.done.result),
                "not_posted": {
                    key: effect_status for key, effect_status in effects.items() if effect_status != "posted"
                },
            }
        )
    return rows

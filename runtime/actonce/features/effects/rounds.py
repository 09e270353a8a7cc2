"""Numbers the rounds of an effect's doubt, so that a replica which was cut off cannot outrank its successor.

The highest round wins the join. Under the `majority` guard each claim has its own range of rounds, as a fencing token.
A request and a final answer move the doubt into that range. A doubt that is merely open stays where it is, so that the
first sender can still say that its request never left.
"""

from __future__ import annotations

from actonce_crdt import COUNT_MAX, EffectState, TaskState

ROUNDS_OF_A_CLAIM = 2**20


def current_round(effect: EffectState) -> int:
    """Return the round of the effect's doubt, or 0 if it has none."""
    return effect.doubt.round if effect.doubt is not None else 0


def fenced_round(effect: EffectState, task: TaskState, epoch: int) -> int:
    """Return the current round, or the first one of the claim with this epoch if that is higher."""
    if effect.intent is None or not task.grants:
        return current_round(effect)
    first = min((epoch - effect.intent.epoch) * ROUNDS_OF_A_CLAIM, COUNT_MAX // 2)
    return max(current_round(effect), first)

"""Numbers the rounds of an effect's doubt, so that a replica which was cut off cannot outrank its successor.

Each `Doubt` entry has a *round*, and the entry with the highest round wins the join. Suppose that replica A is cut off,
and records that its request was refused. Meanwhile B resends the effect, and gets no answer. If A's entry won after the
partition, the effect would count as unsent, although B's request may have been performed.

So under the `majority` guard each claim has its own range of rounds, which acts as a fencing token. A request and a
final answer move the doubt into that range. A doubt that is merely open stays where it is, so that the first sender can
still say that its request never left.
"""

from __future__ import annotations

from actonce_crdt import COUNT_MAX, EffectState, TaskState

ROUNDS_OF_A_CLAIM = 2**20
"""The size of each claim's range. The claim that wrote the intent has the range that begins at 0."""


def current_round(effect: EffectState) -> int:
    """Return the round of the effect's doubt, or 0 if it has none."""
    return effect.doubt.round if effect.doubt is not None else 0


def fenced_round(effect: EffectState, task: TaskState, epoch: int) -> int:
    """Return the current round, or the first one of the claim with this epoch if that is higher."""
    if effect.intent is None or not task.grants:  # only the `majority` guard grants claims
        return current_round(effect)
    epochs_since_intent = epoch - effect.intent.epoch
    first = min(epochs_since_intent * ROUNDS_OF_A_CLAIM, COUNT_MAX // 2)  # the cap leaves room for further rounds
    return max(current_round(effect), first)

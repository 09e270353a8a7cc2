"""Shows an effect whose function has raised a refusal, as for a declined card, as "refused". It writes nothing.

Such an effect is stored as skipped, so that a replay raises its error again and sends nothing. But it has certainly not
happened, so people and failure hooks must not be told of a doubt.
"""

from __future__ import annotations

from functools import cache, partial

from msgspec.structs import replace

from actonce.features.steps.errors import is_refusal
from actonce.storage.refusals import recorded_errors
from actonce_crdt import Doubt, EffectState, Intent, Record, State, is_dismissed
from actonce_crdt.history.seals import is_dismissal


class Refusals:
    """Reads the refusals in a state. It keeps the errors of each task that it has read, so use it for one read only."""

    def __init__(self, view: State) -> None:
        self._view = view
        self._errors_of = cache(partial(recorded_errors, view))

    def is_refused(self, effect: EffectState) -> bool:
        """Whether the effect is stored as skipped only because of a refusal."""
        if effect.intent is None or not is_dismissed(effect):
            return False
        error = self._errors_of(effect.intent.task).get(effect.intent.key)
        return is_refusal(error) if error else False

    def effect(self, key: str) -> EffectState:
        """Return an effect of the state, with the resolution "refused" if it is."""
        effect = self._view.effects[key]
        if effect.doubt is None or not self.is_refused(effect):
            return effect
        return EffectState(effect.intent, effect.receipt, replace(effect.doubt, settled="refused"))

    def entry(self, record: Record) -> Record:
        """Return an entry of a history as it is, or as the "refused" of its author's claim if it stands for that."""
        if not isinstance(record, Doubt) or record.settled != "skipped" or not is_dismissal(record):
            return record
        history = self._view.history_of_effect(record.key)
        # If a refusal fails its task, the next round says "refused". A retry clears the error, and leaves only that.
        later = [one.settled for one in history if isinstance(one, Doubt) and one.round > record.round]
        if "refused" not in later and not self.is_refused(self._view.effects[record.key]):
            return record
        intents = [one for one in history if isinstance(one, Intent) and one.author == record.author]
        epoch = max((intent.epoch for intent in intents if intent.stamp < record.stamp), default=record.epoch)
        return replace(record, settled="refused", epoch=epoch)

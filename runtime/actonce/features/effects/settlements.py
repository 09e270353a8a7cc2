"""Records which outcome of an effect a run has used, where a late entry could bring another.

A lookup, a resend, an operator and the first request may each give another answer. The join keeps the oldest receipt,
which may arrive last. So the run writes a note before it goes on, and `Outbox` gives every replay the outcome in that
note. An effect that one claim has sent without any doubt needs none.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from actonce.features.effects.outbox import RECEIPT, Settlement, note_on, round_of, used_settlement
from actonce.features.effects.rounds import current_round, fenced_round
from actonce.features.steps.service import Steps
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.executor import Executor
from actonce_crdt import HISTORY_VERSION, Note, is_dismissed


@dataclass(frozen=True, slots=True, kw_only=True)
class Settlements:
    """Writes those notes on one replica."""

    ledger: Ledger
    executor: Executor
    steps: Steps

    def record(self, run: Run, key: str, receipt: bytes | None = None) -> None:
        """Note the outcome that the run is about to get, if any. `receipt` is the answer to its own request."""
        ledger = self.ledger
        if key not in ledger.state.disputes.disputed or not self._may_write(run):
            return
        effect = ledger.state.effects.get(key)
        if effect is None or effect.intent is None or effect.intent.task != run.task or used_settlement(ledger, effect):
            return
        if effect.receipt is not None:
            moment = f"{effect.receipt.epoch}.{effect.receipt.stamp}"
            self._write(run, key, moment, Settlement(RECEIPT, receipt or effect.receipt.receipt))
        elif effect.doubt is not None and effect.doubt.settled in ("posted", "skipped"):
            supplied = note_on(ledger, run.task, Note.SUPPLIED, round_of(key, effect))
            count = fenced_round(effect, ledger.task(run.task), run.epoch)
            if count > current_round(effect):  # it was answered before the takeover
                ledger.write(replace(effect.doubt, stamp=ledger.stamp(), author=ledger.name, round=count))
                if supplied is not None:
                    self.steps.write_note(run, Note.SUPPLIED, f"{count} {key}", supplied)
            how = "dismissed" if is_dismissed(effect) else effect.doubt.settled
            self._write(run, key, str(count), Settlement(how, supplied if how == "posted" else None))

    def _may_write(self, run: Run) -> bool:
        """False for a dry run too."""
        is_wanted = (run.spec.pauses or run.spec.guard == "majority") and self.ledger.mesh_version >= HISTORY_VERSION
        return is_wanted and not run.revoked and self.executor.running.get(run.task) is run

    def _write(self, run: Run, key: str, when: str, settlement: Settlement) -> None:
        """`when` is the round of an answer, or the moment of a receipt, which orders it among parallel outcomes."""
        self.steps.write_note(run, Note.SETTLED, f"{settlement.how} {when} {key}", settlement.value or b"")

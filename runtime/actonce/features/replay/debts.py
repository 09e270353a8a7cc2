"""What a rerun owes to the actions that an agent framework has made in earlier runs. Pure.

**Invariant: no new action goes out while an earlier one that it could replace is unaccounted for.**

Only the program's own key says that a call may be left out. An adapter makes its keys from prompts, counters and a
model's ids, so it marks its calls with a `Debt`. This module finds the agent runs that have acted and are missing.
`features/steps/numbering.py` matches the calls within a run.
"""

from __future__ import annotations

from collections.abc import Iterator

from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import Operation
from actonce.features.replay.records import ACTIONS, EFFECT, Debt, Record, Slot

OWED_WAIT_S = 60.0
"""How long an action waits for an earlier one. A branch may ask a model again before it comes to its own."""
MISSING_RUN = (
    "an agent has made {!r} in an earlier run, and would start over and act again. If its thread has gone on since, "
    "drop the task. Otherwise take what varies in its prompt, deps or thread_id from a step, ctx.now or ctx.uuid, "
    "and let steps decide which runs start and in which order"
)
ACT_AGAIN = "`actonce dead retry --accept-differences` lets it act again"
"""The cure in the older modes. An exact agent asks about the two actions: see `repairs.py`."""


class Debts:
    """Those of one run. It owes nothing for the records after `last_epoch`, or for the `refused` effects' keys."""

    def __init__(self, history: History, matcher: Matcher, *, last_epoch: float, refused: set[str]) -> None:
        self._history = history
        self._matcher = matcher
        self._last_epoch = last_epoch
        self.cleared = max(history.accepted, history.rewound, history.restarted)
        """When an operator or the policy last let the task depart from its records."""
        begun = (one for one in history.records.values() if one.has_acted)
        self._acted = {
            one: one.debt for one in begun if one.debt and history.current_key(self._key(one)) not in refused
        }
        self._of_steps: dict[str, Debt] = {}
        self.skipped: set[str] = set()
        """The finished nodes, calls and runs that an adapter does not run again."""

    def _key(self, effect: Record) -> str:
        return f"{self._history.task}/{effect.id}#0"

    def _is_binding(self, record: Record) -> bool:
        is_repeated = self._key(record) in self._history.repeated
        is_current = record.ran > self.cleared and record.ran[0] <= self._last_epoch
        return is_current and not (is_repeated or record.is_excused)

    def slots(self) -> Iterator[tuple[Slot, bool]]:
        """Yield the slot of each recorded call, and whether it still binds the run."""
        for record in self._history.records.values():
            if record.debt and record.is_binding:
                is_binding = self._is_binding(record) and not record.own_inputs  # else each side has its own input
                is_refused = record.has_acted and record not in self._acted  # then its tool calls may start anew
                yield from ((slot, is_binding) for slot in record.debt.slots[: 1 if is_refused else None])

    def unnumbered(self) -> set[str]:
        """Return the labels of the effects without a slot, as release 0.7.0 has made them."""
        effects = (one for one in self._history.records.values() if one.group.type == EFFECT and one.has_acted)
        return {one.id for one in effects if not (one.debt and one.debt.slots)}

    def has_unmarked_graph_effect(self) -> bool:
        """Return whether an earlier release has made an effect in a graph, of which it is not known in which run."""
        effects = (self._history.records[label] for label in self.unnumbered())
        return any(one.is_skippable and not (one.debt and one.debt.run) and self._is_binding(one) for one in effects)

    def debt_of(self, operation: Operation) -> Debt | None:
        """Return the mark of an operation that begins. Inside a tool, that of the tool's step counts."""
        debt = self._of_steps.get(operation.group.scope, operation.debt)
        if debt is not None:
            self._of_steps[operation.id] = debt
        return debt

    def repeats_arguments(self, action: Operation) -> bool:
        """Return whether an earlier effect may have had the arguments of this one."""
        if action.debt is None or not action.debt.slots:
            return True
        arguments = action.debt.slots[0].digests[1:2]  # without the mark, which equal calls need not share
        return any(debt.slots and debt.slots[0].digests[1:2] == arguments for debt in self._acted.values())

    def replaced_by(self, action: Operation, run: str) -> Iterator[tuple[Record, Debt]]:
        """Yield the actions of the missing agent runs, if the run of this new action could be one that starts over."""
        if action.group.type not in ACTIONS or (action.record is not None and action.record.has_acted):
            return
        if not run or any(debt.run == run for debt in self._acted.values()):
            return
        records = self._history.records
        for record, debt in self._acted.items():
            ran_beside = run in records and records[run].began < record.began
            if records.get(debt.run) in self._matcher.unused and self._is_binding(record) and not ran_beside:
                yield record, debt

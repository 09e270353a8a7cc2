"""The partition report: what was done on both sides of a partition, from the evidence in the document.

The report is a pure function of the document's entries, so every replica that has synced produces the same bytes. It
has these sections:

- `ran_twice`: tasks on which two processes worked without knowing of each other. The evidence is two outcomes, one
effect sent by both, or work recorded under a claim after a higher claim was made. `not_undone` lists the
memory writes of a losing outcome that cannot be taken back.
- `doubled`: effects that two processes sent, each with its receipt. A sink that refuses repeated keys has carried
out one of them, and confirmed it to both.
- `doubts`: effects for which it is unknown whether, or how often, they were sent, with the rule that was applied.
This includes an effect in flight when its process learned that it had lost the task: `unknown` names that process.
- `memory`: places that hold concurrent values, with their authors; null is a removal. `text_clashes` adds
the passages that a text has in several versions, whose authors are not known.

So for each effect, the sink saw at least `sends` requests, and at most `unknown` more.

A *process* here is a replica working under one claim: a pair of its name and the claim's epoch. The report examines
only the *disputed* tasks and effects, on which more than one claim wrote, and the effects that lack a receipt.

This module covers the tasks of one `State`; `archived_disputes` adds those in the archive.

Not promised: anything about entries that compaction has discarded. "After" compares stamps, and may be wrong either
way if clocks differ by more than stamps correct (a minute), which `status` warns of. Outcomes and receipts are
compared without a clock.
"""

from __future__ import annotations

import heapq
import json
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import combinations
from operator import attrgetter
from typing import Any

from actonce.core.values.typed import json_default, to_json
from actonce.facade.status.blobs import show_value
from actonce.facade.status.steps import Steps, finish, slices
from actonce.features.effects.refusals import Refusals
from actonce.features.memory.scopes import is_index, is_scoped, local_name
from actonce.features.memory.store import MemoryStore
from actonce.mesh.texts import Texts
from actonce_crdt import (
    SHAPES,
    Claim,
    Done,
    Doubt,
    Intent,
    MemoryWrite,
    PlaceState,
    Receipt,
    Record,
    Reopen,
    State,
    Step,
    Try,
    Written,
    claim_order,
    distinct_writes,
    losing_writes,
    parse_place,
    stamp_wall_s,
)
from actonce_crdt.memory.clears import key_name

Row = dict[str, Any]
Process = tuple[str, int]
"""The author of an entry about a task, and the epoch of its claim."""

LOOK_MAX = 5_000
"""Only the newest disputed tasks and effects are examined. The report says how many are left out."""


def ran_twice(state: State, keys: list[str]) -> Iterator[Row]:
    """The tasks among `keys` on which two processes worked without knowing of each other."""
    for key in keys:
        task = state.tasks.get(key)
        if task is None:
            continue
        history = state.history(key)
        evidence = _why_twice(state, key, history)
        if evidence:
            yield {
                "task": key,
                "kind": task.task.kind if task.task is not None else None,
                "evidence": evidence,
                "claims": [_claim(record) for record in history if isinstance(record, Claim)],
                "outcomes": [_outcome(record) for record in history if isinstance(record, Done)],
                "outcome_that_counts": _outcome(task.done) if task.done is not None else None,
                **_not_undone(history),
            }


def doubled(state: State, keys: list[str]) -> Iterator[Row]:
    """The effects among `keys` that two processes sent."""
    return (row for row in _effects(state, keys) if len(row["sends"]) > 1)


def doubts(state: State, keys: list[str]) -> Iterator[Row]:
    """The effects among `keys` that may have been sent, or sent once more."""
    return (row for row in _effects(state, keys) if row["unknown"] or any(map(_leaves_doubt, row["doubts"])))


def _leaves_doubt(resolution: Row) -> bool:
    """A refusal is certain. A resend after it shows elsewhere in the row: as unknown, or by its receipt."""
    return resolution["settled"] not in ("refused", "sending")


def memory(state: State, keys: list[str], store: MemoryStore | None = None) -> Iterator[Row]:
    """Places in memory with concurrent values that nobody has replaced. `store` adds the archive."""
    return _memory_rows((store or MemoryStore(state)).conflicts(LOOK_MAX))


def _memory_rows(conflicts: Iterator[tuple[str, PlaceState]]) -> Iterator[Row]:
    for key, place_state in conflicts:
        place = parse_place(key)
        writes = place_state.counted()
        if place is None:
            continue
        letter, name, member = place
        # The runtime resolves the conflicts in its own indexes, and equal values are no conflict.
        if is_index(name) or len(distinct_writes(writes)) <= 1:
            continue
        values = [{**_who(write), "value": show_value(write.value) if write.value else None} for write in writes]
        turns = {"turns": [write.task for write in writes]} if is_scoped(name) else {}
        yield {"shape": SHAPES[letter], "name": local_name(name), "member": member, "values": values, **turns}


def text_clashes(texts: Texts) -> Iterator[Row]:
    """Yield a row of the section `memory` for each clash in a text."""
    for name in texts.names:
        for clash in texts.clashes(name):
            values = [{"by": "", "stamp": 0, "at": "", "value": version or None} for version in clash]
            turns: Row = {"turns": []} if is_scoped(name) else {}
            yield {"shape": "text", "name": local_name(name), "member": "", "values": values, **turns}


def _not_undone(history: list[Record]) -> Row:
    """The memory writes of a task's losing outcomes that stay in effect, if there are any."""
    words_by_first_letter = {"t": "text edit", "l": "pop", "x": "deletion", "y": "trim"}
    rows = [
        {**_who(written), "what": words_by_first_letter.get(key[0], "write"), "name": local_name(key_name(key))}
        for written in losing_writes(history)
        for key, _ in written.final
    ]
    return {"not_undone": rows} if rows else {}


SECTIONS: Mapping[str, Callable[[State, list[str]], Iterator[Row]]] = {
    "ran_twice": ran_twice,
    "doubled": doubled,
    "doubts": doubts,
    "memory": memory,
}
"""Each section, as a function of the state and the keys to examine. A feature with its own kind of conflict adds one
here.
"""


def report(state: State, store: MemoryStore | None = None) -> dict[str, Any]:
    """The whole report. Equal states give equal reports."""
    return finish(read_report(state, store, view_of=lambda key: state))


def read_report(state: State, store: MemoryStore | None, *, view_of: Callable[[str], State]) -> Steps[dict[str, Any]]:
    """Read the whole report in steps. It covers the keys that are disputed at the first step.

    Args:
        view_of: gives a state that holds a task or an effect, which may have left `state` since.
    """
    newest: list[tuple[int, str]] = []  # a heap of (stamp, key), from which the oldest key is dropped
    left_out = 0
    for batch in slices({*state.disputes.disputed, *state.disputes.unanswered}):
        for key in batch:
            heapq.heappush(newest, (_last_stamp(view_of(key), key), key))
            if len(newest) > LOOK_MAX:
                dropped_stamp, _ = heapq.heappop(newest)
                if dropped_stamp > 0:  # else there was nothing to examine under that key
                    left_out += 1
        yield
    found: dict[str, Any] = {name: [] for name in SECTIONS}
    for key in sorted(key for _, key in newest):
        view = view_of(key)
        for name, section in SECTIONS.items():
            if section is not memory:  # that section does not go by keys, and is read once below
                found[name] += section(view, [key])
        yield
    store = store or MemoryStore(state)
    for place in store.possible_conflicts(LOOK_MAX):
        found["memory"] += _memory_rows(store.conflicts_among([place]))
        yield
    found["not_looked_at"] = left_out
    return found


def canonical(found: dict[str, Any]) -> str:
    """The bytes that all replicas agree on, as text."""
    return json.dumps(to_json(found), sort_keys=True, ensure_ascii=False, default=json_default)


def counts(found: dict[str, Any]) -> dict[str, int]:
    """How many rows each section has."""
    return {name: len(found[name]) for name in SECTIONS}


def summary(found: dict[str, Any]) -> str | None:
    """One sentence, or None when nothing was done twice or is in doubt."""
    words = {
        "ran_twice": "tasks ran on two sides",
        "doubled": "effects were sent twice",
        "doubts": "effects are or were in doubt",
        "memory": "places in memory hold concurrent values",
    }
    parts = [f"{count} {words.get(name, name)}" for name, count in counts(found).items() if count]
    return f"{', '.join(parts)}: see `actonce report`" if parts else None


def _why_twice(state: State, task: str, history: list[Record]) -> list[str]:
    """Return the evidence that two processes worked on a task without knowing of each other, as phrases."""
    evidence = _rival_outcomes(history)
    for row in _effects(state, list(state.effects_of(task))):
        senders = {(send["by"], send["epoch"]) for send in row["sends"]}
        if len(senders) > 1:
            evidence.append(f"effect {row['effect']} sent by {_names(senders)}")
    return evidence + _late_work(history)


def _rival_outcomes(history: list[Record]) -> list[str]:
    """Describe the outcomes that several handlers reached. Two outcomes with a retry between them are no rivals.

    Compaction keeps only the latest retry. So any failure before that one may have had a retry of its own.
    """
    last_retry_epoch = max((record.epoch for record in history if isinstance(record, Reopen)), default=-1)
    # With a `how`, it was not the handler that ended the task.
    outcomes = [record for record in history if isinstance(record, Done) and not record.how]
    finishers: set[Process] = set()
    for earlier, later in combinations(sorted(outcomes, key=attrgetter("epoch")), 2):
        may_have_retry_between = not earlier.ok and earlier.epoch <= last_retry_epoch and earlier.epoch < later.epoch
        if not may_have_retry_between:
            finishers |= {_process(earlier), _process(later)}
    return [f"outcomes of {_names(finishers)}"] if len(finishers) > 1 else []


def _late_work(history: list[Record]) -> list[str]:
    """Describe work under a claim after another process made a higher one, which the worker had not yet read."""
    claims = [record for record in history if isinstance(record, Claim)]
    superseded_by: dict[Process, Process] = {}
    for record in history:
        if not isinstance(record, Done | Intent | Receipt | Step | Try):
            continue
        if isinstance(record, Done) and record.how:  # not the work of a handler
            continue
        own_claims = [claim for claim in claims if _claimed_for(claim) == _process(record)]
        if not own_claims:
            continue
        own_order = max(map(claim_order, own_claims))
        own_claimants = [claim.claimant for claim in own_claims]
        for other in claims:
            was_superseded = claim_order(other) > own_order and other.stamp < record.stamp
            if was_superseded and other.claimant not in own_claimants:
                superseded_by.setdefault(_process(record), _claimed_for(other))
    return [
        f"{name} worked on in epoch {epoch} after {other} had claimed epoch {higher}"
        for (name, epoch), (other, higher) in sorted(superseded_by.items())
    ]


def _effects(state: State, keys: list[str]) -> Iterator[Row]:
    refusals = Refusals(state)
    return (_effect(state, key, refusals) for key in keys if key in state.effects)


def _effect(state: State, key: str, refusals: Refusals) -> Row:
    """Describe one effect: which processes sent it, which only looked it up, and whose attempt has an unknown fate."""
    history = [refusals.entry(record) for record in state.history_of_effect(key)]
    intents = [record for record in history if isinstance(record, Intent)]
    receipts = [record for record in history if isinstance(record, Receipt)]
    resolutions = [record for record in history if isinstance(record, Doubt)]
    # A process that found the effect at the sink has a receipt, but has not sent it.
    looked_up = {_process(doubt) for doubt in resolutions if doubt.settled == "found"}
    last_resolution = {_process(doubt): doubt.settled for doubt in resolutions}
    resolved = {process for process, resolution in last_resolution.items() if resolution not in ("sending", "open")}
    answered = resolved | {_process(receipt) for receipt in receipts}
    current = state.effects[key].intent
    return {
        "effect": key,
        "task": current.task if current is not None else None,
        "sink": current.sink if current is not None else None,
        "sends": [_receipt(receipt) for receipt in receipts if _process(receipt) not in looked_up],
        "looked_up": [_receipt(receipt) for receipt in receipts if _process(receipt) in looked_up],
        "unknown": [_who(intent) for intent in intents if _is_unknown(intent, answered, resolutions, state)],
        "doubts": [{**_who(doubt), "settled": doubt.settled} for doubt in resolutions],
    }


def _is_unknown(intent: Intent, answered: set[Process], resolutions: list[Doubt], state: State) -> bool:
    """Whether an intent has no answer, was not resolved by a later claimant, and is no longer in flight."""
    if _process(intent) in answered or any(doubt.epoch > intent.epoch for doubt in resolutions):
        return False
    task = state.tasks.get(intent.task)
    if task is None or task.done is not None:
        return True
    claim = task.standing
    is_in_flight = claim is not None and _claimed_for(claim) == _process(intent)
    return not is_in_flight


def _claimed_for(claim: Claim) -> Process:
    """Return the process that got the task. If the task was delegated, that is not the claim's author."""
    name, _ = claim.claimant
    return name, claim.epoch


def _process(record: Claim | Done | Doubt | Intent | Receipt | Step | Try) -> Process:
    return record.author, record.epoch


def _names(processes: set[Process]) -> str:
    return " and ".join(f"{name} (epoch {epoch})" for name, epoch in sorted(processes))


def _who(record: MemoryWrite | Claim | Done | Doubt | Intent | Receipt | Written) -> Row:
    at = datetime.fromtimestamp(stamp_wall_s(record.stamp), UTC).isoformat(timespec="milliseconds")
    under = {} if isinstance(record, MemoryWrite | Written) else {"epoch": record.epoch}
    return {"by": record.author, **under, "stamp": record.stamp, "at": at}


def _claim(claim: Claim) -> Row:
    name, incarnation = claim.claimant
    return {**_who(claim), "for": name, "incarnation": incarnation}


def _outcome(done: Done) -> Row:
    return {**_who(done), "ok": done.ok, "how": done.how, "result": show_value(done.result)}


def _receipt(receipt: Receipt) -> Row:
    return {**_who(receipt), "receipt": show_value(receipt.receipt)}


def _last_stamp(state: State, key: str) -> int:
    """The newest stamp of a task or an effect; 0 if there is none."""
    task = state.tasks.get(key)
    effect = state.effects.get(key)
    records: list[Record | None] = []
    if task is not None:
        records += [task.claim, task.done]
    if effect is not None:
        records += [effect.intent, effect.receipt, effect.doubt]
    return max((record.stamp for record in records if record is not None), default=0)

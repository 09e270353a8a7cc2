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
from typing import Any

from actonce.core.values.typed import json_default, to_json
from actonce.engine.status.blobs import show_value
from actonce.engine.status.steps import Steps, finish, slices
from actonce.features.memory.scopes import is_index, is_scoped, local_name
from actonce.features.memory.store import MemoryStore
from actonce.mesh.texts import Texts
from actonce_crdt import (
    SHAPES,
    Cell,
    Claim,
    Done,
    Doubt,
    Intent,
    Receipt,
    Record,
    Reopen,
    State,
    Step,
    Try,
    Written,
    claim_order,
    distinct_cells,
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
        if task is not None:
            history = state.history(key)
            why = _why_twice(state, key, history)
            if why:
                yield {
                    "task": key,
                    "kind": task.task.kind if task.task is not None else None,
                    "evidence": why,
                    "claims": [_claim(one) for one in history if isinstance(one, Claim)],
                    "outcomes": [_outcome(one) for one in history if isinstance(one, Done)],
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
    return resolution["settled"] not in (
        "refused",
        "sending",
    )  # what was sent after a refusal is unknown, or has a receipt


def memory(state: State, keys: list[str], store: MemoryStore | None = None) -> Iterator[Row]:
    """Places in memory with concurrent values that nobody has replaced. `store` adds the archive."""
    for key, cells in (store or MemoryStore(state)).conflicts(LOOK_MAX):
        found = parse_place(key)
        live = cells.counted()
        if found is not None and not is_index(found[1]) and len(distinct_cells(live)) > 1:
            values = [{**_who(one), "value": show_value(one.value) if one.value else None} for one in live]
            turns = {"turns": [one.task for one in live]} if is_scoped(found[1]) else {}
            yield {
                "shape": SHAPES[found[0]],
                "name": local_name(found[1]),
                "member": found[2],
                "values": values,
                **turns,
            }


def text_clashes(texts: Texts) -> Iterator[Row]:
    """Yield a row of the section `memory` for each clash in a text."""
    for name in texts.names:
        for clash in texts.clashes(name):
            values = [{"by": "", "stamp": 0, "at": "", "value": version or None} for version in clash]
            turns: Row = {"turns": []} if is_scoped(name) else {}
            yield {"shape": "text", "name": local_name(name), "member": "", "values": values, **turns}


def _not_undone(history: list[Record]) -> Row:
    """The memory writes of a task's losing outcomes that stay in effect, if there are any."""
    what = {"t": "text edit", "l": "pop", "x": "deletion", "y": "trim"}
    rows = [
        {**_who(written), "what": what.get(key[0], "write"), "name": local_name(key_name(key))}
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
    """The same in steps, on the keys that are disputed at the first.

    Args:
        view_of: gives a state that holds a task or an effect, which may have left `state` since.
    """
    newest: list[tuple[int, str]] = []
    left_out = 0
    for some in slices({*state.disputes.disputed, *state.disputes.unanswered}):
        for key in some:
            heapq.heappush(newest, (_last_stamp(view_of(key), key), key))
            if len(newest) > LOOK_MAX:
                left_out += heapq.heappop(newest)[0] > 0
        yield
    found: dict[str, Any] = {name: [] for name in SECTIONS}
    for key in sorted(key for _, key in newest):
        view = view_of(key)
        for name, section in SECTIONS.items():
            if section is not memory:
                found[name] += section(view, [key])
        yield
    found["memory"] = list(memory(state, [], store))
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
    reopened = [one.epoch for one in history if isinstance(one, Reopen)]
    ended = dict[int, set[Process]]()
    for one in history:
        if isinstance(one, Done) and not one.how:  # one that somebody had tried again is no second one
            ended.setdefault(sum(one.epoch > epoch for epoch in reopened), set()).add(_process(one))
    why = [f"outcomes of {_names(several)}" for _, several in sorted(ended.items()) if len(several) > 1]
    for key in state.effects_of(task):
        sent = {(row["by"], row["epoch"]) for row in _effect(state, key)["sends"]}
        if len(sent) > 1:
            why.append(f"effect {key} sent by {_names(sent)}")
    why += _late_work(history)
    return why


def _late_work(history: list[Record]) -> list[str]:
    """Work under a claim after another process made a higher one, which the worker had not yet read."""
    claims = [one for one in history if isinstance(one, Claim)]
    late: dict[Process, Process] = {}
    for record in history:
        if not isinstance(record, Done | Intent | Receipt | Step | Try) or (isinstance(record, Done) and record.how):
            continue
        mine = [one for one in claims if one.epoch == record.epoch and one.claimant[0] == record.author]
        if not mine:
            continue
        for other in claims:
            higher = claim_order(other) > max(map(claim_order, mine)) and other.stamp < record.stamp
            if higher and other.claimant not in [one.claimant for one in mine]:
                late.setdefault(_process(record), (other.claimant[0], other.epoch))
    return [
        f"{name} worked on in epoch {epoch} after {other} had claimed epoch {higher}"
        for (name, epoch), (other, higher) in sorted(late.items())
    ]


def _effects(state: State, keys: list[str]) -> Iterator[Row]:
    return (_effect(state, key) for key in keys if key in state.effects)


def _effect(state: State, key: str) -> Row:
    history = state.history_of_effect(key)
    intents = [one for one in history if isinstance(one, Intent)]
    receipts = [one for one in history if isinstance(one, Receipt)]
    settled = [one for one in history if isinstance(one, Doubt)]
    looked_up = {_process(one) for one in settled if one.settled == "found"}
    answered = {_process(one) for one in receipts}
    last = {_process(one): one.settled for one in settled}
    answered |= {process for process, resolution in last.items() if resolution not in ("sending", "open")}
    intent = state.effects[key].intent
    return {
        "effect": key,
        "task": intent.task if intent is not None else None,
        "sink": intent.sink if intent is not None else None,
        "sends": [_receipt(one) for one in receipts if _process(one) not in looked_up],
        "looked_up": [_receipt(one) for one in receipts if _process(one) in looked_up],
        "unknown": [_who(one) for one in intents if _is_unknown(one, answered, settled, state)],
        "doubts": [{**_who(one), "settled": one.settled} for one in settled],
    }


def _is_unknown(intent: Intent, answered: set[Process], settled: list[Doubt], state: State) -> bool:
    """Whether the fate of this intent is unknown: it has no receipt, and no later claimant resolved it."""
    if _process(intent) in answered or any(doubt.epoch > intent.epoch for doubt in settled):
        return False
    task = state.tasks.get(intent.task)
    claim = task.standing if task is not None else None
    is_under_way = task is not None and task.done is None and claim is not None
    return not (is_under_way and claim is not None and (claim.claimant[0], claim.epoch) == _process(intent))


def _process(record: Claim | Done | Doubt | Intent | Receipt | Step | Try) -> Process:
    return record.author, record.epoch


def _names(processes: set[Process]) -> str:
    return " and ".join(f"{name} (epoch {epoch})" for name, epoch in sorted(processes))


def _who(record: Cell | Claim | Done | Doubt | Intent | Receipt | Written) -> Row:
    at = datetime.fromtimestamp(stamp_wall_s(record.stamp), UTC).isoformat(timespec="milliseconds")
    under = {} if isinstance(record, Cell | Written) else {"epoch": record.epoch}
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
    records = [task.claim, task.done] if task is not None else []
    found = [one.stamp for one in records if one is not None]
    if effect is not None:
        found += [one.stamp for one in (effect.intent, effect.receipt, effect.doubt) if one is not None]
    return max(found, default=0)

"""Orders as `status`, `explain` and the control commands show them."""

from __future__ import annotations

from actonce.core.errors import NotConfirmed
from actonce.engine.status.results import ControlResult, ControlRow
from actonce.tasks.control import Control, Ordered
from actonce.tasks.control_state import ActiveControls, describe, target_of
from actonce_crdt import Switch, TaskState, stamp_wall_s

CONFIRM_S = 10.0
"""How long an emergency stop is waited for, unless the caller says otherwise."""
CONFIRM_S_MAX = 60.0


def in_force(controls: ActiveControls, control: Control) -> list[ControlRow]:
    """All orders in force, as this replica has read them."""
    return [_row(control, switch) for switch in controls.all]


def _row(control: Control, switch: Switch) -> ControlRow:
    progress = control.progress(switch, target_of(switch.key))
    return {
        "target": switch.key,
        "mode": switch.mode,
        "since_unix_s": round(stamp_wall_s(switch.stamp), 3),
        "at": switch.author,
        "reason": switch.reason,
        "sentence": describe(switch),
        "confirmed": list(progress.confirmed),
        "missing": dict(progress.missing),
        "beyond": list(progress.beyond),
    }


def degraded(controls: ActiveControls, control: Control) -> list[str]:
    """Every order in force, as a sentence; of an emergency stop, who has not confirmed it."""
    found = []
    for switch in controls.all:
        progress = control.progress(switch, target_of(switch.key))
        missing = "; ".join(f"{name} {why}" for name, why in progress.missing)
        found.append(describe(switch) + (f", not confirmed: {missing}" if missing else ""))
    return found


def held(controls: ActiveControls, state: TaskState, owner: str) -> str | None:
    """Why an open task does not begin, if that was ordered."""
    if state.task is None or state.done is not None:
        return None
    why = controls.hold_reason(state.task.kind, owner)
    return f"does not begin: {why}" if why else None


def result(controls: ActiveControls, control: Control, ordered: Ordered) -> ControlResult:
    """What became of an order."""
    target = target_of(ordered.switch.key)
    ends = ordered.switch.mode == "run"  # only what its replica had read: what it had not, stands
    standing = [switch for switch in controls.all if ends or switch.key != target.key]
    return {
        "target": target.key,
        "mode": ordered.switch.mode,
        "confirmed": list(ordered.confirmed),
        "missing": dict(ordered.missing),
        "beyond": list(ordered.beyond),
        "open": control.open_tasks(target),
        "also": [describe(switch) for switch in standing],
    }


def unconfirmed(ordered: Ordered, limit_s: float) -> NotConfirmed:
    """For whoever ordered an emergency stop and waited in vain."""
    names = ", ".join(f"{name} ({why})" for name, why in ordered.missing) or "any live peer"
    return NotConfirmed(
        f"ordered, and obeyed by whoever reads it; not confirmed within {limit_s:g} s by {names}: each shuts its gate "
        "when it reads the order, before any further effect; see `actonce status`",
        tuple(dict(ordered.missing)),
    )


def undone(ordered: Ordered) -> NotConfirmed:
    """For whoever waited until somebody else ended the emergency stop."""
    names = tuple(dict(ordered.missing))
    return NotConfirmed(f"somebody ended the emergency stop before {', '.join(names)} had confirmed it", names)

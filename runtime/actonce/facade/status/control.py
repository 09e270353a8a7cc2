"""Control commands, as `status`, `explain` and the control commands of the CLI show them.

A command is stored as a `Switch` entry, with a target (the agent, a kind or a replica) and a mode. The *emergency stop*
is the mode "halt". The mode "stop" is milder: it gives running tasks time before it cancels them.

Only a halt must be confirmed, and an `Ordered` says how far that has got. Replicas have `confirmed` it, are still
`missing`, or are `beyond` reach: these have fallen silent, and may be dead or still acting across a partition.
"""

from __future__ import annotations

import shlex

from actonce.core.control_commands import Ordered
from actonce.core.errors import NotConfirmed
from actonce.core.problems import Problem
from actonce.facade.status.results import ControlResult, ControlRow
from actonce.facade.status.steps import Steps, slices
from actonce.tasks.control import Control
from actonce.tasks.control_state import ActiveControls, Target, describe, target_of
from actonce_crdt import Switch, TaskState, stamp_wall_s

CONSEQUENCES = {
    "drain": "It takes no new tasks.",
    "pause": "No task starts there.",
    "stop": "No task starts there, and running ones are cancelled.",
    "halt": "No task runs there, and no effect is sent.",
}
"""What an operator is told of each mode. `tasks/control_state.py` has the rules."""
RESUME = "Run `actonce resume` for the same target to continue."


def in_force(controls: ActiveControls, control: Control) -> list[ControlRow]:
    """All control commands in force, as this replica has read them."""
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


def degraded(controls: ActiveControls, control: Control) -> list[Problem]:
    """A warning for each command in force. For an emergency stop, it names the replicas that have not confirmed."""
    found = []
    for switch in controls.all:
        progress = control.progress(switch, target_of(switch.key))
        missing = "; ".join(f"{name} {why}" for name, why in progress.missing)
        fact = describe(switch) + (f", not confirmed: {missing}" if missing else "")
        found.append(
            Problem(
                f"control: {switch.mode} {switch.key}",
                f"{fact}. {CONSEQUENCES[switch.mode]} Run `{_resume_command(switch)}` to continue.",
            )
        )
    return found


def _resume_command(switch: Switch) -> str:
    target = target_of(switch.key)
    if target.kind is not None:
        return f"actonce resume --kind {shlex.quote(target.kind)}"
    return "actonce resume" if target.replica is None else f"actonce resume --replica {target.replica}"


def held(controls: ActiveControls, state: TaskState, owner: str) -> str | None:
    """The wait reason of an open task that a control command holds back on the replica `owner`."""
    if state.task is None or state.done is not None:
        return None
    why = controls.hold_reason(state.task.kind, owner)
    if not why and controls.disk_pause:
        return f"does not start: {controls.disk_pause}. Free space there."
    return f"does not start: {why}. {RESUME}" if why else None


def result(controls: ActiveControls, control: Control, ordered: Ordered) -> Steps[ControlResult]:
    """The outcome of a control command.

    `open` counts the tasks that a drain of its target still has to finish. `also` lists the other commands in force.
    After a resume that includes those for the same target, so that the operator sees if one still holds it back.
    """
    target = target_of(ordered.switch.key)
    open_tasks = yield from _open_tasks(control, target)
    is_resume = ordered.switch.mode == "run"  # a resume ends only the commands that its replica had read
    others = [switch for switch in controls.all if is_resume or switch.key != target.key]
    return {
        "target": target.key,
        "mode": ordered.switch.mode,
        "confirmed": list(ordered.confirmed),
        "missing": dict(ordered.missing),
        "beyond": list(ordered.beyond),
        "open": open_tasks,
        "also": [describe(switch) for switch in others],
    }


def unconfirmed(ordered: Ordered, limit_s: float) -> NotConfirmed:
    """The error for an emergency stop that was not confirmed in time."""
    names = ", ".join(f"{name} ({why})" for name, why in ordered.missing) or "any live peer"
    return NotConfirmed(
        (
            f"the emergency stop is in force, but not confirmed within {limit_s:g} s by {names}. Each replica "
            "stops sending effects as soon as it reads the command. Check `actonce status`."
        ),
        tuple(dict(ordered.missing)),
    )


def undone(ordered: Ordered) -> NotConfirmed:
    """The error for an emergency stop that was ended while the caller waited for confirmations."""
    names = tuple(dict(ordered.missing))
    return NotConfirmed(f"the emergency stop was ended before {', '.join(names)} had confirmed it", names)


def _open_tasks(control: Control, target: Target) -> Steps[int]:
    if target.replica is None:
        return control.open_tasks(target)
    count = 0
    for tasks in slices(control.awake_tasks()):
        count += sum(control.holds(target.replica, task) for task in tasks)
        yield
    return count

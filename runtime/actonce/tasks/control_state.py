"""Says what a replica may do now, under the operators' control commands that it has read.

A command is a `Switch` entry. Its *target* is the agent, a kind or a replica, and its *mode* is one of these:

    command  pending tasks       running tasks                         new tasks
    drain    run to completion   run to completion                     are refused
    pause    wait                run to completion                     are accepted, and wait
    stop     wait                are cancelled after `drain_s`         are accepted, and wait
    halt     wait                are cancelled, and the gate closes    are accepted, and wait

Under a command for one replica, other replicas run its tasks and new ones are accepted; draining it equals pausing it.
Polled sources and schedules stop under any command that concerns them.

Commands for the agent, a kind and a replica combine, as do concurrent commands from two sides of a partition: whatever
any of them forbids is forbidden. Cancelled and waiting tasks are not abandoned and continue once allowed.

A lack of disk space (`intake/admission.py`) acts as a pause of the agent, except that schedules miss no occurrence.

Each replica has one instance. `Control` refreshes it and all other parts read it; it has no side effects.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from actonce.model.errands import ERRAND
from actonce_crdt import AGENT, ControlState, Switch, kind_target, replica_target, stamp_wall_s

BEGINS_NOT = frozenset({"pause", "stop", "halt"})
"""The modes under which no task starts."""
MODE_LABELS = {"drain": "draining", "pause": "paused", "stop": "stopped", "halt": "stopped at once"}
"""Display text of each mode."""


@dataclass(frozen=True, slots=True)
class Target:
    """The target of a control command: the agent, one kind or one replica."""

    kind: str | None = None
    replica: str | None = None

    @property
    def key(self) -> str:
        """The key of this target's entries in the document."""
        if self.kind is not None:
            return kind_target(self.kind)
        return AGENT if self.replica is None else replica_target(self.replica)

    def __str__(self) -> str:
        return name_of(self.key)


def target_of(key: str) -> Target:
    """The target with this key of the document: `agent`, `kind:reply` or `replica:a`."""
    sort, _, name = key.partition(":")
    return Target(kind=name if sort == "kind" else None, replica=name if sort == "replica" else None)


def name_of(key: str) -> str:
    """Turn the key of a target into text for people, such as `kind reply`."""
    sort, colon, name = key.partition(":")
    return f"{sort} {name}" if colon else "the agent"


def describe(switch: Switch) -> str:
    """Describe a command for people. The name after "by" is the replica at which it was issued.

    For example: `kind reply is paused by a since 2026-11-21 12:00:00Z (wrong prompt)`.
    """
    since = datetime.fromtimestamp(stamp_wall_s(switch.stamp), UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    why = f" ({switch.reason})" if switch.reason else ""
    return f"{name_of(switch.key)} is {MODE_LABELS[switch.mode]} by {switch.author} since {since}{why}"


class ActiveControls:
    """All control commands in force, as read by the replica `me`."""

    def __init__(self, me: str, sources: frozenset[str] = frozenset()) -> None:
        """Begin with no command in force.

        Args:
            sources: kinds whose single endless task only submits others. They are held by any command that
                blocks starts or refuses new tasks.
        """
        self._me = me
        self.sources = sources
        self._switches: dict[str, tuple[Switch, ...]] = {}
        """The key of a target -> its commands in force. A target without any is left out."""
        self.disk_pause = ""
        """Why no task starts for lack of disk space, or empty."""

    def refresh(self, controls: Mapping[str, ControlState]) -> bool:
        """Read the commands in force from the state. Return whether they have changed."""
        valid_keys = [key for key in sorted(controls) if target_of(key).key == key]
        found = {key: controls[key].in_force for key in valid_keys}
        found = {key: switches for key, switches in found.items() if switches}
        changed = found != self._switches
        self._switches = found
        return changed

    @property
    def all(self) -> list[Switch]:
        """Every command in force, including those that do not concern this replica."""
        return [switch for switches in self._switches.values() for switch in switches] if self._switches else []

    def for_kind(self, kind: str) -> Iterable[Switch]:
        """The commands that concern tasks of this kind on this replica."""
        for key in (AGENT, kind_target(kind), replica_target(self._me)):
            yield from self._switches.get(key, ())

    def _has(self, key: str, modes: Iterable[str]) -> bool:
        return bool(self._switches) and any(switch.mode in modes for switch in self._switches.get(key, ()))

    def held(self, kind: str) -> bool:
        """Whether no replica may start a task of this kind."""
        return bool(self.disk_pause) or self.held_by_command(kind)

    def held_by_command(self, kind: str) -> bool:
        """Whether a command, and not just a lack of disk space, keeps all replicas from starting this kind."""
        if not self._switches:
            return False
        modes = BEGINS_NOT | {"drain"} if kind in self.sources else BEGINS_NOT
        # A queued call to another cell goes on while the agent is paused: it runs no handler, and erasures wait for it.
        agent_modes = modes - {"pause"} if kind == ERRAND else modes
        return self._has(AGENT, agent_modes) or self._has(kind_target(kind), modes)

    @property
    def all_held(self) -> bool:
        """Whether no replica may start any task."""
        return bool(self.disk_pause) or self._has(AGENT, BEGINS_NOT)

    def concerns(self, kind: str) -> bool:
        """Whether a task of this kind may have to wait, on whichever replica it is."""
        return self.held(kind) or any(key.startswith(replica_target("")) for key in self._switches)

    def is_on_standby(self, replica: str) -> bool:
        """Whether a command bars this particular replica from starting tasks."""
        return bool(self._switches) and replica_target(replica) in self._switches

    @property
    def on_standby(self) -> bool:
        """Whether a command bars us from starting tasks, so that others run ours."""
        return bool(self._switches) and self.is_on_standby(self._me)

    def may_start(self, kind: str) -> bool:
        """Whether a task of this kind, or another attempt of it, may begin on this replica."""
        return not (self.on_standby or self.held(kind))

    def accepts(self, kind: str) -> bool:
        """Whether new tasks of this kind are accepted."""
        return not (self._has(AGENT, ("drain",)) or self._has(kind_target(kind), ("drain",)))

    def cancelled_by(self, kind: str, wall_s: float, drain_s: float) -> bool:
        """Whether a command has told every replica to cancel its runs of this kind by the unix time `wall_s`."""
        shared = [*self._switches.get(AGENT, ()), *self._switches.get(kind_target(kind), ())]
        stopped = any(switch.mode == "stop" and stamp_wall_s(switch.stamp) + drain_s < wall_s for switch in shared)
        return stopped or any(switch.mode == "halt" for switch in shared)

    def hold_reason(self, kind: str, replica: str) -> str | None:
        """The commands that keep a task of this kind from starting on that replica, as text; None if there are none."""
        shared = [*self._switches.get(AGENT, ()), *self._switches.get(kind_target(kind), ())]
        found = [switch for switch in shared if switch.mode in BEGINS_NOT]
        found += self._switches.get(replica_target(replica), ())
        return "; ".join(describe(switch) for switch in found) or None

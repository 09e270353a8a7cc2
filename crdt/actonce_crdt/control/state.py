"""Control state of one target (the agent, a task kind or a replica): a register that operators may set concurrently.

With a last-writer-wins register, a higher counter or a faster clock could undo an emergency stop that its author never
saw. Instead each switch names the switches it replaces, as in a multi-value register (Shapiro, Preguica, Baquero,
Zawirski: "A comprehensive study of convergent and commutative replicated data types", 2011, 3.2.2). All switches that
nobody has replaced are *in force*. A resume undoes only what its author knew of.

field     keeps, for each author            why
    switches  the largest (number, stamp)       an author's later switch replaces its earlier ones
    shuts     the largest (sum of seen, stamp)  what one author has seen only grows

Numbers derive from the switches that the author knew, never from a clock.
"""

from dataclasses import dataclass

from actonce_crdt.lattice import each_greatest

from .entries import Shut, Switch

AGENT = "agent"
"""The target name of the whole agent."""


def kind_target(kind: str) -> str:
    """The target name of one task kind."""
    return f"kind:{kind}"


def replica_target(name: str) -> str:
    """The target name of one replica."""
    return f"replica:{name}"


@dataclass(frozen=True, slots=True)
class ControlState:
    """The joined state of one target. Each tuple holds one entry per author, sorted by author."""

    switches: tuple[Switch, ...] = ()
    shuts: tuple[Shut, ...] = ()

    @property
    def in_force(self) -> tuple[Switch, ...]:
        """The switches that nobody has replaced, without those that let everything run, by author."""
        replaced: dict[str, int] = {}
        for switch in self.switches:
            for author, number in switch.over:
                replaced[author] = max(number, replaced.get(author, 0))
        left = (one for one in self.switches if one.number > replaced.get(one.author, 0))
        return tuple(one for one in left if one.mode != "run")

    @property
    def known(self) -> tuple[tuple[str, int], ...]:
        """(author, number) of every switch: what a new switch replaces."""
        return tuple((switch.author, switch.number) for switch in self.switches)

    @property
    def next_number(self) -> int:
        """The number for the next switch written from this state."""
        return max((switch.number for switch in self.switches), default=0) + 1

    def is_shut(self, name: str, switch: Switch) -> bool:
        """Whether the replica `name` has confirmed this switch."""
        dots = (shut.seen for shut in self.shuts if shut.author == name)
        return any(author == switch.author and number >= switch.number for seen in dots for author, number in seen)

    def records(self) -> list[Switch | Shut]:
        """Entries whose join is this state: enough to write it down again."""
        return [*self.switches, *self.shuts]


def join(a: ControlState, b: ControlState) -> ControlState:
    """Least upper bound: commutative, associative, idempotent. Both must be states of the same target."""
    switches = each_greatest(a.switches, b.switches, _author, _switch_order)
    return ControlState(switches, each_greatest(a.shuts, b.shuts, _author, _shut_order))


def lift(record: Switch | Shut) -> ControlState:
    """The state that one entry alone stands for."""
    return ControlState(switches=(record,)) if isinstance(record, Switch) else ControlState(shuts=(record,))


def _author(record: Switch | Shut) -> tuple[str]:
    return (record.author,)


def _switch_order(switch: Switch) -> tuple[int | str, ...]:
    return switch.number, switch.stamp


def _shut_order(shut: Shut) -> tuple[int | str, ...]:
    return sum(number for _, number in shut.seen), shut.stamp

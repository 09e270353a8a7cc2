"""Control entries. Their meaning and join are in `state`."""

from actonce_crdt.facts import Dots, Fact, Mode, Number, Reason


class Switch(Fact, frozen=True, tag="switch"):
    """A control command issued at replica `author`: put the target `key` into `mode`, a member of `MODES`.

    `number` exceeds that of every switch of the target that the author knew. `over` lists the switches it replaces, as
    sorted (author, number) pairs. `reason` is free text for operators.
    """

    number: Number
    mode: Mode
    over: Dots
    reason: Reason


class Shut(Fact, frozen=True, tag="shut"):
    """Confirmation that the author's gate is closed: it sends no effects and has none in flight.

    `seen` lists the switches of target `key` that it had read, as sorted (author, number) pairs. At least one of them
    is in force and closes the gate.
    """

    seen: Dots

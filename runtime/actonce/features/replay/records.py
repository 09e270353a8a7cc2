"""The record that is stored when an operation begins, and by which a replay recognizes that operation. Pure.

An *operation* is a step, effect, post, child or wait that a handler makes through `ctx`. Its record says what was
called (`Group`), where in the run (`Position`), by which source text (`statement`) and with which data (`input`). It
holds digests of that data, and not the outcome, which is stored separately. `matching.py` compares these fields.

A *label* is the id of a step, an effect or a wait, such as `fetch#2`. A *branch* is an asyncio task or a thread of the
handler. An *adapter* runs an agent framework such as LangGraph inside a handler, and an *agent run* is one call of that
framework's agent. A *moment* says when an entry was written, and later moments compare greater.

**Invariant: the stored format only grows at its end**, since replicas of other releases read the same records.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from hashlib import blake2b
from operator import attrgetter
from typing import NamedTuple

import msgpack

from actonce.core.settings import KEY_BYTES_MAX
from actonce.features.replay.recorded import NOW, QUESTIONS, Moment, is_approval, signal_in
from actonce_crdt import value_digest

INPUT_BYTES = 8
MAIN = ""
"""The branch of the handler's own asyncio task or thread."""

POST = "post"
CHILD = "child"
STEP = "step"
EFFECT = "effect"
WAIT = "wait"
ACTIONS = (POST, CHILD, EFFECT)
"""The types of operation that have a side effect."""

STATEMENT_TEXT = slice(None, -1)
"""The part of `Record.statement` that is the digest of the call's source text."""
STATEMENT_INDENTATION = slice(-1, None)
"""The part of `Record.statement` that says how deeply the call is indented."""


class Packing(IntEnum):
    """The ways to make the digest of a long input, from the oldest. A record may hold 0 and 1 as booleans."""

    NONE = 0
    """Each of its values is visited."""
    WHOLE = 1
    """Its image is hashed: see `identity.py`."""
    CONTINUED = 2
    """As `WHOLE`, but the hash of a very long list can be continued: see `long_lists.py`."""


class Group(NamedTuple):
    """What an operation calls. The operations of one group can be mistaken for each other."""

    type: str
    """`POST`, `CHILD`, `STEP`, `EFFECT` or `WAIT`."""
    target: str
    """The sink, the kind of task, or the name of the step, effect or wait."""
    scope: str
    """The label of the step or effect whose function makes the operation, or "" if the handler itself does."""

    def __str__(self) -> str:
        joint = {POST: " to", CHILD: " of kind"}.get(self.type, "")
        return f"{self.type}{joint} {self.target!r}"


class Position(NamedTuple):
    """Where in a run an operation is made."""

    branch: str = MAIN
    """Identifies the asyncio task that makes it, by a digest of that task's plain arguments."""
    after: str = ""
    """The id of the operation that it follows."""
    offset: int = 0
    """How many others follow that one and run beside it, as the arguments of one `asyncio.gather` do."""


class Seat(NamedTuple):
    """The number that an adapter has given a call, and from which it makes the call's key.

    If parallel calls come in another order in a replay, `features/steps/numbering.py` gives each its old number.
    """

    place: str
    """Names the calls that are numbered together."""
    number: int
    digests: tuple[bytes, ...]
    """Digests of the call's input. Each leaves out more than the one before."""
    branch: str
    delay_ms: int
    """How long the handler, node or tool took to come to the call."""


INPUT_PLACE = "input"
"""The place of a seat that numbers nothing. It holds the digest of an effect's input without a framework's run context.

That context has new ids in every run. So such a call is made under `may_differ`, but this digest must be equal.
"""


class Debt(NamedTuple):
    """Marks a call whose key an adapter has made up, so that a replay still owes the call.

    A replay may leave out a call with a key that the program has chosen. But a made-up key may just have changed, and
    the call would then be made twice. `debts.py` prevents that.
    """

    run: str = ""
    """The label of the first step of its agent run, if a replay could give that run another name."""
    starter: str = MAIN
    """The branch that has started that run. With the default options, the digest of the run's thread."""
    within: tuple[str, ...] = ()
    """The work around the call that the adapter skips once it has finished."""
    seats: tuple[Seat, ...] = ()
    """The call's own seat. For an effect, the seats of the tool calls around it follow."""
    siblings: tuple[str, ...] = ()
    """The branches that ran the same function as `starter`. They are not stored."""


class Pin(IntEnum):
    """Limits which operation may take a record, after a run has given that record to the wrong one."""

    STATEMENT = 1
    """Only an operation with the record's statement, or with its input."""
    INPUT = 2
    """Only an operation with the record's input."""


@dataclass(eq=False, kw_only=True, slots=True)
class Record:
    """One operation, as this run makes it or as an earlier run has made it. Records compare by identity."""

    group: Group
    position: Position
    id: str = ""
    """The key of a post, the id of a child, or the label of any other operation."""
    number: int = 0
    """For a post or a child without a key: its number within its scope."""
    has_key: bool = False
    """Whether the call was given a key, which then identifies it wherever it is made."""
    input: bytes = b""
    """The digest of its data; empty if it has none."""
    packing: Packing = Packing.NONE
    """How its run has made the digests of long inputs."""
    words: bytes = b""
    """Short hashes of the first words in its input, which show what item it is about: see `contents.word_digests`."""
    version: bytes = b""
    """The digest of the handler's file, without comments and blank lines. It is empty in a legacy record."""
    statement: bytes = b""
    """The digest of the call's source text, and then one byte for its indentation. It is empty in a legacy record."""
    verbatim_version: bytes = b""
    """The digest of the handler's file with its comments. Only a stored form that ends before `version` needs it."""
    app: bytes = b""
    """The version of the whole app; empty if the stored form ends before it."""
    event: bytes = b""
    """For a wait: the digest of its approval event."""
    shown: str = ""
    """For a wait: the text of its approval event, of which a long one ends in a digest. A record may lack it."""
    attempt: int = 0
    """The number of the attempt that has made it, or 0 if that is not known."""
    delay_ms: int = 0
    """How long the handler took to come to it from the operation that it follows."""
    follows_own: bool = False
    """Whether its own asyncio task has made the operation that it follows."""
    follows_pause: bool = False
    """Whether no outcome had just reached the handler, so that a timer or other unrecorded work has led to it."""
    is_skippable: bool = False
    """Whether it is made in code that a replay may skip, such as a finished node of a framework's graph."""
    is_parallel: bool = False
    """Whether another operation was under way when it began."""
    handles_error: bool = False
    """Whether it is made while an exception is being handled, as in an `except` block."""
    surroundings: bytes = b""
    """A digest of data that its function uses and `input` leaves out, such as a lambda's dict: see `Identity`.

    For a step with a key, in a loop, it also covers the input.
    """
    surrounding_words: bytes = b""
    """The hashes of the words in its surroundings, in the form of `words`."""
    item: bytes = b""
    """The digest of the variables of the `for` loops around it, which name the item that it serves; empty for none."""
    debt: Debt | None = None
    fields: bytes | None = None
    """A digest of the data that `input` leaves out, such as that of plain objects; b"" if there is none.

    It is None if the record does not state the whole input: for a step with a key, a step of the runtime, the agent
    loop or an adapter, and any record of release 0.9.0 or before.
    """
    clock_mark: bytes = b""
    """For a step whose input holds the current time: where it does. See `clock_readings.py`."""
    is_optional: bool = False
    """Whether it is an action inside the program's `ctx.may_differ()`, which a replay may therefore leave out."""

    # The fields below are not stored. `History` derives them.
    began: Moment = NOW
    """When it first began."""
    ran: Moment = NOW
    """When it last began, which differs from `began` if it ran again."""
    has_acted: bool = False
    """Whether its side effect was begun, or that of an operation inside it."""
    has_outcome: bool = False
    """Whether it has returned, raised or been cancelled."""
    is_provisional: bool = False
    """Whether it followed an outcome that the handler may not get again, such as the error of a retried step."""
    is_excused: bool = False
    """Whether an operator has ruled on it, or on an action inside it, so that the run need not come to it."""
    is_of_other_side: bool = False
    """Whether the other side of a partition has made it, after steps of its own."""
    own_inputs: tuple[bytes, ...] = ()
    """For a record of the other side: the inputs with which this run's side has made the same call."""
    round: str = ""
    """The id of the last operation before it that is no post. Posts with the same one form a round."""
    sealed_by: Record | None = None
    """The next wait after it."""

    @property
    def is_legacy(self) -> bool:
        """Whether `features/legacy/` has made it from older entries, which have no statement and no position."""
        return not self.version

    @property
    def is_binding(self) -> bool:
        """Whether anything has come of it. A record that only began does not bind a replay."""
        return self.has_acted or self.has_outcome

    @property
    def has_own_key(self) -> bool:
        """Whether it has a key that the program has chosen, and not one that an adapter has made up."""
        is_made_up = self.debt is not None and (bool(self.debt.seats) or self.group.type == STEP)
        return self.has_key and not is_made_up

    @property
    def may_be_left_out(self) -> bool:
        """Whether the program has said, with a key or with `ctx.may_differ()`, that a replay need not come to it."""
        return self.has_own_key or self.is_optional

    @property
    def is_question(self) -> bool:
        """Whether it is a wait that somebody answers."""
        return self.group.type == WAIT and self.group.target.startswith(QUESTIONS)

    @property
    def is_approval(self) -> bool:
        """Whether it is a wait for an approval, as its approval event or the name of its signal shows."""
        return bool(self.event) or is_approval(signal_in(self.group.target))

    def shows_other_event_than(self, other: Record) -> bool:
        """Whether both waits have an approval event, and those differ. An old record has only a digest of the words."""
        if not (self.event and other.event):
            return False
        return self.shown != other.shown if self.shown and other.shown else self.event != other.event

    def pack(self) -> bytes:
        """Return the stored form of the record."""
        # Only a wait has `shown`, and no release reads it in another record. So a call's later fields take its place.
        shown: object = self.shown
        if self.is_optional:
            shown = (self.fields, self.clock_mark, True)
        elif self.fields is not None:
            shown = (self.fields, self.clock_mark)
        optional: list[object] = [shown] if shown else []
        if self.debt is not None:
            optional = [shown, self.debt[:-1]]  # without `siblings`
        packed: bytes = msgpack.packb([self.group, self.position, *_stored_values(self), *optional])
        return packed

    @classmethod
    def unpack(cls, subject: str, packed: bytes, moment: Moment) -> Record:
        """Read the stored form of the record with the id `subject`, which was written at this moment."""
        group, position, *values = msgpack.unpackb(packed, use_list=False)
        # Another release may have stored fewer fields, or more.
        fields = dict(zip((*_STORED, "shown", "debt"), values, strict=False))
        if isinstance(fields.get("shown"), tuple):
            fields.update(zip(("fields", "clock_mark", "is_optional"), fields.pop("shown"), strict=False))
        if "debt" in fields:
            run, starter, within, seats, *_ = fields["debt"]
            fields["debt"] = Debt(run, starter, within, tuple(map(Seat._make, seats)))
        fields.setdefault("version", fields.get("verbatim_version", b""))  # a short record has only the latter
        return cls(group=Group(*group), position=Position(*position), id=subject, began=moment, ran=moment, **fields)


_STORED = (
    "number",
    "has_key",
    "input",
    "words",
    "verbatim_version",
    "statement",
    "attempt",
    "delay_ms",
    "follows_own",
    "follows_pause",
    "is_skippable",
    "is_parallel",
    "handles_error",
    "surroundings",
    "item",
    "surrounding_words",
    "version",
    "app",
    "event",
    "packing",
)
"""The fields in their stored order, which may only be extended. `shown` and `debt` follow unless they are empty."""
_stored_values = attrgetter(*_STORED)


def input_digest(stored: bytes) -> bytes:
    """Return the digest of a post's body or a child's payload, whether it is packed or as an entry holds it."""
    return value_digest(stored)[:INPUT_BYTES]


def numbered(name: str, count: int) -> str:
    """Return the label of the `count`-th call of a name."""
    return name if count == 1 else f"{name}#{count}"


def bounded(label: str) -> str:
    """Return the label, shortened with a digest if it is too long for an effect's key."""
    encoded = label.encode()
    if len(encoded) <= KEY_BYTES_MAX:
        return label
    start = encoded[: KEY_BYTES_MAX // 2].decode(errors="ignore")
    return f"{start}~{blake2b(encoded, digest_size=16).hexdigest()}"

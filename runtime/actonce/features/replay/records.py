"""What is recorded of an operation when it begins. Pure."""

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


class Group(NamedTuple):
    """The operations that can be mistaken for each other."""

    type: str
    target: str
    """The sink, the kind of task, or the name of the step, effect or wait."""
    scope: str
    """The label of the enclosing step, or ""."""

    def __str__(self) -> str:
        joint = {POST: " to", CHILD: " of kind"}.get(self.type, "")
        return f"{self.type}{joint} {self.target!r}"


class Position(NamedTuple):
    """Where in a run an operation is made."""

    branch: str = MAIN
    """The digest of the plain arguments of its asyncio task."""
    after: str = ""
    """The id of the operation that it follows."""
    offset: int = 0
    """How many others follow that one and run beside it, as the arguments of one `asyncio.gather` do."""


class Slot(NamedTuple):
    """The number that an adapter has given a call. See `features/steps/numbering.py`."""

    place: str
    """Names the calls that are numbered together."""
    number: int
    digests: tuple[bytes, ...]
    """Of its input. Each leaves out more than the one before."""
    branch: str
    delay_ms: int
    """How long its handler, node or tool took to come to it."""


class Debt(NamedTuple):
    """Marks a call whose key an adapter has made up. See `debts.py`."""

    run: str = ""
    """The label of the first step of its agent run, if a rerun could give that run another name."""
    starter: str = MAIN
    """The branch that has started that run. In the older modes, the digest of its thread."""
    within: tuple[str, ...] = ()
    """The work around it that the adapter skips once it has finished."""
    slots: tuple[Slot, ...] = ()
    """Its own, and for an effect then those of the tool calls around it."""
    siblings: tuple[str, ...] = ()
    """The branches that ran the same function as `starter`. They are not stored."""


class Pin(IntEnum):
    """What may still match a record that was once mistaken."""

    STATEMENT = 1
    INPUT = 2


@dataclass(eq=False, kw_only=True, slots=True)
class Record:
    """One operation, as a run makes it or as an earlier run has made it."""

    group: Group
    position: Position
    id: str = ""
    """The key of the post, the id of the child, or the label of any other."""
    number: int = 0
    """Of a post or child without a key, within its scope."""
    has_key: bool = False
    input: bytes = b""
    """The digest of its data; empty if it has none."""
    is_packed: bool = False
    """Its run has made packed digests of calls: see `identity.py`."""
    words: bytes = b""
    """See `contents.word_digests`."""
    version: bytes = b""
    statement: bytes = b""
    """With `version`: see `HandlerSource`. Both are empty in a record of a release before 0.4.0."""
    verbatim_version: bytes = b""
    """What release 0.4.0 has in place of `version`."""
    app: bytes = b""
    """The version of the app; empty in a record of an earlier release."""
    event: bytes = b""
    """Of a wait: the digest of its approval event."""
    shown: str = ""
    """Of a wait: the text of its approval event, of which a long one ends in a digest. Release 0.5.0 has none."""
    attempt: int = 0
    delay_ms: int = 0
    """How long the handler took to come to it from the operation that it follows."""
    follows_own: bool = False
    """Its own asyncio task has made the operation that it follows."""
    follows_pause: bool = False
    """No outcome had just reached the handler, so a timer or other unrecorded work has led to it."""
    is_skippable: bool = False
    is_parallel: bool = False
    """Another operation was under way."""
    handles_error: bool = False
    surroundings: bytes = b""
    """See `Identity.surroundings`. For a step with a key, in a loop, it also covers the input."""
    surrounding_words: bytes = b""
    """As `words`, of the surroundings."""
    item: bytes = b""
    """The digest of the variables of the `for` loops around it; empty for none. It counts only after an edit."""
    debt: Debt | None = None

    # Not stored: `History` derives these.
    began: Moment = NOW
    ran: Moment = NOW
    """When it last began, which differs from `began` if it ran again."""
    has_acted: bool = False
    has_outcome: bool = False
    is_provisional: bool = False
    """It followed an outcome that the handler may not get again, such as a released error."""
    is_excused: bool = False
    """An operator has ruled on it, or on an action inside it, so the run need not come to it."""
    is_of_other_side: bool = False
    """The other side of a partition has made it, after steps of its own."""
    own_inputs: tuple[bytes, ...] = ()
    """For a record of the other side: the inputs with which this run's side has made the same call."""
    round: str = ""
    """The id of the last operation before it that is no post."""
    sealed_by: Record | None = None
    """The next wait after it."""

    @property
    def is_legacy(self) -> bool:
        """Whether an earlier release has made it."""
        return not self.version

    @property
    def is_binding(self) -> bool:
        """Whether anything has come of it."""
        return self.has_acted or self.has_outcome

    @property
    def is_question(self) -> bool:
        """Whether it is a wait that somebody answers."""
        return self.group.type == WAIT and self.group.target.startswith(QUESTIONS)

    @property
    def is_approval(self) -> bool:
        """Whether it is a wait whose signal's name, or whose approval event, makes it one for an approval."""
        return bool(self.event) or is_approval(signal_in(self.group.target))

    def pack(self) -> bytes:
        """The content of its note."""
        optional: list[object] = [self.shown] if self.shown else []
        if self.debt is not None:
            optional = [self.shown, self.debt[:-1]]
        packed: bytes = msgpack.packb([self.group, self.position, *_stored_values(self), *optional])
        return packed

    @classmethod
    def unpack(cls, subject: str, packed: bytes, moment: Moment) -> Record:
        """The inverse of `pack`."""
        group, position, *values = msgpack.unpackb(packed, use_list=False)
        fields = dict(zip((*_STORED, "shown", "debt"), values, strict=False))
        if "debt" in fields:
            run, starter, within, slots, *_ = fields["debt"]
            fields["debt"] = Debt(run, starter, within, tuple(map(Slot._make, slots)))
        fields.setdefault("version", fields.get("verbatim_version", b""))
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
    "is_packed",
)
"""In the order of the stored format, which may only be extended. `shown` and `debt` follow unless they are empty."""
_stored_values = attrgetter(*_STORED)


def input_digest(stored: bytes) -> bytes:
    """Of a body or a payload, packed or as an entry holds it."""
    return value_digest(stored)[:INPUT_BYTES]


def numbered(name: str, count: int) -> str:
    """The label of the `count`-th call of a name."""
    return name if count == 1 else f"{name}#{count}"


def bounded(label: str) -> str:
    """The label itself, or a form that fits into an effect's key."""
    encoded = label.encode()
    if len(encoded) <= KEY_BYTES_MAX:
        return label
    start = encoded[: KEY_BYTES_MAX // 2].decode(errors="ignore")
    return f"{start}~{blake2b(encoded, digest_size=16).hexdigest()}"

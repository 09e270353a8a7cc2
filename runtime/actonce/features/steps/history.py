"""What earlier runs of a task did, in the form in which a rerun is matched against it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from actonce.features.steps.recorded import BEGINNING, NOW, Moment, Recorded, moment_of
from actonce.features.steps.sites import Site
from actonce_crdt import (
    LOOSE_EPOCH,
    EffectState,
    Intent,
    Note,
    Step,
    pack_value,
    read_note,
    unpack_value,
    value_digest,
)

INPUT_BYTES = 8
MAIN = ""
"""The digest of the main flow."""
POST = "post"
CHILD = "child"
STEP = "step"
EFFECT = "effect"

_NUMBERED = re.compile(r"(?P<scope>.*)#(?P<number>[1-9][0-9]{0,8})")


class Group(NamedTuple):
    """The operations that can be mistaken for each other."""

    type: str
    target: str
    """The sink, the kind of task, or the name of the step or effect."""
    scope: str
    """The label of the enclosing step, or ""."""


class Anchor(NamedTuple):
    """The step that a flow had awaited last. It tells the rounds of a loop apart."""

    name: str = ""
    label: str = ""
    arguments: str = ""
    """Their digest, where the step has one."""


@dataclass(eq=False, slots=True)
class Flow:
    """The handler's own code, or one asyncio task that it has started."""

    digest: str
    anchor: Anchor = field(default_factory=Anchor)
    has_error: bool = False
    """The step that it awaited last has raised."""
    reached: Moment = BEGINNING
    """The latest recorded outcome that it has had."""
    newest: Moment = BEGINNING
    """The latest outcome that it has awaited, which may be a new one."""
    asked: Moment = BEGINNING
    """The latest of its posts since its last question, which may be a new one."""
    last_post: Made | None = None
    differing: str = ""
    """The latest effect since its last question that was sent with other content."""


class Pin(IntEnum):
    """What may still match a record that was once mistaken."""

    SITE = 1
    INPUT = 2


@dataclass(eq=False, kw_only=True)
class Made:
    """One operation without a key, as a run makes it or as it is recorded."""

    group: Group
    input: bytes
    site: Site = field(default_factory=Site)
    flow: str | None = None
    """The digest of the asyncio task that made it; "" for the main flow, and None if an earlier release did."""
    anchor: Anchor = field(default_factory=Anchor)
    attempt: int = 0
    follows_error: bool = False
    """The handler was dealing with an error."""
    id: str = ""
    """The key of the effect, the id of the child, or the label of the step."""
    number: int = 0
    moment: Moment = NOW
    is_sent: bool = True

    def pack(self) -> bytes:
        """The content of its note."""
        site = self.site.to_data()
        return pack_value(
            [*self.group, self.number, self.input, site, self.flow, list(self.anchor), self.attempt, self.follows_error]
        )

    @classmethod
    def unpack(cls, subject: str, note: Step) -> Made:
        """The inverse of `pack`."""
        its_type, target, scope, number, digest, site, flow, anchor, attempt, follows_error, *_ = unpack_value(
            note.result
        )
        return cls(
            group=Group(its_type, target, scope),
            input=digest,
            site=Site.from_data(site),
            flow=flow,
            anchor=Anchor(*anchor),
            attempt=attempt,
            follows_error=follows_error,
            id=subject,
            number=number,
            moment=moment_of(note),
        )


def input_digest(stored: bytes) -> bytes:
    """Of a body or a payload, packed or as an entry holds it."""
    return value_digest(stored)[:INPUT_BYTES]


class History:
    """The entries of one task, as they were when a run began."""

    def __init__(
        self,
        *,
        task: str,
        steps: Sequence[Step],
        lineage: Sequence[Step],
        effects: Iterable[EffectState],
        reopened: int,
    ) -> None:
        """
        Args:
            steps: all its `Step` entries, of which `lineage` are those that the run may use.
            reopened: as in `Recorded`.
        """
        self.task = task
        self.recorded = Recorded(lineage, reopened)
        self.lineage = lineage
        self.is_redone = any(read_note(step)[0] in (Note.RESTARTED, Note.REWOUND) for step in lineage)
        """Finished steps were voided, so the operations behind them may get other input."""
        self.intents: dict[str, Intent] = {}
        self.ended: dict[str, Moment] = {}
        """When the posts ended, and the parallel gathers and errors."""
        self.answered: set[str] = set()
        """The effects that a rerun does not send."""
        for effect in effects:
            if effect.intent is not None:
                self._add_effect(effect.intent, effect)
        self.is_empty = not steps and not self.intents
        self.made: dict[str, Made] = {}
        """By id, oldest first."""
        self.horizons: dict[str, Moment] = {}
        """What was recorded after its horizon does not show that a run has passed an operation."""
        self.pins: dict[str, Pin] = {}
        self.repeated: set[str] = set()
        self.patches: dict[str, bool] = {}
        self.thread_writes: list[tuple[str, str]] = []
        """(label, name in memory)"""
        self.reported: set[str] = set()
        rewound = max((moment_of(one) for one in lineage if read_note(one)[0] is Note.REWOUND), default=BEGINNING)
        for note in sorted((step for step in steps if step.epoch == LOOSE_EPOCH), key=moment_of):
            self._add_note(note, rewound)
        self._add_posts_without_notes(task)
        self.made = dict(sorted(self.made.items(), key=lambda item: item[1].moment))

    def current_key(self, key: str) -> str:
        """The key of an effect, which gains a "+" each time that an operator has it repeated."""
        while key in self.repeated:
            key += "+"
        return key

    def moment_at(self, stamp: int) -> Moment:
        """The moment of an entry that states no epoch."""
        moments = [*map(moment_of, self.lineage), *((one.epoch, one.stamp) for one in self.intents.values())]
        return max((epoch for epoch, at in moments if at < stamp), default=0), stamp

    def _add_effect(self, intent: Intent, effect: EffectState) -> None:
        self.intents[intent.key] = intent
        if effect.receipt is not None:
            self.ended[intent.key] = (effect.receipt.epoch, effect.receipt.stamp)
        if effect.receipt is not None or (effect.doubt is not None and effect.doubt.settled in ("skipped", "posted")):
            self.answered.add(intent.key)

    def _add_note(self, step: Step, rewound: Moment) -> None:
        note, subject, _ = read_note(step)
        match note:
            case Note.MADE:
                self._add_made(Made.unpack(subject, step))
            case Note.AHEAD:
                self.horizons.setdefault(subject, moment_of(step))
            case Note.ENDED:
                self.ended[subject] = max(moment_of(step), self.ended.get(subject, moment_of(step)))
            case Note.REPEATED:
                self.repeated.add(subject)
            case Note.PATCHED if unpack_value(step.result) or moment_of(step) > rewound:
                self.patches[subject] = self.patches.get(subject, False) or unpack_value(step.result)
            case Note.THREAD_WROTE:
                self.thread_writes.append((subject, unpack_value(step.result)))
            case Note.DIFFERENCE:
                self.reported.add(subject)
            case Note.PINNED:
                self.pins[subject] = Pin(unpack_value(step.result))

    def _add_made(self, made: Made) -> None:
        """Of several notes for one post, the last before its intent describes what was sent."""
        intent = self.intents.get(made.id)
        if made.group.type == POST:
            made.is_sent = intent is not None
        if made.id not in self.made or intent is None or made.moment < (intent.epoch, intent.stamp):
            self.made[made.id] = made

    def _add_posts_without_notes(self, task: str) -> None:
        """Earlier releases numbered the posts of each scope from 1, which tells them from keys that look alike."""
        found = ((_NUMBERED.fullmatch(key, len(task) + 1), key) for key in self.intents if key not in self.made)
        numbered = sorted((int(place["number"]), place["scope"], key) for place, key in found if place is not None)
        for number, scope, key in numbered:
            if number == 1 or f"{task}/{scope}#{number - 1}" in self.made:
                intent = self.intents[key]
                self.made[key] = Made(
                    group=Group(POST, intent.sink, scope),
                    input=input_digest(intent.body),
                    id=key,
                    number=number,
                    moment=(intent.epoch, intent.stamp),
                )

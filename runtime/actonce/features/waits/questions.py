"""The questions of a turn and the replies to them, as loose notes, which outlive the turn's stream. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

import msgspec

from actonce.core.json_text import digest, well_formed
from actonce_crdt import Note, State, Step, note_fields, pack_value, read_note, unpack_value

DEFAULT_QUESTION = "Do you approve?"
FIELD_CHARS_MAX = 8_000
"""Of each text in a note, so that all fit into one entry."""
CUT = " [shortened] "
QUESTION_KEY = re.compile("[0-9a-f]{8}")
"""The form of what `question_key` returns."""


class Question(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A wait for an approval or, without a `signal`, for the next message."""

    key: str = ""
    """Identifies it. As the key of the signal, it lets only one answer count."""
    number: int = 0
    """Of its marker in the turn's stream; 0 if it has none."""
    signal: str = ""
    question: str = DEFAULT_QUESTION
    tool: str = ""
    arguments: str = ""
    call_id: str = ""
    said: str = ""
    """What the turn has streamed since its previous question."""

    def asks_the_same(self, other: Question) -> bool:
        return (self.question, self.tool, self.arguments) == (other.question, other.tool, other.arguments)


class Reply(msgspec.Struct, frozen=True, kw_only=True):
    """A message that was taken as the answer to an approval."""

    key: str
    number: int
    signal: str
    """These three are the question's."""
    approves: bool


class Sent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How a page knows a message."""

    id: str
    text: str = ""
    """Of a reply, which has no payload."""
    replaces: tuple[int, str] | None = None
    """The stamp and the task of the earliest turn that the page has dropped, to edit or regenerate this message."""


class Reason(msgspec.Struct, frozen=True, kw_only=True):
    """Why the user has answered an approval as they have."""

    text: str


NOTES = {Question: Note.ASKED, Reply: Note.REPLIED, Sent: Note.SENT, Reason: Note.REASON}
_ENDINGS = {kind: note_fields(note, "", "")[0] for kind, note in NOTES.items()}
"""How the name of each kind's step ends."""
_EXPECTS = note_fields(Note.EXPECTS, "", "")[0]


def bounded(text: str, chars_max: int = FIELD_CHARS_MAX) -> str:
    if len(text) > chars_max:
        text = text[: chars_max // 2] + CUT + text[len(text) - chars_max // 2 :]
    return well_formed(text)


def question_key(task: str, *wait: object) -> str:
    """Short, since users see it."""
    return digest(task, *wait, size=4)


def wait_subject(signal: str, since_ms: int) -> str:
    """The subject of a question's note, from what a `Condition` says of its wait."""
    return f"{since_ms} {signal}"


def pack_note(noted: Question | Reply | Sent | Reason) -> bytes:
    return pack_value(msgspec.to_builtins(noted))


def read_notes[Noted: (Question, Reply, Sent, Reason)](
    view: State, task: str, kind: type[Noted]
) -> list[tuple[str, Noted]]:
    """A turn's questions or replies with their subjects, oldest first."""
    return notes_in(view.steps_of(task), kind)


def notes_in[Noted: (Question, Reply, Sent, Reason)](
    recorded: Iterable[Step], kind: type[Noted]
) -> list[tuple[str, Noted]]:
    """The same among these step entries."""
    steps = [step for step in recorded if step.name.endswith(_ENDINGS[kind])]
    if not steps:
        return []
    steps.sort(key=lambda step: step.stamp)
    return [(read_note(step)[1], msgspec.convert(unpack_value(step.result), kind)) for step in steps]


def reason_of(view: State, task: str, number: int) -> str:
    """What came with the answer to a turn's question. If two answers have crossed, with the first."""
    key = {question.number: question.key for _, question in read_notes(view, task, Question)}.get(number)
    return next((reason.text for subject, reason in read_notes(view, task, Reason) if subject == key), "")


def value_types(steps: Iterable[Step]) -> dict[str, str]:
    """Return the latest `Expected.description` for each signal that these steps of a task await with a type."""
    notes = sorted((step for step in steps if step.name.endswith(_EXPECTS)), key=lambda step: step.stamp)
    return {read_note(step)[1]: unpack_value(step.result) for step in notes}

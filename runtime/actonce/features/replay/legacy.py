"""The records of releases 0.1.0 to 0.3.0: reads them, and writes the one that their replicas need. Pure.

A plain step of theirs has only its label, and a fingerprint of the steps before it. A parallel one has a `bound`
note, whose digests hold the names of functions. Release 0.3.0 added `made` notes for posts, children and some steps.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator, Mapping

from actonce.features.replay.recorded import BESIDE, WAITS, Moment, Recorded, fingerprint, moment_of, start_of_wait
from actonce.features.replay.records import EFFECT, MAIN, POST, STEP, WAIT, Group, Position, Record, input_digest
from actonce_crdt import Intent, Note, Step, pack_value, read_note, unpack_value

ASSUMED_DELAY_MS = 100

_NUMBERED = re.compile(r"(?P<scope>.*)#(?P<number>[1-9][0-9]{0,8})")


def pack_binding(name: str, *, digest: str, branch: str, overlaps: bool, is_ambiguous: bool) -> bytes:
    """The content of a `bound` note."""
    return pack_value([name, digest, branch, overlaps, is_ambiguous, 0])


def record(group: Group, subject: str, moment: Moment, digest: bytes, *, branch: str = MAIN, number: int = 0) -> Record:
    """A record of which only this much is known."""
    return Record(
        group=group,
        position=Position(branch, offset=-1),
        id=subject,
        number=number,
        input=digest,
        delay_ms=ASSUMED_DELAY_MS,
        began=moment,
        ran=moment,
    )


def records_in(task: str, steps: Iterable[Step], intents: Mapping[str, Intent]) -> Iterator[Record]:
    """The records that `bound` and `made` notes, and the beginnings of waits, stand for."""
    for step in steps:
        note, subject, before = read_note(step)
        if note is Note.BOUND:
            name, digest, branch, *_ = unpack_value(step.result)
            its_type = WAIT if name.startswith(WAITS) else EFFECT if f"{task}/{subject}#0" in intents else STEP
            data = b"" if name.startswith("ctx.") else bytes.fromhex(digest)
            if not start_of_wait(subject):
                yield record(Group(its_type, name, ""), subject, moment_of(step), data, branch=branch)
        elif note is Note.MADE:
            yield _from_made_note(subject, step)
        elif note is None and subject.startswith(WAITS) and not start_of_wait(subject):
            name = found["scope"] if (found := _NUMBERED.fullmatch(subject)) else subject
            if before != fingerprint(BESIDE, name):
                yield record(Group(WAIT, name, ""), subject, moment_of(step), b"")


def _from_made_note(subject: str, note: Step) -> Record:
    its_type, target, scope, number, digest, site, flow, _, attempt, follows_error, *_ = unpack_value(note.result)
    branch = flow.rpartition(":")[2]
    made = record(Group(its_type, target, scope), subject, moment_of(note), digest, branch=branch, number=number)
    made.attempt = attempt
    made.handles_error = follows_error or site[1]  # a `raise` followed
    return made


def posts_without_notes(task: str, intents: Mapping[str, Intent], known: Container[str]) -> Iterable[Record]:
    """The posts of each scope were numbered from 1, which tells them from keys that look alike."""
    found = ((_NUMBERED.fullmatch(key, len(task) + 1), key) for key in intents if key not in known)
    posts: dict[str, Record] = {}
    for number, scope, key in sorted((int(one["number"]), one["scope"], key) for one, key in found if one is not None):
        previous = f"{task}/{scope}#{number - 1}"
        if number == 1 or previous in known or previous in posts:
            intent = intents[key]
            moment = (intent.epoch, intent.stamp)
            posts[key] = record(Group(POST, intent.sink, scope), key, moment, input_digest(intent.body), number=number)
    return posts.values()


def misfit(recorded: Recorded, label: str, before: str, positional: Mapping[str, str]) -> str:
    """Why a step does not fit the fingerprints; "" if it does.

    Args:
        positional: label -> fingerprint, of the unused outcomes that only their position identifies.
    """
    if label in recorded.outcomes:
        if positional.get(label, before) != before and not recorded.is_provisional(recorded.outcomes[label].moment):
            return f"step {label!r} was remembered after other steps than those that come before it now"
        return ""
    for other, theirs in positional.items():
        if theirs == before and not recorded.is_provisional(recorded.outcomes[other].moment):
            return f"step {label!r} comes now where step {other!r} was remembered"
    return ""

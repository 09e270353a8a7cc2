"""Reads the records of releases 0.1.0 to 0.3.0. Pure.

A task may have begun under such a release, and be replayed under this one. Those releases stored less than a `Record`:

- A plain step has only its label and a *fingerprint*, which is a digest of the names of the steps before it.
- A parallel step has a `bound` note, whose digests also cover the names of functions.
- From 0.3.0 on, posts, children and some steps have a `made` note.
- Before that, a post has only its *intent*, the entry that is written before it is sent.

This module turns the notes and intents into records without a version, which are called *legacy*. Plain steps get no
record: `misfit` checks them by their fingerprints. In `features/replay/`, `history.py` takes the records, and
`labels.py` calls `misfit`.

A *note* is a `Step` entry that holds no result, and its *subject* is the id of the operation that it is about. A
*label* is the id of a step, such as `fetch#2`. A *branch* is an asyncio task of the handler.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator, Mapping

from actonce.features.replay.recorded import BESIDE, WAITS, Moment, Recorded, fingerprint, moment_of, start_of_wait
from actonce.features.replay.records import EFFECT, MAIN, POST, STEP, WAIT, Group, Position, Record, input_digest
from actonce_crdt import Intent, Note, Step, read_note, unpack_value

ASSUMED_DELAY_MS = 100
"""The `Record.delay_ms` of every legacy record, since those releases did not measure it."""

_NUMBERED = re.compile(r"(?P<scope>.*)#(?P<number>[1-9][0-9]{0,8})")


def record(group: Group, subject: str, moment: Moment, digest: bytes, *, branch: str = MAIN, number: int = 0) -> Record:
    """Return a legacy record. Its offset of -1 keeps its unknown position from being equal to any operation's."""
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
    """Yield the records that `bound` notes, `made` notes and the beginnings of waits stand for."""
    for step in steps:
        note, subject, before = read_note(step)
        if note is Note.BOUND:
            name, digest, branch, *_ = unpack_value(step.result)
            if name.startswith(WAITS):
                its_type = WAIT
            elif f"{task}/{subject}#0" in intents:  # the key that an effect with this label has
                its_type = EFFECT
            else:
                its_type = STEP
            is_built_in = name.startswith("ctx.")
            data = b"" if is_built_in else bytes.fromhex(digest)
            is_end_of_wait = bool(start_of_wait(subject))
            if not is_end_of_wait:
                yield record(Group(its_type, name, ""), subject, moment_of(step), data, branch=branch)
        elif note is Note.MADE:
            yield _from_made_note(subject, step)
        elif note is None and subject.startswith(WAITS) and not start_of_wait(subject):
            with_number = _NUMBERED.fullmatch(subject)
            name = with_number["scope"] if with_number else subject
            is_unordered = before == fingerprint(BESIDE, name)  # it has a key, or was made in a parallel branch
            if not is_unordered:
                yield record(Group(WAIT, name, ""), subject, moment_of(step), b"")


def _from_made_note(subject: str, note: Step) -> Record:
    its_type, target, scope, number, digest, site, flow, _, attempt, follows_error, *_ = unpack_value(note.result)
    branch = flow.rpartition(":")[2]
    made = record(Group(its_type, target, scope), subject, moment_of(note), digest, branch=branch, number=number)
    made.attempt = attempt
    made.handles_error = follows_error or site[1]  # `site[1]` says that a `raise` followed the call
    return made


def posts_without_notes(task: str, intents: Mapping[str, Intent], known: Container[str]) -> Iterable[Record]:
    """Return records for the posts that have only an intent. `known` has the ids of those with a record.

    The key of such a post is `TASK/SCOPE#NUMBER`, but a key that the handler has chosen may look alike. The posts of
    each scope were numbered from 1, so a key counts only if the number before it exists too.
    """
    numbered_keys: list[tuple[int, str, str]] = []
    for key in intents:
        parts = None if key in known else _NUMBERED.fullmatch(key, len(task) + 1)
        if parts is not None:
            numbered_keys.append((int(parts["number"]), parts["scope"], key))
    posts: dict[str, Record] = {}
    for number, scope, key in sorted(numbered_keys):
        previous = f"{task}/{scope}#{number - 1}"
        if number == 1 or previous in known or previous in posts:
            intent = intents[key]
            moment = (intent.epoch, intent.stamp)
            posts[key] = record(Group(POST, intent.sink, scope), key, moment, input_digest(intent.body), number=number)
    return posts.values()


def misfit(recorded: Recorded, label: str, before: str, positional: Mapping[str, str]) -> str:
    """Say why the step with this label does not fit the recorded fingerprints. Returns "" if it does.

    An outcome is *provisional* if it followed an error whose step runs again. The handler may rightly take another path
    then, so such an outcome is never a misfit.

    Args:
        before: the fingerprint of the steps that this run has made before it.
        positional: by label, the fingerprints of the unused outcomes that only their position identifies.
    """
    if label in recorded.outcomes:
        follows_other_steps = positional.get(label, before) != before
        if follows_other_steps and not recorded.is_provisional(recorded.outcomes[label].moment):
            return f"step {label!r} was remembered after other steps than those that come before it now"
        return ""
    for other, other_before in positional.items():
        if other_before == before and not recorded.is_provisional(recorded.outcomes[other].moment):
            return f"step {label!r} comes now where step {other!r} was remembered"
    return ""

"""The records stored in a lock service's registers, and their transitions. Pure: no clock, no I/O.

Each replica has a *session* register, which it rewrites regularly to show that it is alive. A *task* register names the
session that holds the task, and what the next holder must know. Records are JSON, so that operators can read them.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, Literal, get_type_hints

from actonce.core.lock_service import LockRefused
from actonce.core.ownership import Member

TaskHeld = Literal["held", "free", "done", "void"]
"""`void`: as if nobody had ever held it."""

NUMBER_MAX = 2**63 - 1
"""Times, counts and revisions are at most this; more is a float's infinity, or nothing that a service counts."""


@dataclass(frozen=True, slots=True)
class SessionRecord:
    """One session of one replica."""

    session: str
    """`replica:unique`: never used twice."""
    journal: str
    """Id of the replica's journal: whoever has that journal open knows that the process before it is dead."""
    ttl_ms: int
    beat: int
    """Counts the renewals: each is another value."""
    ended: bool = False
    """Final: a session that has ended is never renewed."""


@dataclass(frozen=True, slots=True)
class TaskRecord:
    """The holder of a task."""

    task: str
    state: TaskHeld
    session: str
    """Of the present or last holder."""
    journal: str
    ttl_ms: int
    """Of the holder's session."""
    epoch: int
    """Of the claim for which it was taken; when it is done, of the last one."""
    token: int
    """0: the revision of this very write. Later writes by the same holder repeat it."""
    since_ms: int
    """Unix time at which anybody held it first: no effect of the task is older, as far as clocks are right."""
    readers: tuple[str, ...]
    """Incarnations that have read every intent of every holder so far, as `name:incarnation`. A holder sends no effect
    before all of them have read its intent. For any other replica, "no intent" does not mean "not posted".
    """
    doubtful: bool
    """A holder took over without being a reader, so no replica is known to have all intents."""
    done_ms: int = 0
    """Unix time at which the task was marked done."""


@dataclass(frozen=True, slots=True)
class ConversationRecord:
    """The turn of a conversation that started last, and the epoch of its claim."""

    turn: str
    epoch: int


def conversation_key(agent: str, conversation: str) -> str:
    """Of the register: hashed, as in `task_key`."""
    digest = hashlib.blake2b(conversation.encode(), digest_size=16).hexdigest()
    return f"{agent.replace('.', '/')}.conversation.{digest}"


def session_key(agent: str, replica: str) -> str:
    """Of the register; names hold no '/'."""
    return f"{agent.replace('.', '/')}.session.{replica.replace('.', '/')}"


def task_key(agent: str, task: str) -> str:
    """Of the register: hashed, since a task's id may be long and hold anything."""
    return f"{agent.replace('.', '/')}.task.{hashlib.blake2b(task.encode(), digest_size=16).hexdigest()}"


def encode(record: SessionRecord | TaskRecord | ConversationRecord) -> bytes:
    """Canonical JSON."""
    return json.dumps(asdict(record), sort_keys=True, separators=(",", ":")).encode()


_FIELD_TYPES = {kind: get_type_hints(kind) for kind in (SessionRecord, TaskRecord, ConversationRecord)}


def decode[R: ("SessionRecord", "TaskRecord", "ConversationRecord")](kind: type[R], key: str, value: bytes) -> R | None:
    """None of an empty value: NATS leaves one where somebody has deleted the register.

    Raises:
        LockRefused: not what `encode` makes of this kind: somebody else uses the key.
    """
    if not value:
        return None
    try:
        found: Any = json.loads(value)
        names = {field.name for field in fields(kind)}
        if isinstance(found, dict) and set(found) == names:
            if "readers" in found:
                found["readers"] = tuple(found["readers"])
            hints = _FIELD_TYPES[kind]
            wanted = {name: {int: int, str: str, bool: bool}.get(hints[name], (str, tuple)) for name in names}
            readers = found.get("readers", ())
            numbers = (found[name] for name in names if wanted[name] is int)
            fits = all(isinstance(found[name], wanted[name]) for name in names)
            if fits and all(map(_is_number, numbers)) and all(map(_is_reader, readers)):
                return kind(**found)
    except ValueError, TypeError, RecursionError:
        pass
    raise LockRefused(f"{key} holds something that Actonce did not write: give the agent a bucket of its own")


def _is_number(value: object) -> bool:
    return type(value) is int and 0 <= value <= NUMBER_MAX


def _is_reader(value: object) -> bool:
    digits = value.rpartition(":")[2] if isinstance(value, str) else ""
    return digits.isascii() and digits.isdecimal() and len(digits) <= len(str(NUMBER_MAX))


def reader(member: Member) -> str:
    """An incarnation as records name it."""
    return f"{member.name}:{member.incarnation}"


def member_of(name: str) -> Member:
    """The one that `reader` named so."""
    replica, _, incarnation = name.rpartition(":")
    return Member(replica, int(incarnation))


def taken(
    before: TaskRecord | None,
    task: str,
    epoch: int,
    session: SessionRecord,
    me: Member,
    in_play: Iterable[Member],
    now_ms: int,
    *,
    has_read_all: bool = False,
) -> TaskRecord:
    """Build the record for a new holder, which must know that no other replica can still act on the task.

    For a task that was never held, every member in play becomes a reader. Otherwise only existing readers stay readers;
    if the new holder is not one of them, there are none, unless it knows by other means that it `has_read_all`.
    """
    present = {reader(member) for member in in_play} | {reader(me)}
    record = TaskRecord(
        task=task,
        state="held",
        session=session.session,
        journal=session.journal,
        ttl_ms=session.ttl_ms,
        epoch=epoch,
        token=0,
        since_ms=now_ms,
        readers=_sorted(present),
        doubtful=False,
    )
    if before is None or before.state == "void":
        return record
    knows_all = has_read_all or reader(me) in before.readers or before.journal == session.journal
    doubtful = before.doubtful or not knows_all
    readers = set() if doubtful else (set(before.readers) & present) | {reader(me)}
    return replace(record, since_ms=before.since_ms, readers=_sorted(readers), doubtful=doubtful)


def amended(record: TaskRecord, revision: int, **changes: Any) -> TaskRecord:
    """The same holder writes again: the token stays what it was."""
    return replace(record, token=record.token or revision, **changes)


def token_of(record: TaskRecord, revision: int) -> int:
    """The fencing token of the record's holder: larger than that of any holder before."""
    return record.token or revision


def _sorted(readers: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(readers))

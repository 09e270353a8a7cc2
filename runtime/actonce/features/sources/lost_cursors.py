"""Keeps a renamed poll from reading its source from the start, which would run old items again.

A cursor is stored under its poll's name. It is *lost* if this replica's agent declares no poll of that name, and no
operator has cancelled that poll's task. What peers declare does not count, since in a rolling deploy they still have
the old name.

Invariant: no replica begins a poll's task while a lost cursor may be for the same kind. A poll that has its task
already is never held back, so removing one of two polls does not stop the other.

The kind is the value of a second `Cursor` entry, which is written with the first, and which release 0.9.0 keeps without
reading it. A cursor that has not moved since that release has no such entry, and may be for any kind.
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Iterator

from msgspec import structs

from actonce.core.problems import Problem
from actonce.model.agent import Agent
from actonce.model.sources import POLLER, Poll
from actonce.storage.ledger import Ledger
from actonce_crdt import Cursor, Json, pack_value, unpack_value

log = logging.getLogger("actonce.sources")

KIND_SUFFIX = " kind"
"""Follows the poll's name in the key of that entry. No poll has a space in its name."""


class LostCursors:
    """The cursors that this replica's agent has no poll for."""

    def __init__(self, agent: Agent, ledger: Ledger) -> None:
        self._polls = agent.polls
        self._ledger = ledger
        self._logged: set[str] = set()

    def note_kind(self, cursor: Cursor, kind: str) -> None:
        """Store the kind for which a new cursor is, unless that is known."""
        if self._kind_of(cursor.key) != kind:
            self._ledger.write(structs.replace(cursor, key=cursor.key + KIND_SUFFIX, value=pack_value(kind)))

    def holds_back(self, poll: Poll) -> bool:
        """Whether the poll must not begin yet. Each reason is logged once."""
        reasons = list(self._reasons_to_wait(poll))
        for reason in reasons:
            if reason not in self._logged:
                self._logged.add(reason)
                log.warning("%s", reason)
        return bool(reasons)

    def warnings(self) -> Iterator[Problem]:
        """Give a health warning for each poll that waits, and each cursor that it waits for."""
        for _, poll in sorted(self._polls.items()):
            yield from self._reasons_to_wait(poll)

    def _reasons_to_wait(self, poll: Poll) -> Iterator[Problem]:
        if self._is_in_use(poll.task):
            return
        for name in sorted(self._ledger.state.cursors.keys() - self._polls.keys()):
            task = POLLER + name
            if self._is_in_use(task) and self._kind_of(name) in (None, poll.kind):
                command = "cancel" if self._ledger.task(task).done is None else "dead drop"
                yield Problem(
                    f"former poll: {poll.name} {name}",
                    f"poll {poll.name!r} has not begun, because it may be the former poll {name!r}, whose items would "
                    f"then run again. To go on from that poll's cursor, declare it with name={name!r}. To start "
                    f"afresh, run `actonce {command} {shlex.quote(task)}` once no replica has the former poll. To run "
                    "both, declare both on this replica.",
                )

    def _is_in_use(self, task: str) -> bool:
        """Whether this task of a poll has been begun, and no operator has given it up."""
        state = self._ledger.task(task)
        is_given_up = state.done is not None and state.done.how in ("cancelled", "dropped")
        return state.task is not None and not is_given_up

    def _kind_of(self, name: str) -> Json:
        noted = self._ledger.state.cursors.get(name + KIND_SUFFIX)
        return None if noted is None else unpack_value(noted.value)

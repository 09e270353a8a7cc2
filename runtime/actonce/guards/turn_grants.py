"""What a voter needs to guard a conversation: the grants of its other turns, and who was granted the previous one."""

from __future__ import annotations

from collections.abc import Iterable

from actonce.core.ownership import Member
from actonce.guards.roster import Voter
from actonce.storage.ledger import Ledger
from actonce_crdt import Grant, TaskState
from actonce_crdt.task import voter_of


class TurnGrants:
    """An index of the grants in the state, by conversation."""

    def __init__(self, *, ledger: Ledger, me: Voter) -> None:
        self._ledger = ledger
        self._me = me
        self._conversations: dict[str, str] = {}
        """Each turn in the state that has grants -> its conversation."""
        self._unfinished: dict[str, dict[str, None]] = {}
        """Conversation -> those of them without an outcome."""
        self._latest: dict[str, Grant] = {}
        """Conversation -> our latest grant, until its turn is archived."""

    def changed(self, tasks: Iterable[str]) -> None:
        """Handle new local or remote entries for these tasks."""
        states = self._ledger.tasks.resident
        for task in tasks:
            state = states.get(task)
            if task in self._conversations:
                self._remove(task, is_gone=state is None)
            if state is not None and state.turn is not None and state.grants:
                self._add(task, state.turn.conversation, state)

    def _add(self, task: str, conversation: str, state: TaskState) -> None:
        self._conversations[task] = conversation
        if state.done is None:
            self._unfinished.setdefault(conversation, {})[task] = None
        for grant in state.grants:
            if voter_of(grant) == self._me and grant.stamp >= self._latest.get(conversation, grant).stamp:
                self._latest[conversation] = grant

    def _remove(self, task: str, *, is_gone: bool) -> None:
        conversation = self._conversations.pop(task)
        unfinished = self._unfinished.get(conversation, {})
        unfinished.pop(task, None)
        if not unfinished:
            self._unfinished.pop(conversation, None)
        if is_gone and conversation in self._latest and self._latest[conversation].key == task:
            del self._latest[conversation]

    def rivals(self, state: TaskState) -> list[tuple[TaskState, Grant]]:
        """The grants of the other unfinished turns in this task's conversation. A cancelled turn runs no handler."""
        if state.turn is None or state.cancel is not None:
            return []
        tasks = self._unfinished.get(state.turn.conversation, ())
        others = (self._ledger.task(task) for task in tasks if task != state.turn.key)
        return [(other, grant) for other in others for grant in other.grants]

    def previous_epoch(self, state: TaskState, member: Member) -> int:
        """The epoch that we last granted in this task's conversation, if it went to another than `member`; else 0."""
        latest = self._latest.get(state.turn.conversation) if state.turn is not None else None
        return latest.epoch if latest is not None and Member(latest.claimant, latest.incarnation) != member else 0

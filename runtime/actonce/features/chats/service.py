"""The engine side of chats: records questions and replies, and tells readers when a turn has changed."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from actonce.features.chats.questions import Question, Reply, pack_note, question_key, read_notes, wait_subject
from actonce.features.steps.service import Steps
from actonce.features.waits.service import OpenWait
from actonce.model.run import Run
from actonce.storage.archive_rows import NO_CLIENT
from actonce.storage.ledger import Ledger
from actonce.tasks.confirmed import Confirmations
from actonce_crdt import Note


class Chats:
    """Serves the chats of one replica."""

    def __init__(self, *, ledger: Ledger, steps: Steps, confirmations: Confirmations) -> None:
        self._confirmations = confirmations
        self._ledger = ledger
        self._steps = steps
        self._watchers: dict[str, list[Callable[[], None]]] = {}

    def record_question(self, run: Run, question: Question, is_announced: bool, wait: OpenWait) -> None:
        """Call it before the wait is published.

        A replay keeps the question that the user may have seen, unless it announces another. That one gets a new key,
        so an answer to the old one does not count for it.
        """
        subject = wait_subject(wait.name, wait.since_ms)
        known = dict(read_notes(self._ledger.view_of(run.task), run.task, Question)).get(subject)
        if known is None or (is_announced and not known.asks_the_same(question)):
            key = question_key(run.task, wait.step, wait.since_ms, run.epoch, known and known.key)
            self._steps.write_note(run, Note.ASKED, subject, pack_note(replace(question, key=key)))

    def record_reply(self, task: str, message_key: str, reply: Reply) -> None:
        """Call it before the signal is sent, so that whoever sees the turn go on knows the message's key."""
        self._ledger.check_writes()
        self._steps.write_outside_note(task, Note.REPLIED, message_key, pack_note(reply))

    def when_wait_is_known(self, task: str, reply: Callable[[], None]) -> None:
        """Reply once every member has read what the task waits for."""
        waiting = self._ledger.task(task).waiting
        for (client, clock), record in self._ledger.view_of(task).entries_of_task(task).items():
            if record == waiting and client != NO_CLIENT:
                self._confirmations.when_read_by_all(client, clock + 1, reply)
                return
        reply()

    def watch(self, task: str, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` when the task or its steps get an entry. Returns a function that ends the watch."""
        self._watchers.setdefault(task, []).append(changed)
        return partial(self._unwatch, task, changed)

    def _unwatch(self, task: str, changed: Callable[[], None]) -> None:
        self._watchers[task].remove(changed)
        if not self._watchers[task]:
            del self._watchers[task]

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new local or remote entries for these keys."""
        if self._watchers:
            steps = self._ledger.state.steps
            for key in keys:
                for changed in self._watchers.get(steps[key].task if key in steps else key, ()):
                    changed()

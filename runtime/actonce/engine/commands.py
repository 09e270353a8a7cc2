"""The write side of a replica: everything that HTTP, the CLI, `Replica` and `Handle` may tell the engine to do."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from actonce.core.errors import ActonceError, raise_if_error
from actonce.engine.engine import Engine
from actonce.features.memory.edits import MemoryEdit, plan_edit
from actonce.features.memory.service import NAME_BYTES_MAX, check_text, shape_of
from actonce.mesh.blobs.uploads import Quorum, UploadTerms
from actonce.mesh.followers.link_router import LinkRouter
from actonce.model.writes import Put, Write
from actonce.storage.archive_head import ArchiveHead
from actonce.tasks.control import Ordered
from actonce.tasks.control_state import Target
from actonce.tasks.inbox import Submitted
from actonce.tasks.readiness import Terms
from actonce_crdt import BlobRef, Done, Switch


class Commands:
    """Commands to one engine. Call them on the engine thread, unless a method says otherwise.

    A command that is refused raises an `ActonceError` at once. Otherwise `reply` is called when the change is on disk
    here and one live peer, if there is one, has read it. That may never happen: the caller sets the time limit.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    # Tasks and effects

    def submit(
        self,
        reply: Callable[[Submitted | ActonceError], None],
        *,
        kind: str,
        payload: bytes,
        key: str | None,
        terms: Terms | None = None,
        first_counts: bool = False,
    ) -> None:
        """Add a task, unless one with this kind and key exists. `payload` comes from `pack_payload`.

        For a large payload, an error may come later, as the reply.
        """
        self._engine.intake.submit(kind, payload, key, reply, terms, first_counts=first_counts)

    def result(self, task: str, reply: Callable[[Done], None]) -> Callable[[], None]:
        """Reply with the outcome of a task once it is on disk. Returns a function that cancels the wait.

        Raises:
            ArchiveDamaged: the task's row is damaged, so its outcome may be missing.
        """
        self._engine.ledger.task_if_intact(task)
        return self._engine.inbox.result(task, reply)

    def load_blob(
        self, ref: BlobRef, reply: Callable[[bytes | ActonceError], None], *, fetch: bool
    ) -> Callable[[], None]:
        """Reply with a large value, or with `ValueUnavailable`. Returns a function that cancels the wait.

        With `fetch`, a blob that is not here is requested from peers, for `submit_timeout_s` without progress.
        """
        return self._engine.blobs.load(ref, reply, patience_s=self._engine.settings.submit_timeout_s if fetch else 0)

    def cancel(self, task: str, reply: Callable[[str], None]) -> None:
        """Cancel a task. Replies as `Handle.cancel` returns."""
        self._engine.commands.cancel(task, reply)

    def retry(self, task: str, reply: Callable[[str], None]) -> None:
        """Reopen a dead task."""
        self._engine.commands.retry(task, reply)

    def drop(self, task: str, reply: Callable[[str], None]) -> None:
        """Remove a task from the dead letters."""
        self._engine.commands.drop(task, reply)

    def resolve_doubt(self, effect: str, answer: str, reply: Callable[[str], None]) -> None:
        """Resolve an in-doubt effect with "posted", "resend" or "skip". Replies with the resolution that counts."""
        self._engine.doubts.resolve(effect, answer, reply)

    def edit_memory(
        self, name: str, edit: MemoryEdit, reply: Callable[[str | ActonceError], None], *, packed: bytes = b""
    ) -> None:
        """Set or remove a value in memory. Replies "remembered" or "forgotten", or for a large value a late error.

        `packed` is the edit's value, if the caller has packed it on another thread.

        Raises:
            MemoryInvalid, MemoryFull, ArchiveDamaged, NeedsUpgrade: nothing was written.
        """
        memory = self._engine.memory
        name = check_text("the name", name, NAME_BYTES_MAX)
        writes = plan_edit(memory, name, edit, wall=self._engine.world.wall(), packed=packed)
        memory.check(writes)
        put = writes[0]
        if not isinstance(put, Put) or len(put.value) <= self._engine.blobs.inline_bytes_max:
            self._write_memory(writes, reply)
            return

        def saved(stored: bytes | ActonceError) -> None:
            try:
                changed = [replace(put, value=raise_if_error(stored))]
                memory.check(changed)
                self._write_memory(changed, reply)
            except ActonceError as error:
                reply(error)

        self._engine.blobs.save("the value", put.value, UploadTerms(quorum=Quorum.ONE_PEER), saved)

    def _write_memory(self, writes: Sequence[Write], reply: Callable[[str], None]) -> None:
        clock = self._engine.memory.write(writes, "")
        content = any(map(shape_of, writes))
        self._engine.inbox.when_kept(clock, lambda: reply("remembered" if content else "forgotten"))

    # The mesh

    def control(self, reply: Callable[[Ordered], None], *, target: Target, mode: str, reason: str) -> Switch:
        """Issue a control command and return its entry. A halt replies once all have confirmed it, or it is ended."""
        return self._engine.control.issue(target, mode, reason, reply)

    def add_voter(self, name: str, reply: Callable[[str | None], None]) -> None:
        """Add a replica to the roster. Replies None once that is decided, or with the reason why it failed."""
        self._engine.electorate.add(name, reply)

    def remove_voter(self, name: str, reply: Callable[[str | None], None]) -> None:
        """Remove a replica from the roster. Replies as `add_voter` does."""
        self._engine.electorate.remove(name, reply)

    def retire(self, names: Sequence[str], reply: Callable[[None], None]) -> None:
        """Let the mesh version rise without these replicas."""
        clock = self._engine.versions.retire(names)
        self._engine.inbox.when_kept(clock, lambda: reply(None))

    def found_quotas(self) -> str | None:
        """Make this replica create quota permits in place of a lost founder. Returns None, or why it does not."""
        return self._engine.quotas.found_late()

    # Findings of the journal's scrubber

    def check_archived_row(self, key: str) -> None:
        """Have a row repaired if it is damaged."""
        self._engine.ledger.archive.check(key)

    def correct_archive_totals(self, stated: ArchiveHead, counted: ArchiveHead) -> None:
        """Apply a recount of the archive."""
        self._engine.ledger.archive.correct_totals(stated, counted)

    # Start and end of the replica

    def link_handler(self) -> LinkRouter:
        """The receiver of the transport's links and frames."""
        return self._engine.link_router

    def join(self, addresses: Sequence[str]) -> None:
        """Start dialing other replicas."""
        self._engine.link_router.join(addresses)

    def close_gate(self) -> None:
        """Let no further effect leave this replica."""
        self._engine.gate.shut = True

    def close_quotas(self) -> None:
        """Stop handing out permits. Call it on the handler loop, where handlers take them."""
        self._engine.quotas.close()

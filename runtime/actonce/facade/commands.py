"""The write side of a replica: everything that HTTP, the CLI, `Replica` and `Handle` may tell the engine to do."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from actonce.core.control_commands import Ordered
from actonce.core.errors import ActonceError, raise_if_error
from actonce.core.naming import key_text
from actonce.core.trace_context import Tracer
from actonce.engine.engine import Engine
from actonce.engine.retirement import Retired
from actonce.features.cells import messages, relay, transfer
from actonce.features.conversations.deletion import Deleted
from actonce.features.conversations.taking import check_not_merged
from actonce.features.conversations.titles import is_indexed, title_writes
from actonce.features.effects.keys import effect_of
from actonce.features.endings.retry_checks import check_children_not_cancelled, check_not_undone
from actonce.features.memory.edits import MemoryEdit, plan_edit
from actonce.features.memory.service import NAME_BYTES_MAX, check_text, shape_of
from actonce.features.schedules.changes import Reply, creation, deletion, pausing
from actonce.features.schedules.definitions import Definition, read_conversation
from actonce.features.steps.rewinds import Rewind, RewindRequest, plan_rewind, write_rewind
from actonce.features.steps.stops import Past, past_of
from actonce.features.streams.readers import Position, Push, Reading
from actonce.features.tokens.grants import check_chat
from actonce.features.tokens.service import NewToken
from actonce.features.waits import questions
from actonce.features.waits.calls import OnReply
from actonce.guards.recovery import may_lack_actions, recover
from actonce.mesh.blobs.pieces import CutValue
from actonce.mesh.blobs.uploads import Quorum, UploadTerms
from actonce.mesh.bootstrap import SeedList
from actonce.mesh.followers.link_router import LinkRouter
from actonce.model.conversations import conversation_id
from actonce.model.reclaim import RECLAIM
from actonce.model.run import Run
from actonce.model.writes import Put, Write
from actonce.storage.archive_head import ArchiveHead
from actonce.tasks.cancel_answers import CancelReply
from actonce.tasks.control_state import Target
from actonce.tasks.intake.inbox import Submitted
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
        payload: bytes | CutValue,
        key: str | None,
        terms: Terms | None = None,
        first_counts: bool = False,
    ) -> None:
        """Add a task, unless one with this kind and key exists. `payload` comes from `pack_payload`.

        For a large payload, an error may come later, as the reply.
        """
        self._engine.intake.submit(kind, payload, key, reply, terms, first_counts=first_counts)

    def when_caught_up(self, reply: Callable[[None], None]) -> None:
        """Reply once the replica knows the tasks that the mesh accepted before it started."""
        if self._engine.membership.settled is not None:
            reply(None)
        else:
            self._engine.acknowledgements.when_kept(0, lambda: reply(None))

    def when_stored(self, reply: Callable[[None], None]) -> None:
        """Reply once all that was written here so far is on disk, and read by one live peer if there is one."""
        self._engine.acknowledgements.when_kept(self._engine.ledger.next_clock, lambda: reply(None))

    def when_all_known(self, reply: Callable[[None], None], *, round_trip: bool = False) -> Callable[[], object]:
        """Reply once every member has read all that this replica knows. Returns a function that cancels the wait.

        With `round_trip`, each member must also answer a new heartbeat, so this replica then knows all that they knew.
        """
        self._engine.ledger.check_writes()
        self._engine.wake()
        return self._engine.confirmations.when_all_known(partial(reply, None), round_trip=round_trip)

    def watch_cut_off(self, guard: str, cut_off: Callable[[], None]) -> Callable[[], object]:
        """Call `cut_off` while `Queries.is_cut_off` holds for this guard. Returns a function that ends the watch."""
        return self._engine.minority.watch(guard, cut_off)

    def result(self, task: str, reply: Callable[[Done], None]) -> Callable[[], None]:
        """Reply with the outcome of a task once it is on disk. Returns a function that cancels the wait.

        Raises:
            ArchiveDamaged: the task's row is damaged, so its outcome may be missing.
        """
        return self._engine.inbox.result(task, reply, intact=True)

    def find_stream(self, task: str, reply: Callable[[Reading], None]) -> Callable[[], None]:
        """Reply once the stream of a task can be read here, or with an error. Returns a function that cancels that."""
        return self._engine.stream_readers.find(task, reply)

    def read_stream(
        self,
        task: str,
        position: Position,
        reply: Callable[[Reading], None],
        *,
        allow_gaps: bool,
        push: Push | None = None,
    ) -> Callable[[], None]:
        """Reply with what follows `position` in the stream of a task. Returns a function that cancels the wait."""
        return self._engine.stream_readers.read(task, position, reply, allow_gaps=allow_gaps, push=push)

    def load_blob(
        self, ref: BlobRef, reply: Callable[[bytes | ActonceError], None], *, fetch: bool
    ) -> Callable[[], None]:
        """Reply with a large value, or with `ValueUnavailable`. Returns a function that cancels the wait.

        With `fetch`, a blob that is not here is requested from peers, for `submit_timeout_s` without progress.
        """
        return self._engine.blobs.load(ref, reply, patience_s=self._engine.settings.submit_timeout_s if fetch else 0)

    def cancel(self, task: str, reply: CancelReply) -> None:
        """Cancel a task. Replies as `Handle.cancel` returns, or with `EndingUnknown`."""
        self._engine.cancelling.cancel(task, reply)

    def write_cancellation(self, task: str) -> Callable[[CancelReply], None]:
        """Cancel a task, and return a function that awaits the reply of `cancel`."""
        return self._engine.cancelling.write_cancellation(task)

    def signal(
        self,
        reply: Callable[[bool | ActonceError], None],
        *,
        task: str,
        name: object,
        value: bytes,
        key: object,
        request_id: object = None,
        question: object = None,
    ) -> None:
        """Send a signal to a task. `value` comes from `pack_payload`. Replies whether it is new, or with an error."""
        self._engine.signals.send(
            task=task, name=name, value=value, key=key, request_id=request_id, question=question, reply=reply
        )

    def call(
        self, reply: Callable[[bool | ActonceError], None], *, task: str, name: object, value: bytes, key: object
    ) -> None:
        """Send a call to a task, as `signal` sends a signal. `await_reply` then gives its outcome."""
        self._engine.signals.send(task=task, name=name, value=value, key=key_text(key), reply=reply, is_call=True)

    def await_reply(self, reply: OnReply, *, task: str, name: str, key: object) -> Callable[[], None] | None:
        """See `TaskCalls.await_reply`."""
        return self._engine.calls.await_reply(reply, task=task, name=name, key=key)

    def retry(self, task: str, reply: Callable[[str], None]) -> None:
        """Reopen a dead task."""
        self.check_retry(task, accepts_differences=False)
        self._engine.commands.retry(task, reply)

    def check_retry(self, task: str, *, accepts_differences: bool) -> None:
        """Raise what `retry` would raise now."""
        self._engine.commands.retryable(task)
        check_not_merged(self._engine.ledger, task)
        if not accepts_differences:
            check_not_undone(self._engine.ledger, task)
            check_children_not_cancelled(self._engine.ledger, task)

    def plan_rewind(self, task: str, request: RewindRequest) -> Rewind:
        """What `rewind` would do now. It changes nothing."""
        self.check_retry(task, accepts_differences=True)  # an operator looks at the plan to decide on that
        return self._plan_rewind(task, request)

    def _plan_rewind(self, task: str, request: RewindRequest) -> Rewind:
        """An operator may name a side effect by its idempotency key, which is what a service or a hook shows."""
        agent = self._engine.agent.name

        def ids(names: Sequence[str]) -> list[str]:
            return [effect_of(agent, task, name) for name in names]

        by_ids = replace(request, repeat=ids(request.repeat), same=ids(request.same), unrelated=ids(request.unrelated))
        return plan_rewind(self._engine.ledger, task, by_ids)

    def past_of(self, task: str) -> Past:
        """What a task has sent so far, and the effects over which its replay has failed. Raises as `retry` would."""
        self.check_retry(task, accepts_differences=True)
        return past_of(self._engine.ledger, task)

    def rewind(self, task: str, request: RewindRequest, reply: Callable[[Rewind], None]) -> None:
        """Reopen a dead or held task, and have it run again from one of its steps."""
        self.check_retry(task, accepts_differences=request.accept_differences)
        rewind = self._plan_rewind(task, request)
        write = partial(write_rewind, self._engine.ledger, rewind)
        self._engine.commands.retry(task, lambda state: reply(rewind), prepare=write)

    def drop(self, task: str, reply: Callable[[str], None]) -> None:
        """Remove a task from the dead letters."""
        self._engine.commands.drop(task, reply)

    def resolve_doubt(
        self,
        effect: str,
        answer: str,
        reply: Callable[[str | ActonceError], None],
        *,
        result: bytes | None = None,
        seen_round: int | None = None,
    ) -> None:
        """Resolve an in-doubt effect with "posted", "resend" or "skip". Replies as `Doubts.resolve` does.

        With "posted", `result` is the packed value that the handler gets. With `seen_round`, the answer counts only if
        the doubt is still in that round.
        """
        self._engine.doubts.resolve(effect, answer, reply, result=result, seen_round=seen_round)

    def check_answer(self, effect: str, answer: str) -> None:
        """Raise if `resolve_doubt` would refuse this answer about an effect that is in doubt or was skipped."""
        self._engine.doubts.check(effect, answer)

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

        # A large value is first stored as a blob, and the write then holds only the reference to it.
        def saved(stored: bytes | ActonceError) -> None:
            try:
                changed = [replace(put, value=raise_if_error(stored))]
                memory.check(changed)
                self._write_memory(changed, reply)
            except ActonceError as error:
                reply(error)

        self._engine.blobs.save(put.value, UploadTerms(quorum=Quorum.ONE_PEER), saved)

    def _write_memory(self, writes: Sequence[Write], reply: Callable[[str], None]) -> None:
        clock = self._engine.memory.write(writes, "")
        stores_a_value = any(map(shape_of, writes))
        self._engine.acknowledgements.when_kept(clock, lambda: reply("remembered" if stores_a_value else "forgotten"))

    def delete_conversation(
        self, conversation: str, reply: Callable[[Deleted | ActonceError], None], *, keeps_memory: bool = False
    ) -> None:
        """Cancel a conversation's unfinished turns and delete its memory. Replies once all members have read that."""
        limit_s = self._engine.settings.submit_timeout_s
        self._engine.deletions.delete(conversation, reply, limit_s=limit_s, keeps_memory=keeps_memory)
        self._engine.wake()

    # Chats

    def rename_chat(self, conversation: str, title: str, reply: Callable[[bool], None]) -> None:
        """Replace the title of a user's chat. Replies whether the chat is known here, once all members have read it."""
        memory = self._engine.memory
        self._engine.ledger.check_writes()
        if not is_indexed(memory.store, conversation):
            reply(False)
            return
        memory.write(title_writes(memory.store, conversation, title, replaces=True), "")
        self._engine.confirmations.when_read(partial(reply, True))

    def watch_turn(self, task: str, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` whenever a turn may have changed. Returns a function that ends the watch."""
        return self._engine.chats.watch(task, changed)

    def when_wait_is_known(self, task: str, reply: Callable[[None], None]) -> None:
        """Reply once every member has read what a turn waits for, and so would recognize the answer."""
        self._engine.chats.when_wait_is_known(task, lambda: reply(None))

    def when_outcome_is_known(self, task: str, reply: Callable[[None], None]) -> None:
        """Reply once every member has read a turn's outcome, or at once if another replica has written that."""
        self._engine.chats.when_outcome_is_known(task, lambda: reply(None))

    def note_unheard(self, task: str, fingerprint: str, *, is_unheard: bool) -> None:
        """Note whether the client of the request with this fingerprint has left without the turn's answer."""
        self._engine.chats.note_unheard(task, fingerprint, is_unheard=is_unheard)

    def record_reply(self, task: str, message_key: str, reply: questions.Reply) -> None:
        """Note that a message answers an approval. The signal that follows makes the note durable."""
        self._engine.chats.record_reply(task, message_key, reply)

    def replace_turns(self, tasks: list[str], reply: Callable[[None], None]) -> None:
        """Note that the user has replaced these turns, so none needs an operator. Replies once that is on disk."""
        for task in tasks:
            self._engine.replacements.replace(task)
        self._engine.ledger.when_durable(partial(reply, None))

    def record_sent(self, task: str, subject: str, noted: questions.Sent | questions.Reason) -> None:
        """Note the id of a page's message, or the reason that came with its answer to an approval."""
        self._engine.chats.record_sent(task, subject, noted)

    # Schedules. Each replies once all members have read the change, or with an error.

    def schedule(self, conversation: str | None, definition: Definition, reply: Reply) -> None:
        """Create or replace a schedule from `Queries.define_schedule`. Replies with its row."""
        self._engine.schedule_changes.command(creation(read_conversation(conversation), definition), reply)
        self._engine.wake()

    def unschedule(self, conversation: str | None, name: str, reply: Reply) -> None:
        """Delete a schedule. Replies whether there was one."""
        self._engine.schedule_changes.command(deletion(read_conversation(conversation), name), reply)
        self._engine.wake()

    def pause_schedule(self, conversation: str | None, name: str, reply: Reply, *, paused: bool) -> None:
        """Pause or resume a schedule. Replies whether there is one."""
        self._engine.schedule_changes.command(pausing(read_conversation(conversation), name, paused=paused), reply)
        self._engine.wake()

    def erase_conversation(self, conversation: str, reply: Callable[[bool | ActonceError], None]) -> None:
        """Begin to erase a conversation. Replies whether it was known here, once all members have confirmed."""
        self._engine.erasures.erase(conversation, reply, limit_s=self._engine.settings.submit_timeout_s)
        self._engine.wake()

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

    def recover_roster(self, lost: Sequence[str], reply: Callable[[None], None]) -> None:
        """Replace a roster whose majority is lost for good. `lost` must name exactly the unreachable voters."""
        engine = self._engine
        now = engine.world.now()
        lacks_actions = may_lack_actions(electorate=engine.electorate)
        recover(ledger=engine.ledger, membership=engine.membership, electorate=engine.electorate, lost=lost, now=now)
        if lacks_actions:  # in the same update as the roster, so no task starts without it
            engine.restores.mark(0.0)
        engine.tell_operator(f"an operator recovered the roster without {', '.join(lost) or 'a predecessor'}")
        engine.acknowledgements.when_kept(engine.ledger.next_clock, lambda: reply(None))

    def retire_replica(
        self, name: str, reply: Callable[[Retired | ActonceError], None], *, stopped: bool, lose_data: bool = False
    ) -> None:
        """Take the vote and the permits of a replica that is gone for good."""
        self._engine.retirement.retire(name, reply, stopped=stopped, lose_data=lose_data)

    def retire(self, names: Sequence[str], reply: Callable[[None], None]) -> None:
        """Let the mesh version rise without these replicas."""
        clock = self._engine.versions.retire(names)
        self._engine.acknowledgements.when_kept(clock, lambda: reply(None))

    def found_quotas(self) -> str | None:
        """Make this replica create quota permits in place of a lost founder. Returns None, or why it does not."""
        return self._engine.quotas.found_late()

    def split_step(self, request: messages.Request, reply: transfer.Reply) -> None:
        """Do this replica's part in one step of splitting a cell."""
        self._engine.transfer.answer(request, reply)

    def relay(self, name: str, slot: int, data: bytes, reply: Callable[[bytes | ActonceError], None]) -> None:
        """Run a function for a handler or a source of another cell."""
        relay.serve(self._engine.services.for_cells, name, slot, data, reply)

    # Tokens

    def create_token(self, new: NewToken, reply: Callable[[None], None]) -> None:
        """Add a token. Replies once all members have read it."""
        self._engine.tokens.create(new, reply)

    def revoke_token(self, token_id: str, reply: Callable[[None], None]) -> None:
        """Revoke a token. Replies once all members have read that."""
        self._engine.tokens.revoke(token_id, reply)

    def watch_token(self, token_id: str, revoked: Callable[[], None]) -> Callable[[], object]:
        """Call `revoked` when the token is revoked. Returns a function that ends the watch."""
        return self._engine.tokens.watch(token_id, revoked)

    def revoke_conversation_tokens(self, kind: str, key: object, reply: Callable[[ActonceError | None], None]) -> None:
        """Revoke all tokens of a chat's conversation. Replies once all members have read that, or with an error."""
        self._engine.ledger.check_writes()
        check_chat(self._engine.agent, kind)
        conversation = conversation_id(kind, key)
        self.when_caught_up(lambda _: self._engine.revocations.revoke(conversation, reply))

    def watch_revocations(self, conversation: str, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` when a conversation's tokens may have been revoked. Returns a function that ends the watch."""
        return self._engine.revocations.watch(conversation, changed)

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

    def trace_with(self, find_tracer: Callable[[], Tracer | None]) -> None:
        """Record spans whenever this function returns a tracer. Call it once."""
        self._engine.telemetry.find_tracer.register(find_tracer)

    def join(self, addresses: Sequence[str]) -> None:
        """Start dialing other replicas."""
        self._engine.link_router.join(addresses)

    def report_gil_stall(self, held_s: float, *, runs: Sequence[Run], where: str = "") -> None:
        """Report that code has held the GIL.

        If `runs` has one run, its task is blamed. If it has several, they are suspected. If it is empty, all runs whose
        handlers are in this process are suspected.
        """
        running = self._engine.executor.running.values()
        suspects = runs or [run for run in running if run.spec.executor != "process" and run.spec.kind != RECLAIM]
        self._engine.engine_stalls.gil_held(held_s, runs=suspects, is_certain=len(runs) == 1, where=where)

    def seeds_resolved(self, seeds: SeedList) -> None:
        """Tell a bootstrapping replica what its join addresses stand for."""
        self._engine.bootstrap.seeds_resolved(seeds)

    def close_gate(self) -> None:
        """Let no further effect leave this replica."""
        self._engine.gate.shut = True

    def close_quotas(self) -> None:
        """Stop handing out permits. Call it on the handler loop, where handlers take them."""
        self._engine.quotas.close()

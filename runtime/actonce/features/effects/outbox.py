"""The engine side of effects, which enforces the order intent, gate, publish, receipt.

Before an effect is sent, its *intent* with the whole body is on disk here and read by every member in play. If the
replica dies, every survivor therefore knows that it may have happened: an intent without a receipt is *in doubt*, and
no intent means that it certainly did not happen. Writing the intent to every link without awaiting replies would save a
round trip. But a killed process can lose its socket buffers, and every task of a dead replica would then be in doubt.
A guarded effect does not wait for a member that may lag: see `guards/recovery.py`.

An effect that may have been sent can be resent after a resolution: an operator's answer, or the sink's refusal. The
resend is recorded first, like an intent, so that a new owner does not mistake an old resolution for a current one.

Not promised: exactly-once delivery. No protocol closes the gap between the sink acting and us learning of it.
`features/effects/api.py` asks the sink or follows the kind's policy, and whatever remains is listed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from actonce.core.errors import GateClosed, KeyReused
from actonce.features.effects.rounds import current_round, fenced_round
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.barrier import ReplicationBarrier
from actonce_crdt import (
    OPERATOR_EPOCH,
    Done,
    Doubt,
    EffectState,
    Intent,
    Note,
    Receipt,
    Step,
    is_dismissed,
    note_fields,
    read_note,
)

BLOCKED = "-blocked"
"""Ends the key under which a blocked repeat is listed."""
RECEIPT = "receipt"
SWEEP_MIN = 256
"""Per-effect notes are not swept until there are more than this many."""


@dataclass(frozen=True, slots=True)
class Replay:
    """Plan: send nothing. The effect has happened, or was skipped while in doubt and has no receipt."""

    receipt: bytes | None
    body: bytes | None
    """What was recorded; None where only its receipt has come so far."""
    is_confirmed: bool = False
    """An operator has said that it happened. `receipt` is then the operator's, if any."""
    is_dismissed: bool = False


@dataclass(frozen=True, slots=True)
class Publish:
    """Plan: the intent is replicated, so publish this body."""

    body: bytes
    settled: str | None = None
    """The resolution to record, if this send resolves a doubt."""


@dataclass(frozen=True, slots=True)
class Settle:
    """Plan: resolve a doubt. Some attempt, perhaps ours, may have published this body since `intended_s` (unix)."""

    body: bytes
    intended_s: float
    quiet_from: float
    """On our clock: whoever tried before started nothing after this."""


@dataclass(frozen=True, slots=True)
class Refuse:
    """Plan: raise this error in the handler."""

    error: Exception


Plan = Replay | Publish | Settle | Refuse

_NO_RESEND: tuple[int, str | None] = (0, None)


class Settlement(NamedTuple):
    """The outcome of an effect that a run has used: see `settlements.py`."""

    how: str
    """`RECEIPT`, "posted", "skipped" by a policy, or "dismissed"."""
    value: bytes | None

    @property
    def resolution(self) -> str:
        """As `Outbox.resolution`."""
        return {RECEIPT: "", "dismissed": "skipped"}.get(self.how, self.how)


class EffectLog(Protocol):
    """What a post or an effect needs of `Outbox`."""

    def prepare(self, run: Run, key: str, sink: str, body: bytes, reply: Callable[[Plan], None]) -> None: ...

    def has_receipt(self, key: str) -> bool: ...

    def is_answered(self, key: str) -> bool: ...

    def resolution(self, key: str) -> str: ...

    def may_repeat(self, run: Run, earlier: str, key: str, sink: str, body: bytes) -> bool: ...

    def fence(self, run: Run, key: str, reply: Callable[[], None]) -> None: ...

    def leaving(self, run: Run, key: str) -> None: ...

    def refused(self, run: Run, key: str) -> None: ...

    def deferred(self, run: Run, key: str) -> None: ...

    def opened(self, run: Run, key: str) -> None: ...

    def dismiss(self, run: Run, key: str, error: Step | None) -> None: ...

    def reopen(self, run: Run, key: str, resolution: str) -> None: ...

    def blocked(self, run: Run, key: str, sink: str, body: bytes) -> None: ...

    def suspect(self, run: Run, key: str, sink: str, body: bytes, *, before: int) -> bool: ...

    def done(self, run: Run, key: str, receipt: bytes, settled: str | None, reply: Callable[[], None]) -> None: ...

    def skipped(self, run: Run, key: str, reply: Callable[[], None]) -> None: ...

    def given_up(self, run: Run, key: str, *, in_doubt: bool, reply: Callable[[], None]) -> None: ...


class Outbox:
    """Effects under way on this replica."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        ledger: Ledger,
        membership: Membership,
        gate: Gate,
        guards: Guards,
        barrier: ReplicationBarrier,
    ) -> None:
        self._now = now
        self._ledger = ledger
        self._membership = membership
        self._gate = gate
        self._guards = guards
        self._barrier = barrier
        self._tried: Counter[tuple[str, int]] = Counter()
        """(effect, epoch) -> publishes of this process whose outcome is not known."""
        self._adopted: dict[tuple[str, int], int] = {}
        """(effect, epoch) -> clock of our copy of somebody else's intent."""
        self._resends: dict[tuple[str, int], tuple[int, str | None]] = {}
        """(effect, epoch) being resent -> the fence it is sent under, and the resolution to record on success."""
        self._swept = 0
        """The number of notes left after the last sweep."""
        self._effects_peak = 0
        """The most effects that a tick has seen in the state since then."""

    def prepare(self, run: Run, key: str, sink: str, body: bytes, reply: Callable[[Plan], None]) -> None:
        """What to do about this effect; `reply` comes when it may be done."""
        effect = self._ledger.tasks.effect(key)
        resolution = effect.doubt.settled if effect is not None and effect.doubt is not None else None
        recorded = effect.intent.body if effect is not None and effect.intent is not None else None
        if run.revoked:
            reply(Refuse(GateClosed(f"task {run.task!r} was taken over, or its handler has ended")))
        elif effect is not None and effect.intent is not None and effect.intent.task != run.task:
            other = effect.intent.task  # key c of task a/b, and key b/c of task a
            reply(Refuse(KeyReused(f"effect {key!r} is one of task {other!r}: leave slashes out of the keys of posts")))
        elif effect is not None and (used := used_settlement(self._ledger, effect)):
            reply(Replay(used.value, recorded, is_confirmed=used.how == "posted", is_dismissed=used.how == "dismissed"))
        elif effect is not None and effect.receipt is not None:
            reply(Replay(effect.receipt.receipt, recorded))
        elif effect is not None and resolution == "skipped":
            reply(Replay(None, recorded, is_dismissed=is_dismissed(effect)))
        elif effect is not None and resolution == "posted":
            supplied = note_on(self._ledger, run.task, Note.SUPPLIED, round_of(key, effect))
            reply(Replay(supplied, recorded, is_confirmed=True))
        elif effect is None or effect.intent is None:
            self._intend(run, key, sink, body, reply)
        elif effect.intent.sink != sink:  # which cannot say, or refuse, what the other one has done
            meant = f"effect {key!r} was meant for sink {effect.intent.sink!r}, which may have it"
            reply(Refuse(KeyReused(f"{meant}: a post to {sink!r} needs another key")))
        elif resolution == "resend" or (resolution == "refused" and self._is_refusal_final(run, effect)):
            self._send_again(run, key, effect, "resent" if resolution == "resend" else None, reply)
        elif resolution == "sending" and self._is_ours(run, effect.doubt) and self._is_unsent(run, key):
            known = Publish(effect.intent.body, self._resends.get((key, run.epoch), _NO_RESEND)[1])
            self._release(self._ledger.next_clock, run, known, reply)
        elif not self._is_ours(run, effect.intent):
            self._adopt(run, key, effect.intent, reply)
        elif resolution is None and self._tried[key, run.epoch] <= 0 and self._unknown_since(run) is None:
            # Surely not published so far: refused by the sink, or by the gate.
            self._release(self._ledger.next_clock, run, Publish(effect.intent.body), reply)
        else:
            self._release(self._ledger.next_clock, run, self._settle(run, effect.intent), reply)

    def _is_ours(self, run: Run, record: Intent | Doubt | Done | None) -> bool:
        """Whether this run wrote it."""
        return record is not None and (record.author, record.epoch) == (self._membership.me.name, run.epoch)

    def _is_unsent(self, run: Run, key: str) -> bool:
        """Whether what is to be sent again surely was not: by this run, or by whoever had its lock since we said so."""
        fence, _ = self._resends.get((key, run.epoch), _NO_RESEND)
        return self._tried[key, run.epoch] <= 0 and (fence == run.fence or self._unknown_since(run) is None)

    def _is_refusal_final(self, run: Run, effect: EffectState) -> bool:
        """Whether the effect is certainly unsent: this run has not sent it since, and no other claim may have.

        A refusal speaks for its own claim. An earlier claim may be from another side of a partition, unknown to it.
        """
        assert effect.doubt is not None
        if self._tried[effect.doubt.key, run.epoch] > 0 or self._unknown_since(run) is not None:
            return False
        since = effect.doubt.epoch
        mine = (self._membership.me.name, run.epoch)
        history = self._ledger.state.history_of_effect(effect.doubt.key)
        others = {(one.author, one.epoch) for one in history if isinstance(one, Intent)} - {mine}
        resolutions = {(one.author, one.epoch): one.settled for one in history if isinstance(one, Doubt)}
        return all(epoch <= since and resolutions.get((author, epoch)) == "refused" for author, epoch in others)

    def _intend(self, run: Run, key: str, sink: str, body: bytes, reply: Callable[[Plan], None]) -> None:
        """Write the intent, but only with fresh contact: a stale replica's intent would put the new owner in doubt."""
        if not self._gate.is_open(run):
            reply(Refuse(GateClosed("contact with the other replicas is stale")))
            return
        intent = Intent(key, self._ledger.stamp(), self._membership.me.name, run.task, run.epoch, sink, body)
        known = self._unknown_since(run) is None
        plan = Publish(body) if known else self._settle(run, intent)
        self._release(self._ledger.write(intent), run, plan, reply)

    def _adopt(self, run: Run, key: str, intent: Intent, reply: Callable[[Plan], None]) -> None:
        """Replicate a copy of another claim's intent before we may send it. Its author may have died before all read
        it.
        """
        if not self._gate.is_open(run):
            reply(Refuse(GateClosed("contact with the other replicas is stale")))
            return
        self._release(self._copy(run, key, intent), run, self._settle(run, intent), reply)

    def _copy(self, run: Run, key: str, intent: Intent) -> int:
        clock = self._adopted.get((key, run.epoch))
        if clock is None:
            copy = replace(intent, stamp=self._ledger.stamp(), author=self._membership.me.name, epoch=run.epoch)
            clock = self._adopted[key, run.epoch] = self._ledger.write(copy)
        return clock

    def _send_again(
        self, run: Run, key: str, effect: EffectState, settled: str | None, reply: Callable[[Plan], None]
    ) -> None:
        """Resend under a resolution that covers one send. The effect is in doubt again until its outcome is known."""
        if not self._gate.is_open(run):
            reply(Refuse(GateClosed("contact with the other replicas is stale")))
            return
        assert effect.intent is not None
        if not self._is_ours(run, effect.intent):
            self._copy(run, key, effect.intent)
        self._tried[key, run.epoch] = 0
        self._resends[key, run.epoch] = (run.fence, settled)
        clock = self._doubt(run, key, "sending", again=1)
        self._release(clock, run, Publish(effect.intent.body, settled), reply)

    def _settle(self, run: Run, intent: Intent) -> Settle:
        """The one thing that is certain: nobody else acts on the task since we claimed it.

        So what we have not sent, but an earlier holder of its lock may have, left before that.
        """
        since_s = self._unknown_since(run)
        sent = self._tried[intent.key, run.epoch] > 0 or (since_s is None and self._is_ours(run, intent))
        quiet_from = self._now() if sent else run.claimed_at
        intended_s = (intent.stamp >> 16) / 1000
        return Settle(intent.body, intended_s if since_s is None else min(intended_s, since_s), quiet_from)

    def _unknown_since(self, run: Run) -> float | None:
        return self._guards.of(run.spec.kind).unknown_since(run)

    def fence(self, run: Run, key: str, reply: Callable[[], None]) -> None:
        """Before a resend in doubt: reply once no late refusal of an earlier claim's request can close that doubt."""
        effect = self._ledger.state.effects.get(key)
        if effect is None or run.revoked or self.is_answered(key):
            return reply()
        if (count := fenced_round(effect, self._ledger.task(run.task), run.epoch)) > current_round(effect):
            self._ledger.write(Doubt(key, self._ledger.stamp(), self._ledger.name, run.epoch, "open", count))
        self._barrier.when_safe(run, reply)

    def leaving(self, run: Run, key: str) -> None:
        """The effect is past the gate: from here on its outcome is unknown until the sink answers."""
        if self._notes() > max(SWEEP_MIN, 2 * self._swept):
            self._sweep()
        self._tried[key, run.epoch] += 1
        self._guards.of(run.spec.kind).leaving(run)

    def tick(self) -> None:
        """Sweep after many effects have left the state."""
        effects = len(self._ledger.state.effects)
        self._effects_peak = max(self._effects_peak, effects)
        if 2 * effects < self._effects_peak and self._notes() > SWEEP_MIN:
            self._sweep()

    def _sweep(self) -> None:
        """Drop the notes of forgotten effects, which abandoned or taken-over effects leave behind.

        The sweep runs when their number has doubled or that of the effects has halved, so its amortised cost is small.
        """
        effects = self._ledger.state.effects
        for kept in (self._tried, self._adopted, self._resends):
            for name in [name for name in kept if name[0] not in effects]:
                kept.pop(name)
        self._swept = self._notes()
        self._effects_peak = len(effects)

    def _notes(self) -> int:
        return len(self._tried) + len(self._adopted) + len(self._resends)

    def refused(self, run: Run, key: str) -> None:
        """Record that the sink certainly did not perform the last send. Earlier unknown sends stay unknown."""
        self._tried[key, run.epoch] -= 1

    def done(self, run: Run, key: str, receipt: bytes, settled: str | None, reply: Callable[[], None]) -> None:
        """Record the receipt and, for an in-doubt effect, its resolution `settled`. Reply once that is on disk."""
        self._forget(run, key)
        if settled is not None:
            self._doubt(run, key, settled)
        me = self._membership.me.name
        self._ledger.write(Receipt(key, self._ledger.stamp(), me, run.epoch, receipt))
        self._ledger.when_durable(reply)

    def skipped(self, run: Run, key: str, reply: Callable[[], None]) -> None:
        """Record that the policy skipped an in-doubt effect."""
        self._forget(run, key)
        self._doubt(run, key, "skipped")
        self._ledger.when_durable(reply)

    def deferred(self, run: Run, key: str) -> None:
        """The effect waits for its sink, perhaps beyond our lifetime. If it is certainly unsent, record that."""
        if self._is_latest(run) and self._tried[key, run.epoch] <= 0:
            self._doubt(run, key, "refused")

    def given_up(self, run: Run, key: str, *, in_doubt: bool, reply: Callable[[], None]) -> None:
        """No further try in this attempt of the handler. If nothing of it is in doubt, it was surely not done."""
        if self._is_latest(run):
            self._doubt(run, key, "open" if in_doubt or self._tried[key, run.epoch] > 0 else "refused")
        self._ledger.when_durable(reply)

    def _is_latest(self, run: Run) -> bool:
        """Whether its attempt goes on, or was the last one. Else the next one may be sending its effects by now."""
        return not run.revoked or run.is_last or self._is_ours(run, self._ledger.task(run.task).done)

    def may_have_left(self, run: Run, key: str) -> bool:
        """Whether an effect without an outcome may have happened, so that `prepare` would settle it first."""
        effect = self._ledger.state.effects.get(key)
        if effect is None or effect.intent is None or self.is_answered(key):
            return False
        if effect.doubt is None:
            is_untried = self._is_ours(run, effect.intent) and self._tried[key, run.epoch] <= 0
            return not is_untried or self._unknown_since(run) is not None
        if effect.doubt.settled == "refused":
            return not self._is_refusal_final(run, effect)
        return is_open(effect) or not (self._is_ours(run, effect.doubt) and self._is_unsent(run, key))

    def suspect(self, run: Run, key: str, sink: str, body: bytes, *, before: int) -> bool:
        """Put an effect in doubt if it is new, or was last known to be unsent before this stamp. True if that was so.

        The doubt opens a new round, in which no sender can vouch that the effect never left.
        """
        effect = self._ledger.tasks.effect(key)
        if not self._gate.is_open(run):
            return False
        if effect is None:
            self._ledger.write(Intent(key, self._ledger.stamp(), self._ledger.name, run.task, run.epoch, sink, body))
        elif effect.doubt is None or effect.doubt.stamp > before or self.resolution(key) not in ("refused", "resend"):
            return False
        self._doubt(run, key, "open", again=1)
        return True

    def allow_resend(self, run: Run, key: str) -> None:
        """Resolve a doubt as an operator's "resend" does."""
        self._doubt(run, key, "resend", again=self.resolution(key) == "refused")

    def is_sending(self, run: Run) -> bool:
        """Whether stopping the run now could leave an effect in doubt."""
        state = self._ledger.state
        effects = (state.effects[key] for key in state.effects_of(run.task))
        return run in self._gate.passing() or any(
            one.receipt is None and (one.doubt is None or one.doubt.settled == "sending") for one in effects
        )

    def has_receipt(self, key: str) -> bool:
        """Whether any sender has recorded that the effect happened."""
        effect = self._ledger.state.effects.get(key)
        return effect is not None and effect.receipt is not None

    def is_answered(self, key: str) -> bool:
        """Whether the effect has a receipt, or a resolution by an operator or a policy."""
        effect = self._ledger.state.effects.get(key)
        resolution = effect.doubt.settled if effect is not None and effect.doubt is not None else None
        return resolution in ("skipped", "posted", "resend") or (effect is not None and effect.receipt is not None)

    def opened(self, run: Run, key: str) -> None:
        """Mark the effect as waiting for an operator, since neither the sink nor a policy resolves it."""
        if not is_open(self._ledger.state.effects.get(key)):
            self._doubt(run, key, "open")

    def dismiss(self, run: Run, key: str, error: Step | None) -> None:
        """Record an effect as skipped without a health warning, because its handler is told what happened.

        The entry takes the stamp of the note with that error, so that a seal ignores both or neither.
        """
        self._forget(run, key)
        effect = self._ledger.state.effects.get(key)
        count = effect.doubt.round if effect is not None and effect.doubt is not None else 0
        me = self._membership.me.name
        stamp = self._ledger.stamp() if error is None else error.stamp
        self._ledger.write(Doubt(key, stamp, me, OPERATOR_EPOCH, "skipped", count))

    def reopen(self, run: Run, key: str, resolution: str) -> None:
        """Take back the resolution of an effect, which is then in doubt again or has this one."""
        self._doubt(run, key, resolution, again=1)

    def resolution(self, key: str) -> str:
        """How an effect without a receipt was resolved so far, or ""."""
        effect = self._ledger.tasks.effect(key)
        if effect is not None and (used := used_settlement(self._ledger, effect)):
            return used.resolution
        return effect.doubt.settled if effect is not None and effect.receipt is None and effect.doubt else ""

    def may_repeat(self, run: Run, earlier: str, key: str, sink: str, body: bytes) -> bool:
        """Whether the effect `key` is new, and has the sink and the body of an earlier one that may have happened.

        In an exact agent, either is enough.
        """
        effect = self._ledger.tasks.effect(earlier)
        if effect is None or effect.intent is None or self._ledger.tasks.effect(key) is not None:
            return False
        is_undone = self.resolution(earlier) in ("refused", "skipped", "resend")
        alike = (effect.intent.sink == sink, effect.intent.body == body)
        return not is_undone and (any(alike) if run.spec.is_exact else all(alike))

    def blocked(self, run: Run, key: str, sink: str, body: bytes) -> None:
        """List a blocked repeat as skipped. Its own key stays unused, since a later attempt may be allowed to act."""
        key += BLOCKED
        if not run.revoked and self._ledger.tasks.effect(key) is None:
            self._ledger.write(Intent(key, self._ledger.stamp(), self._ledger.name, run.task, run.epoch, sink, body))
            self._doubt(run, key, "skipped")

    def _forget(self, run: Run, key: str) -> None:
        for kept in (self._tried, self._adopted, self._resends):
            kept.pop((key, run.epoch), None)

    def _doubt(self, run: Run, key: str, settled: str, again: int = 0) -> int:
        """Write a `Doubt` in the current round, or open the next round. Forgotten effects are skipped."""
        effect = self._ledger.state.effects.get(key)
        if effect is None:
            return self._ledger.next_clock
        known = effect.doubt
        if settled == "open" and known is not None and known.settled == "refused":
            again = 1  # the refusal covered only one side of a partition
        count = current_round(effect)
        if settled in ("sending", "skipped") or self._tried[key, run.epoch] > 0:
            count = fenced_round(effect, self._ledger.task(run.task), run.epoch)
        me = self._membership.me.name
        stamp = self._ledger.stamp()
        return self._ledger.write(Doubt(key, stamp, me, run.epoch, settled, count + again))

    def _release(self, clock: int, run: Run, plan: Publish | Settle, reply: Callable[[Plan], None]) -> None:
        """Reply with `plan` once our entries below `clock` are replicated."""
        self._barrier.when_replicated(clock, run, lambda: reply(plan))


def round_of(key: str, effect: EffectState) -> str:
    """The subject of a note that holds only for the effect's current round."""
    return f"{current_round(effect)} {key}"


def used_settlement(ledger: Ledger, effect: EffectState) -> Settlement | None:
    """Return the outcome of an effect that a run has noted, if it still holds.

    A receipt holds for good, and an answer for its round. An answer without a value may have made the task fail, so it
    also ends with an operator's retry.
    """
    intent = effect.intent
    if intent is None or intent.key not in ledger.state.disputes.disputed:
        return None
    reopen = ledger.task(intent.task).reopen
    ending = note_fields(Note.SETTLED, f" {intent.key}", "")[0]
    notes = [step for step in ledger.state.steps_of(intent.task) if step.name.endswith(ending)]
    for note in sorted(notes, key=lambda step: (step.base_epoch, step.stamp, step.author), reverse=True):
        how, when, key = read_note(note)[1].split(" ", 2)
        is_retried = not note.result and reopen is not None and note.base_epoch <= reopen.epoch
        if key == intent.key and (how == RECEIPT or (int(when) == current_round(effect) and not is_retried)):
            return Settlement(how, note.result or None)
    return None


def note_on(ledger: Ledger, task: str, note: Note, subject: str) -> bytes | None:
    """The value of the task's latest note of this kind and subject."""
    found = [step for step in ledger.view_of(task).steps_of(task) if read_note(step)[:2] == (note, subject)]
    return max(found, key=lambda step: (step.stamp, step.author)).result if found else None


def is_open(effect: EffectState | None) -> bool:
    """Whether the effect is in doubt and unresolved. None is a forgotten effect, which was resolved earlier."""
    doubt = effect.doubt if effect is not None and effect.receipt is None else None
    return doubt is not None and doubt.settled == "open"

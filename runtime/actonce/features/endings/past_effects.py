"""The stored form of `Failure.effects`. It is a copy, since the failed task may be retried, resolved or forgotten."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from actonce.core.sink import SINK_PREFIX
from actonce.model.failures import PastEffect
from actonce_crdt import EffectState, parse_ref, unpack_value, without_notes

EFFECTS_MAX = 100
BYTES_MAX = 65_536
"""For names and values together. The engine writes a hook's payload inline."""


class EffectList(NamedTuple):
    """The defaults stand for a failure that was recorded without a list."""

    rows: Sequence[Sequence[Any]] = ()
    """Each has the idempotency key, the sink, whether it is in doubt, and the packed body and receipt or b""."""
    is_complete: bool = False

    def restore(self) -> list[PastEffect]:
        """The rows as a handler gets them."""
        return [
            PastEffect(
                type="effect" if sink.startswith(SINK_PREFIX) else "post",
                name=sink.removeprefix(SINK_PREFIX),
                key=key,
                in_doubt=in_doubt,
                body=unpack_value(body) if body else None,
                result=unpack_value(receipt) if receipt else None,
            )
            for key, sink, in_doubt, body, receipt in self.rows
        ]


def list_effects(effects: Iterable[EffectState], key_of: Callable[[str], str]) -> EffectList:
    """The latest that may have happened. Names get room first, then receipts, which undoing needs, and then bodies.

    `key_of` returns the idempotency key for an effect's id, since a hook asks the service by that key.
    """
    room = BYTES_MAX

    def fits(size: int) -> bool:
        nonlocal room
        if size > room:
            return False
        room -= size
        return True

    def copy(stored: bytes) -> bytes:
        packed = without_notes(stored) if parse_ref(stored) is None else b""
        return packed if fits(len(packed)) else b""

    sent = [(one.intent, one) for one in effects if one.intent is not None and outcome_of(one) != "refused"]
    sent.sort(key=lambda pair: pair[0].stamp, reverse=True)
    latest = sent[:EFFECTS_MAX]
    listed = [(intent, one) for intent, one in latest if fits(len((key_of(intent.key) + intent.sink).encode()))]
    receipts = [b"" if one.receipt is None else copy(one.receipt.receipt) for _, one in listed]
    rows = [
        [key_of(intent.key), intent.sink, outcome_of(one) != "posted", copy(intent.body), receipt]
        for (intent, one), receipt in zip(listed, receipts, strict=True)
    ]
    return EffectList(rows[::-1], is_complete=len(rows) == len(sent))


def outcome_of(effect: EffectState) -> str:
    """Return "posted", the resolution of the effect's doubt, or "" if it has neither a receipt nor a doubt."""
    if effect.receipt is not None:
        return "posted"
    return "" if effect.doubt is None else effect.doubt.settled

"""The stored form of `Failure.effects`. It is a copy, since the failed task may be retried, resolved or forgotten.

The copy in a hook's payload must be small. If it lacks anything, the hook begins with a step that reads the whole list.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from actonce.core.sink import SINK_PREFIX
from actonce.core.values.payloads import keep_only_leaves
from actonce.core.values.receipts import is_unknown, unpack_receipt
from actonce.core.values.typed import unpack_for_helper
from actonce.model.failures import PastEffect
from actonce_crdt import EffectState, parse_ref, unpack_value

EFFECTS_MAX = 100
BYTES_MAX = 65_536
"""For names and values together. The engine writes a hook's payload inline."""


class EffectList(NamedTuple):
    """The defaults stand for a failure that was recorded without a list."""

    rows: Sequence[Sequence[Any]] = ()
    """Each has the idempotency key, the sink, whether it is in doubt, and the packed body and receipt or b""."""
    is_complete: bool = False
    """Whether no row, body or receipt is missing."""

    def restore(self, *, is_legacy: bool = False) -> list[PastEffect]:
        """The rows as a handler gets them."""
        return [
            PastEffect(
                type="effect" if sink.startswith(SINK_PREFIX) else "post",
                name=sink.removeprefix(SINK_PREFIX),
                key=key,
                in_doubt=in_doubt,
                body=unpack_value(body) if body else None,
                result=_result(key, receipt, is_legacy=is_legacy),
            )
            for key, sink, in_doubt, body, receipt in self.rows
        ]


def _result(key: str, receipt: bytes, *, is_legacy: bool) -> Any:
    what = f"the result of {key!r}"
    if is_unknown(receipt):  # it raises when it is used, so that no hook cancels the booking `None`
        return unpack_receipt(receipt, Any, what=what)
    if not receipt:
        return None
    return unpack_value(receipt) if is_legacy else unpack_for_helper(receipt, None, what=what)


def plain(packed: bytes) -> bytes:
    """A packed body or receipt as a row holds it, which is without the notes on its models."""
    return packed if is_unknown(packed) else keep_only_leaves(packed)


def all_rows(effects: Mapping[str, EffectState]) -> list[list[Any]]:
    """The rows of all that may have happened, oldest first. A large body or receipt is the reference to its blob."""
    sent = [(key, one.intent, one) for key, one in effects.items() if one.intent and outcome_of(one) != "refused"]
    return [
        [key, intent.sink, outcome_of(one) != "posted", intent.body, one.receipt.receipt if one.receipt else b""]
        for key, intent, one in sorted(sent, key=lambda row: row[1].stamp)
    ]


def shortened(rows: Sequence[Sequence[Any]]) -> EffectList:
    """The latest rows, as far as they fit. Names get room first, then receipts, which undoing needs, then bodies."""
    room = BYTES_MAX
    is_complete = len(rows) <= EFFECTS_MAX

    def fits(size: int) -> bool:
        nonlocal room, is_complete
        if size > room:
            is_complete = False
            return False
        room -= size
        return True

    def copy(stored: bytes) -> bytes:
        nonlocal is_complete
        if parse_ref(stored) is not None:
            is_complete = False
            return b""
        packed = plain(stored)
        return packed if fits(len(packed)) else b""

    newest_first = [row for row in reversed(rows[-EFFECTS_MAX:]) if fits(len((row[0] + row[1]).encode()))]
    receipts = [copy(receipt) for *_, receipt in newest_first]
    listed = [
        [key, sink, in_doubt, copy(body), receipt]
        for (key, sink, in_doubt, body, _), receipt in zip(newest_first, receipts, strict=True)
    ]
    return EffectList(listed[::-1], is_complete)


def outcome_of(effect: EffectState) -> str:
    """Return "posted", the resolution of the effect's doubt, or "" if it has neither a receipt nor a doubt."""
    if effect.receipt is not None:
        return "posted"
    return "" if effect.doubt is None else effect.doubt.settled

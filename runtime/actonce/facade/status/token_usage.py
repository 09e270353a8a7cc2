"""The tokens that a task's model calls have used, by model. Read-only."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypedDict

from actonce.features.chats.usage import noted_usage
from actonce_crdt import Record, Step


class ModelUsage(TypedDict):
    """The tokens of one model. The cached ones are part of the input. `model` is null for calls that named none."""

    model: str | None
    input_tokens: int
    cached_tokens: int
    output_tokens: int


def usage_by_model(records: Iterable[Record]) -> list[ModelUsage]:
    """Sum over all attempts in a task's history. The models are in the order of their first answers."""
    rows: dict[str, ModelUsage] = {}
    for model, counts in noted_usage(record for record in records if isinstance(record, Step)):
        row = rows.setdefault(model, ModelUsage(model=model or None, input_tokens=0, cached_tokens=0, output_tokens=0))
        row["input_tokens"] += counts.input_tokens
        row["cached_tokens"] += counts.cached_tokens
        row["output_tokens"] += counts.output_tokens
    return list(rows.values())

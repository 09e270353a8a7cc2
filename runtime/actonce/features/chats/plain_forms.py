"""The forms in which a model can read a turn that has not succeeded. Each refusal leads to a plainer one. Pure."""

from __future__ import annotations

import json
import re
from itertools import groupby
from typing import Any

from actonce.features.chats.calls import Fate, ToolCall

LEFT_OUT = "(A message is left out here. These tool calls were made for it.)"
_OUTCOMES = {
    Fate.RETURNED: "This call has run to its end. Its result is left out. Do not repeat an action without checking.",
    Fate.FAILED: "This call has returned an error, which is left out. Do not repeat an action without checking.",
}
_ONE_WORD = re.compile(r"\S{1,64}")


def plainer(request: str, calls: list[ToolCall], rows: list[Any], *, refusals: int) -> tuple[str, list[Any]]:
    """Return a turn's request and rows after this many refusals. Every form says what has become of each call.

    Args:
        rows: for each call, its name, arguments, result and receipt.
    """
    bare: list[Any] = [
        [one.noted.name, one.noted.arguments, _OUTCOMES.get(one.fate, one.result), None] for one in calls
    ]
    without_reads = [row if one.noted.effects else short for one, row, short in zip(calls, rows, bare, strict=True)]
    with_ids = [f"{name}({_ids_in(arguments)}): {outcome}" for name, arguments, outcome, _ in bare]
    only_names = [f"{name}: {outcome}" for name, _, outcome, _ in bare]
    forms = [(request, rows), (request, without_reads), (request, bare)]
    forms += [("\n".join([LEFT_OUT, *lines]), []) for lines in (with_ids, only_names)]
    distinct = [form for form, _ in groupby(forms)]
    return distinct[min(refusals, len(distinct) - 1)]


def _ids_in(arguments: str) -> str:
    """Keep the arguments of one word, such as numbers and addresses. They tell one action from another."""
    kept = {name: value for name, value in json.loads(arguments).items() if _ONE_WORD.fullmatch(str(value))}
    return json.dumps(kept, ensure_ascii=False)

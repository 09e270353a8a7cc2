"""Shows a task's token usage in `actonce explain`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from actonce.cli.lines import cell


def usage_lines(facts: dict[str, Any]) -> Iterator[str]:
    """Yield a line for each model."""
    for row in facts["usage"]:
        counts = f"{row['input_tokens']:,} input ({row['cached_tokens']:,} cached), {row['output_tokens']:,} output"
        yield f"tokens   {cell(row['model'] or '(unnamed)')}: {counts}"

"""Lays out a table as text, since chat messages have no tables."""

from __future__ import annotations

from itertools import zip_longest

from rich.cells import cell_len

from actonce.channels.markdown.blocks import Block, Span

Row = list[list[Span]]

WIDTH_MAX = 60
"""Longer lines wrap on small screens, which destroys the columns."""
DIVIDER = " | "


def table_block(rows: list[Row]) -> Block:
    """Aligned columns in a code block. A table that is wide, or that code would change in meaning, is plain lines."""
    texts = [["".join(span.text for span in cell) for cell in row] for row in rows]
    spans = (span for row in rows for cell in row for span in cell)
    if max(map(len, rows)) > WIDTH_MAX or any(span.url or "s" in span.styles or "\n" in span.text for span in spans):
        return _as_lines(rows)
    widths = [max(map(cell_len, column)) for column in zip_longest(*texts, fillvalue="")]
    rule = "-+-".join("-" * width for width in widths)
    if len(rule) > WIDTH_MAX:
        return _as_lines(rows)
    header, *body = (DIVIDER.join(map(_padded, row, widths, strict=False)).rstrip() for row in texts)
    return Block([Span("\n".join([header, rule, *body]))], is_code=True)


def _padded(text: str, width: int) -> str:
    return text + " " * (width - cell_len(text))


def _as_lines(rows: list[Row]) -> Block:
    header = [[span.bold() for span in cell] for cell in rows[0]]
    spans = []
    for row in [header, *rows[1:]]:
        for column, cell in enumerate(row):
            spans += [Span(DIVIDER if column else "\n"), *cell]
    return Block(spans[1:])

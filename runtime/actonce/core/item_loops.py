"""The `for` loops and comprehensions in a file that use their variable. One that ignores it only counts rounds."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple


class ItemLoop(NamedTuple):
    """The line and column at which its body begins and ends, and the names of its variables."""

    start: tuple[int, int]
    end: tuple[int, int]
    names: list[str]


@lru_cache(maxsize=16)
def item_loops(text: str) -> list[ItemLoop]:
    """Those in this source text, the outermost first."""
    try:
        tree = ast.parse(text)
    except SyntaxError, ValueError:  # the file is no longer the one that was imported
        return []
    loops = []
    for targets, body in _loops_in(tree):
        names = _names_in(targets)
        if set(names).intersection(_names_in(body)):
            end = (body[-1].end_lineno or 0, body[-1].end_col_offset or 0)
            loops.append(ItemLoop((body[0].lineno, body[0].col_offset), end, names))
    return loops


def _loops_in(tree: ast.AST) -> Iterator[tuple[Sequence[ast.expr], Sequence[ast.expr | ast.stmt]]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.For | ast.AsyncFor):
            yield [node.target], node.body
        elif isinstance(node, ast.ListComp | ast.SetComp | ast.GeneratorExp):
            yield [one.target for one in node.generators], [node.elt]
        elif isinstance(node, ast.DictComp):
            item = [node.key] if node.value is None else [node.key, node.value]  # `{**a for a in b}` has no value
            yield [one.target for one in node.generators], item


def _names_in(nodes: Sequence[ast.AST]) -> list[str]:
    return [one.id for node in nodes for one in ast.walk(node) if isinstance(one, ast.Name) and one.id != "_"]

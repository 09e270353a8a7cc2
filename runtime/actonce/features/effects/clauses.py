"""Finds the clause that has caught an error. Python does not report that, so it is read from the function's source."""

from __future__ import annotations

import ast
import builtins
import inspect
import linecache
from collections import ChainMap
from collections.abc import Iterator, Mapping
from functools import lru_cache
from types import TracebackType
from typing import Any

_Clause = tuple[list[ast.expr], bool]
"""What an `except` clause names, or what a `with` passes to its function; and whether it ends in a bare `raise`."""


def is_caught_as(trace: TracebackType, cls: type[BaseException]) -> bool:
    """Whether the traceback's first frame stops an error of this class by naming it, and not one of its bases.

    Without the source, it is enough that the function has the class's name.
    """
    frame = trace.tb_frame
    source = "".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals))
    statements = _statements_around(source, trace.tb_lineno)
    if statements is None:
        return cls.__name__ in frame.f_code.co_names
    variables = ChainMap(dict(frame.f_locals), frame.f_globals, vars(builtins))
    for clauses in statements:
        for expressions, raises_again in clauses:
            named = [one for expression in expressions for one in _values_of(expression, variables)]
            if any(one is base for one in named for base in cls.__mro__):
                if not raises_again:
                    return any(one is cls for one in named)
                break
    return False


@lru_cache(maxsize=64)
def _statements_around(source: str, line: int) -> list[list[_Clause]] | None:
    """The clauses of each `try` and `with` whose body holds this line, from the inside out. None without a source."""
    try:
        module = ast.parse(source)
    except (SyntaxError, ValueError):
        return None
    found: list[list[_Clause]] = []
    for node in ast.walk(module):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and _holds(node.body, line):
            found.clear()
        elif isinstance(node, ast.Try | ast.TryStar) and _holds(node.body, line):
            found.append([([one.type or ast.Name("BaseException")], _raises_again(one)) for one in node.handlers])
        elif isinstance(node, ast.With) and _holds(node.body, line):
            calls = (item.context_expr for item in reversed(node.items))
            found.append([(call.args, False) for call in calls if isinstance(call, ast.Call)])
    return found[::-1] if module.body else None


def _holds(body: list[ast.stmt], line: int) -> bool:
    return body[0].lineno <= line <= (body[-1].end_lineno or 0)


def _raises_again(handler: ast.ExceptHandler) -> bool:
    last = handler.body[-1]
    return isinstance(last, ast.Raise) and last.exc is None


def _values_of(expression: ast.expr, variables: Mapping[str, Any]) -> Iterator[object]:
    """The values of names and their attributes, with tuples taken apart. It runs no code."""
    found: list[object] = []
    match expression:
        case ast.Name(id=name):
            found = [variables.get(name)]
        case ast.Attribute(value=owner, attr=name):
            found = [inspect.getattr_static(one, name, None) for one in _values_of(owner, variables)]
        case ast.Starred(value=inner):
            found = list(_values_of(inner, variables))
        case ast.Tuple(elts=items):
            found = [one for item in items for one in _values_of(item, variables)]
    for value in found:
        yield from value if type(value) is tuple else [value]

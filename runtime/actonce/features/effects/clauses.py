"""Finds out whether a function has caught an error by naming its class, or only with a catch-all.

`repeats.py` must tell `except EffectInDoubt:` and `with suppress(EffectInDoubt):` from `except Exception:`. Python does
not report which clause has caught an error. So this module parses the function's source, finds the `try` and `with`
statements around the failed line, and looks up the names in their clauses. It runs none of the user's code.
"""

from __future__ import annotations

import ast
import builtins
import inspect
import linecache
from collections import ChainMap
from collections.abc import Iterator, Mapping
from functools import lru_cache
from types import TracebackType
from typing import Any, NamedTuple


class _Clause(NamedTuple):
    """An `except` clause, or a call in a `with` statement, such as `suppress(KeyError)`."""

    expressions: list[ast.expr]
    """What the `except` names, or the arguments of the call."""
    raises_again: bool
    """Whether it ends in a bare `raise`."""


def is_caught_as(trace: TracebackType, cls: type[BaseException]) -> bool:
    """Whether the traceback's first frame stops an error of this class by naming it, and not one of its bases.

    Without the source, it is enough that the function uses the class's name. This serves the guess
    `naming_the_doubt_is_a_decision`: a clause that names the class is taken to deal with the error on purpose.
    """
    frame = trace.tb_frame
    source = "".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals))
    statements = _statements_around(source, trace.tb_lineno)
    if statements is None:
        return cls.__name__ in frame.f_code.co_names
    variables = ChainMap(dict(frame.f_locals), frame.f_globals, vars(builtins))
    for clauses in statements:
        for expressions, raises_again in clauses:
            named = [value for expression in expressions for value in _values_of(expression, variables)]
            catches_error = any(value is base for value in named for base in cls.__mro__)
            if not catches_error:
                continue
            if raises_again:
                break  # the error goes on to the next statement further out
            return any(value is cls for value in named)
    return False


@lru_cache(maxsize=64)
def _statements_around(source: str, line: int) -> list[list[_Clause]] | None:
    """The clauses of each `try` and `with` whose body holds this line, from the inside out. None without a source."""
    try:
        module = ast.parse(source)
    except (SyntaxError, ValueError):
        return None
    found: list[list[_Clause]] = []
    for node in ast.walk(module):  # it visits outer statements before inner ones
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and _holds(node.body, line):
            found.clear()  # statements around a function's definition do not catch its errors
        elif isinstance(node, ast.Try | ast.TryStar) and _holds(node.body, line):
            found.append([_except_clause(handler) for handler in node.handlers])
        elif isinstance(node, ast.With) and _holds(node.body, line):
            calls = (item.context_expr for item in reversed(node.items))
            found.append([_Clause(call.args, raises_again=False) for call in calls if isinstance(call, ast.Call)])
    return found[::-1] if module.body else None


def _holds(body: list[ast.stmt], line: int) -> bool:
    return body[0].lineno <= line <= (body[-1].end_lineno or 0)


def _except_clause(handler: ast.ExceptHandler) -> _Clause:
    caught = handler.type or ast.Name("BaseException")  # a bare `except:` has no type
    last = handler.body[-1]
    return _Clause([caught], raises_again=isinstance(last, ast.Raise) and last.exc is None)


def _values_of(expression: ast.expr, variables: Mapping[str, Any]) -> Iterator[object]:
    """The values of names and their attributes, with tuples taken apart. It runs no code."""
    found: list[object] = []
    match expression:
        case ast.Name(id=name):
            found = [variables.get(name)]
        case ast.Attribute(value=owner, attr=name):
            found = [inspect.getattr_static(value, name, None) for value in _values_of(owner, variables)]
        case ast.Starred(value=inner):
            found = list(_values_of(inner, variables))
        case ast.Tuple(elts=items):
            found = [value for item in items for value in _values_of(item, variables)]
    for value in found:
        yield from value if type(value) is tuple else [value]

"""The detector's messages. Each has the file, the line and the corrected call. Pure."""

from __future__ import annotations

import ast

from actonce.features.detector.places import ALLOWED, Place
from actonce.features.detector.uses import Use

_OTHERWISE = f"If that does no harm, add `{ALLOWED}` to the line."


def outside_step(use: Use, lines: list[Place], *, is_async: bool) -> tuple[Place, str]:
    """The line to correct, which is the innermost one that has `ctx`, and the message."""
    index = next((index for index, one in enumerate(lines) if _has_context(one)), len(lines) - 1)
    line = lines[index]
    helpers = [one.name for one in lines[:index] if one.name.isidentifier() and not one.name.startswith("__")]
    ctx = "await ctx" if is_async else "ctx"
    if use is Use.TEMPORARY:
        cure = f'Make it and use it in one function `work`, and write `{ctx}.step("work", work)`'
    elif helpers:
        cure = f"Write `{_as_step(ctx, helpers[-1], line.call())}`"
    elif use is Use.CLOCK:
        cure = f"Write `{ctx}.now()`"
    elif use is Use.RANDOM:
        cure = f"Write `{ctx}.uuid()`, or draw from `{ctx}.random()`"
    else:
        code = "it" if (call := line.call()) is None else f"`{ast.unparse(call)}`"
        cure = f'Move {code} into a function `work` that returns plain data, and write `{ctx}.step("work", work)`'
    if use not in (Use.CLOCK, Use.RANDOM):
        cure += ", or `ctx.effect` if it changes something"
    where = f" (at {lines[0]})" if index else ""
    return line, f"{line} {use.value} outside a step{where}, and a replay does that again. {cure}. {_OTHERWISE}"


def stray_write(line: Place) -> str:
    """The message for a write outside a step in production. It quotes no source, which may hold a credential."""
    return (
        f"{line} sends a request outside any step or effect, so each replay and retry sends it again. Move it into a "
        f"function, and pass that to `ctx.effect`, or to `ctx.step` if it changes nothing. {_OTHERWISE}"
    )


def lost_change(line: Place, step: str, variable: str, *, is_data: bool, is_async: bool) -> str:
    """The message for a step that changes a variable of the handler, or an object in it.

    Args:
        is_data: the change would be recorded if the step were given the object.
    """
    call = line.call()
    wait = "await " if is_async else ""
    if call is None or getattr(call.func, "attr", "") not in ("step", "effect"):
        cure = "Return the new value from a step, or keep it in the `deps` or `context` of a tool"
    elif is_data and variable not in map(ast.unparse, call.args):
        cure = f"Pass it to the function: `{wait}{ast.unparse(_with_argument(call, variable))}`"
    else:
        cure = f"Have the function return the new value as plain data: `{variable} = {wait}{ast.unparse(call)}`"
    return f"{line}: step {step!r} changes `{variable}`, and a replay loses that change. {cure}. {_OTHERWISE}"


def lost_by_tool(line: Place, tool: str, variable: str) -> str:
    """Word the message for a tool of `actonce.loop` that changes a variable of the handler, or an object in it."""
    return (
        f"{line}: tool {tool!r} changes `{variable}`, and a replay loses that change. Keep the value in "
        f"`ctx.conversation` or `ctx.memory`, or return it to the model. {_OTHERWISE}"
    )


def writes_twice(effect: str, first: Place, second: Place) -> str:
    """The message for the function of an atomic effect that writes at both of these lines."""
    return (
        f"{second}: effect {effect!r} writes again after {first}, and an error here would hide or repeat the first "
        f"write. Give each write its own effect, or declare `atomic=False`. {_OTHERWISE}"
    )


def _with_argument(call: ast.Call, variable: str) -> ast.Call:
    for function in call.args[1:2]:
        if isinstance(function, ast.Lambda):
            function.args.args.insert(len(call.args) - 2, ast.arg(variable))
    call.args.append(ast.Name(variable))
    return call


def _has_context(place: Place) -> bool:
    return any(type(one).__module__ == "actonce.engine.context" for one in place.frame.f_locals.values())


def _as_step(ctx: str, name: str, call: ast.Call | None) -> str:
    if call is None or ast.unparse(call.func).rpartition(".")[2] != name:
        return f'{ctx}.step("{name}", {name}, ...)'
    return f'{ctx}.step("{name}", {", ".join(map(ast.unparse, [call.func, *call.args, *call.keywords]))})'

"""The rule that each tool is declared either as a read or as an effect. It is the same for every adapter.

A tool that is running when its replica dies runs again. That is right for a search, and wrong for a refund. Only the
program knows which of the two a tool is, so an adapter refuses a tool of which the program has said nothing.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from functools import partial

from actonce import ConfigError, idempotency_key
from actonce.integrations.effects import is_effect


def names_of_reads(reads: object) -> frozenset[str]:
    """Return the names in the option `reads=`. Raises `ConfigError`."""
    if not isinstance(reads, Collection) or isinstance(reads, str) or not all(isinstance(name, str) for name in reads):
        raise ConfigError('tools are declared in lists of names, as in reads=["search"]')
    return frozenset(reads)


def needs_no_entry(function: object, own_modules: Iterable[str]) -> bool:
    """Whether a tool with this function needs no entry in `reads=`: it has `@effect`, or is the framework's own.

    Args:
        own_modules: the modules and packages whose tools the framework brings along for its own work.
    """
    while isinstance(function, partial):
        function = function.func
    module = getattr(function, "__module__", None)
    return is_effect(function) or any(f"{module}.".startswith(f"{own}.") for own in own_modules)


def check_declared(unmarked: Iterable[str], reads: Collection[str], *, option_of: str, cure: str = "") -> None:
    """Raise `ConfigError` unless `reads` names each of these tools.

    Args:
        option_of: the function or class that takes `reads=`.
        cure: says how to declare a tool that acts and has no function of the program's own.
    """
    undeclared = sorted(set(unmarked).difference(reads))
    if not undeclared or _is_in_effect():
        return
    all_reads = json.dumps(sorted({*reads, *undeclared}), ensure_ascii=False)
    raise ConfigError(
        f"each tool is either an effect or a read, but nothing says so for {', '.join(map(repr, undeclared))}. "
        f"Put @effect on each that sends, pays or books{cure}. "
        f"Name the others, which are safe to repeat after a crash, in {option_of}: reads={all_reads}"
    )


def _is_in_effect() -> bool:
    """An effect is not repeated, and so neither are the tools of an agent that it runs."""
    try:
        idempotency_key()
    except ConfigError:
        return False
    return True

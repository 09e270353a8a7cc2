"""Reads the note of changed arguments that release 0.4.0 wrote. It is a list of rows, each with these fields:

- The path of a container.
- The key or field; for a list, the index from which it was replaced.
- The digest of the value before the call; for a list or set, its length.
- The digest of the value after the call.
- The new items, or the one new value, or none if it was deleted. None if that could not be stored.
- The index and the former path of each new item that was in the arguments before.

Later releases put their whole note into a last row without a path, which `features/changes/arguments.py` reads. While
0.4.0 was in the mesh, they wrote the rows above before it, too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Any

from actonce.features.changes.encoding import Unstorable
from actonce.features.changes.snapshots import Change, Snapshot
from actonce.features.replay.identity import field_names, of_value


def _state(target: Any, content: Any, key: Any) -> bytes | int:
    if key is None or isinstance(target, list):
        return len(content)
    return of_value([key in content, type(content.get(key)).__name__, content.get(key)])


def _after(target: Any, key: Any) -> bytes | int:
    if key is None:
        return of_value(list(target) if isinstance(target, deque) else target)
    return (
        of_value([len(target), target[key:]])
        if isinstance(target, list)
        else _state(target, public_content(target), key)
    )


def load(before: Snapshot, rows: list[Any]) -> Iterator[tuple[Change, bool]]:
    """Yield the changes that are still to be made, each with whether its place holds what it held in the first run.

    Raises:
        Unstorable: one of them was not stored.
    """
    for path, key, state, after, items, moved in rows:
        target = _find(before, path)
        if target is None or before.is_shared(target) or _after(target, key) == after:
            continue
        first, last = (_state(target, one, key) for one in (before.layers.content(target), public_content(target)))
        is_between = all(isinstance(one, int) for one in (state, first, last)) and first < state < last
        if state not in (first, last) and not is_between:
            yield Change(target, "set"), False
            continue
        if items is None or any(_find(before, former) is None for _, former in moved):
            raise Unstorable(
                "an earlier release could not store them: return the value from the step, and add it after"
            )
        for index, former in moved:
            items[index] = _find(before, former)
        yield from ((one, True) for one in _changes(target, key, items))


def _changes(target: Any, key: Any, items: list[Any]) -> list[Change]:
    if isinstance(target, set):
        return [*(Change(target, "delete", one) for one in target), *(Change(target, "set", one) for one in items)]
    if isinstance(target, list | deque):
        return [Change(target, "replace", key or 0, items)]
    return [Change(target, "set" if items else "delete", key, *items)]


def _find(before: Snapshot, path: str) -> Any:
    """The container at a path such as "0/'items'/3", if it is looked into."""
    root, _, rest = path.partition("/")
    value = before.layers.roots.get(root)
    while rest and (content := before.layers.content(value)) is not None:
        items = content.items() if isinstance(content, dict) else enumerate(content)
        key, value = next(((key, one) for key, one in items if f"{rest}/".startswith(f"{key!a}/")), (None, None))
        rest = rest[len(ascii(key)) + 1 :]
    return value if before.holds(value) else None


def public_content(value: Any) -> Any:
    """A collection itself, the fields of a model that are not private, or the attributes of any other object."""
    if isinstance(value, dict | list | tuple | set | deque):
        return value
    names = field_names(value)
    if names is None:
        return getattr(value, "__dict__", {})
    return {name: getattr(value, name, None) for name in names if name[0] != "_"}

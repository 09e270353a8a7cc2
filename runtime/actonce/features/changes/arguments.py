"""What the function of a step or an effect changes in its arguments, for a rerun that skips the function."""

from __future__ import annotations

import inspect
import re
import zlib
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from itertools import compress
from operator import not_
from types import MethodType
from typing import Any, Protocol

from actonce.features.changes import version_4
from actonce.features.changes.encoding import Unstorable
from actonce.features.changes.objects import ABSENT, COLLECTIONS, GENERATORS, Kind, attributes_of, is_inert, kind_of
from actonce.features.changes.sharing import Shared
from actonce.features.changes.snapshots import SELF, Change, Snapshot
from actonce.model.run import Run
from actonce_crdt import pack_value, unpack_value

BYTES_MAX = 96 * 1024
"""Of a note."""
CHANGES_VERSION = 5
"""From this mesh version on, no replica needs the rows of `version_4`."""
CURE = "return the value from the step, and add it after"
GENERATOR = (
    "it is given a generator that an earlier step has had, and a rerun would begin that again: "
    "pass a cursor or a page number instead"
)

_NO_NAMES: Mapping[str, Any] = {}
_FRESH = re.compile(r"\d:\d\d|\d{4}-\d\d-\d\d|^\d{10}|\.\d{6}|[0-9a-f]{12}")
"""A time of day, a date, a reading of a clock or a random id."""


class Changes(Protocol):
    """Watches the objects that one call may change. See `Arguments`."""

    def changes(self) -> bytes: ...

    def restore(self, packed: bytes, *, has_moved: bool) -> str: ...


effect_changes: ContextVar[Callable[[Iterable[object]], Changes] | None] = ContextVar("actonce_changes", default=None)
"""Set by an adapter inside a step. It gets the arguments of an effect there, and watches the state of the agent run."""


class Recorder:
    """Watches the arguments of the calls of one attempt, in the process in which its handler runs.

    Args:
        warn: gets what would stop a rerun.
    """

    def __init__(self, run: Run, *, mesh_version: Callable[[], int], warn: Callable[[str], None]) -> None:
        self.mesh_version = mesh_version
        self.warn = warn
        self.generators: dict[object, bool] = {}
        """Those that a call has had, and whether a skipped one has."""
        self._run = run
        self._shared: dict[int, Shared] = {}

    def watch(
        self, name: str, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> Arguments | None:
        """Copy the arguments of a call. None if nothing can change them."""
        while isinstance(fn, partial):
            args = (*fn.args, *args)
            kwargs = {**fn.keywords, **kwargs}
            fn = fn.func
        owner = getattr(fn, "__self__", None)
        given = {SELF: owner} if isinstance(fn, MethodType) or isinstance(owner, GENERATORS) else {}
        given.update(zip(map(str, range(len(args))), args, strict=True), **kwargs)
        roots = dict(compress(given.items(), map(not_, map(is_inert, map(type, given.values())))))
        if not roots:
            return None
        names = getattr(fn, "__globals__", _NO_NAMES)
        if id(names) not in self._shared:
            self._shared[id(names)] = Shared(self._run, self._run.spec.handler, names=names)
        return Arguments(self, name, fn, Snapshot(roots, self._shared[id(names)], is_state=False))


class Arguments:
    """Those of one call, as they were before it."""

    def __init__(self, recorder: Recorder, name: str, fn: Callable[..., Any], before: Snapshot) -> None:
        self.before = before
        self.restored: list[object] = []
        """The containers that `restore` has changed."""
        self._recorder = recorder
        self._name = name
        self._fn = fn
        self._generators: list[object] = []
        if not before.layers.classes.isdisjoint(GENERATORS):
            found = (one for one in before.layers.seen.values() if type(one) in GENERATORS)
            self._generators = [one for one in found if not before.is_shared(one)]

    # A call that runs

    def obstacle(self) -> str:
        """Why the function must not be called; "" if it may."""
        known = self._recorder.generators
        for generator in self._generators:
            if known.get(generator):
                return GENERATOR
            if generator in known:
                self._warn(GENERATOR)
        return ""

    def changes(self) -> bytes:
        """The note of what the function has done to them; empty for nothing."""
        changes = self.before.changes()
        if not changes and not self._generators:
            return b""
        for generator in self._generators:
            self._recorder.generators.setdefault(generator, False)
        note = self._dump(changes)
        if "lost" in note:
            self._warn(note["lost"])
        is_mixed = self._recorder.mesh_version() < CHANGES_VERSION
        rows = version_4.rows(self.before, changes, BYTES_MAX - len(pack_value(note))) if is_mixed else []
        return pack_value([*rows, version_4.hidden(note)])

    def _dump(self, changes: list[Change]) -> dict[str, Any]:
        try:
            text = self.before.dump(changes, _mark)
            stored = text if len(text) <= BYTES_MAX // 3 else zlib.compress(text.encode())
            if len(stored) > BYTES_MAX:
                raise Unstorable(f"its changes to its arguments take over {BYTES_MAX >> 10} KiB")
        except Unstorable as error:
            roots = {self.before.layers.node(one.target).way()[0].key for one in changes}
            return {"lost": f"{self._with_parameter(str(error))}: {CURE}", "roots": sorted(roots)}
        return {"changes": stored}

    def _with_parameter(self, text: str) -> str:
        """A root is named by its position, since a signature is slow to read."""
        position = re.match(r"\d+", text)
        if position is None:
            return text
        name = f"argument {int(position[0]) + 1}"
        with suppress(ValueError, TypeError, IndexError):
            name = list(inspect.signature(self._fn).parameters)[int(position[0])]
        return name + text[position.end() :]

    def _warn(self, reason: str) -> None:
        self._recorder.warn(cannot_repeat(self._name, reason))

    # A call that is skipped

    def restore(self, packed: bytes, *, has_moved: bool) -> str:
        """Make these `changes` again. Returns why that is not possible, or "".

        Args:
            has_moved: see `Operation.has_moved`. That explains another state of `self` better than other tasks do.
        """
        self._recorder.generators.update(dict.fromkeys(self._generators, True))
        try:
            for change, fits in self._load(unpack_value(packed)):
                if fits:
                    change.apply()
                    self.restored.append(change.target)
                elif has_moved or self.before.layers.node(change.target).way()[0].key != SELF:
                    raise LookupError("they hold other values than before")
        except Unstorable as error:
            return str(error)
        except (LookupError, ValueError, AttributeError, TypeError) as error:
            return f"the recorded changes to its arguments no longer fit, because {error}: {CURE}"
        return ""

    def _load(self, rows: list[Any]) -> list[tuple[Change, bool]]:
        """The changes that are still to be made, each with whether its place holds what it held in the first run."""
        before = self.before
        note = version_4.revealed(rows)
        if note is None:
            return list(version_4.load(before, rows))
        if "lost" in note:
            roots = before.layers.roots
            if any(root in roots and not before.is_shared(roots[root]) for root in note["roots"]):
                raise Unstorable(note["lost"])
            return []
        stored = note["changes"]
        changes = before.load(stored if isinstance(stored, str) else zlib.decompress(stored).decode())
        checked = [(one, self._fits(one)) for one in changes]
        return [(one, fits) for one, fits in checked if fits or not _is_made(one)]

    def _fits(self, change: Change) -> bool:
        """A parallel step may have changed the place since the copy."""
        target, action, key, _, mark = change
        old = self.before.layers.content(target)
        if old is None:
            raise LookupError(f"a {type(target).__name__} is not looked into")
        if action in ("append", "replace"):
            return bool(min(len(old), len(target)) <= mark <= max(len(old), len(target)))
        if mark is None or action == "table" or isinstance(target, set):
            return True
        return mark in (_mark(old.get(key, ABSENT)), _mark(_value_at(target, key)))


def cannot_repeat(step: str, reason: str) -> str:
    """The message for an obstacle or for lost changes."""
    return f"a rerun cannot repeat what step {step!r} does to its arguments, since {reason}"


def _mark(value: Any) -> int | None:
    """Tells a value from another one. None for an object, and for what differs in every run."""
    kind = kind_of(value)
    if kind in COLLECTIONS:
        return len(value)
    if value is ABSENT:
        return -1
    if kind is not Kind.VALUE:
        return None
    text = hex(value) if type(value) is int and value.bit_length() > 64 else str(value)
    return None if _FRESH.search(text) else zlib.crc32(text.encode(errors="replace"))


def _value_at(target: Any, key: Any) -> Any:
    return (target if isinstance(target, dict) else attributes_of(target)).get(key, ABSENT)


def _is_made(change: Change) -> bool:
    """Whether the place has the change already, as in an object that has outlived the first run."""
    target, action, key, value, _ = change
    if action in ("append", "replace"):
        return bool(list(target)[key:] == value)
    return _value_at(target, key) is ABSENT if action == "delete" else bool(_value_at(target, key) == value)

"""Declarations of merge functions, which resolve concurrent writes to memory."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, TypeVar

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.naming import check_name

Function = TypeVar("Function", bound=Callable[..., Any])
PATTERN_CHARS_MAX = 200


@dataclass(frozen=True, slots=True)
class Merge:
    """A function that gets the concurrent values of a register, and returns the one that replaces them."""

    name: str
    pattern: str
    function: Callable[..., Any]

    @property
    def kind(self) -> str:
        """The kind of its tasks, one for each conflict."""
        return f"merge:{self.name}"

    def takes(self, name: str) -> bool:
        """Whether the merge applies to this name in memory. Those of conversations start with a control character."""
        return name >= " " and fnmatchcase(name, self.pattern)


class MergeDeclarations:
    """The part of an `Agent` that declares merges."""

    __slots__ = ()
    if TYPE_CHECKING:
        tasks: dict[str, Any]
        merges: dict[str, Merge]

        def _task(self, *options: Any, **more: Any) -> Callable[[Function], Function]: ...

    def merge(
        self,
        pattern: str,
        *,
        name: str | None = None,
        retries: int = 3,
        retry_for: Duration | None = None,
        timeout: Duration | None = "1m",
        placement: str = "spread",
        stand_in_after: Duration | None = None,
        guard: str | None = None,
    ) -> Callable[[Function], Function]:
        """Call the decorated `merge(ctx, conflict)` once for each conflict in registers whose name fits `pattern`.

        A conflict is two or more different values of a register, or of a map field, whose writers had not seen each
        other's writes: see `Conflict`. The function's result replaces only the values that it was given; a value
        written meanwhile stays beside it, as the next conflict. The function may be async, or sync and run in a worker
        thread. Each merge is an ordinary task, named after the location and the conflicting writes: one replica claims
        it, a survivor runs it again, and its result is applied once, with the task's outcome.

        Not guaranteed: that it runs only once if replicas are partitioned for longer than the failover timeout, or have
        read different subsets of the writes. The two merged values are then a new conflict, which is merged in turn. Of
        three values, the function may also get two first, and then its own result with the third. So its result should
        not depend on how the values are ordered or grouped. See `examples/recipes/merge_function.py`.

        Args:
            pattern: an `fnmatch` pattern such as "mood" or "profile/*". If several match, the first declared applies.
            name: the merge's name; the function's name by default. Its tasks have the kind "merge:NAME".
            retries, retry_for, timeout, placement, stand_in_after, guard: as for `task`, but not "local". When the last
                attempt fails, the conflict stays as it is, and the task is listed by `actonce dead list`.
        """
        if type(pattern) is not str or not pattern.isprintable() or not 0 < len(pattern) <= PATTERN_CHARS_MAX:
            raise ConfigError(f"merge {pattern!r}: use a pattern of names in memory, such as 'mood' or 'profile/*'")
        if placement == "local":
            raise ConfigError("placement='local': nobody receives a conflict; use 'spread' or 'primary'")

        def register(function: Function) -> Function:
            named = getattr(function, "__name__", repr(function)) if name is None else name
            check_name("a merge", named)
            made = Merge(named, pattern, function)
            for other in self.merges.values():
                if named == other.name or pattern == other.pattern:
                    what = f"merge {named!r}" if named == other.name else f"a merge of {pattern!r}"
                    raise ConfigError(f"{what} is declared twice: give one of them another name and pattern")
            self._task(
                kind=made.kind,
                retries=retries,
                retry_for=retry_for,
                timeout=timeout,
                on_doubt=None,
                on_changed="adapt",
                placement=placement,
                stand_in_after=stand_in_after,
                guard=guard,
                merge=made,
            )(function)
            self.merges[named] = made
            return function

        return register

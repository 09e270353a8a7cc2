"""Counts Python calls, and charges each call of a library to the code that it was made for."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import NamedTuple


class Function(NamedTuple):
    owner: str
    module: str
    name: str


class Calls:
    """As in cProfile, each resumption of a generator or coroutine is a call."""

    def __init__(self, owners: Mapping[Path, str]) -> None:
        """`owners` names the owner of each folder's code. The first match counts, and all other code is a library."""
        self._owners = owners
        self._modules: dict[str, tuple[str, str] | None] = {}
        self._counts: Counter[tuple[str, str, bool]] = Counter()

    @contextmanager
    def counting(self) -> Iterator[None]:
        earlier = sys.gettrace()
        sys.settrace(self._count)
        try:
            yield
        finally:
            sys.settrace(earlier)

    def own(self) -> Counter[Function]:
        """Return how often each owned function was called."""
        return self._by_function(is_own=True)

    def of_libraries(self) -> Counter[Function]:
        """Return the calls in libraries, by the nearest owned function on their stack."""
        return self._by_function(is_own=False)

    def _by_function(self, *, is_own: bool) -> Counter[Function]:
        found: Counter[Function] = Counter()
        for (file, name, own), count in self._counts.items():
            if own == is_own and (module := self._modules[file]):
                found[Function(*module, name)] = count
        return found

    def _count(self, called: FrameType, event: str, argument: object) -> None:
        frame: FrameType | None = called
        while frame is not None:
            code = frame.f_code
            if code.co_filename not in self._modules:
                self._modules[code.co_filename] = self._module(Path(code.co_filename))
            if self._modules[code.co_filename]:
                self._counts[code.co_filename, code.co_qualname, frame is called] += 1
                return
            frame = frame.f_back

    def _module(self, file: Path) -> tuple[str, str] | None:
        for folder, owner in self._owners.items():
            if file.is_relative_to(folder):
                return owner, str(file.relative_to(folder.parent))
        return None

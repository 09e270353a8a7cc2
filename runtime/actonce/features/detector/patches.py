"""The switch for patches of libraries that only serve a warning.

`actonce dev`, the test harness and the simulator turn it on for their whole process. Production never does.
"""

from collections.abc import Callable
from functools import cache


class WarningPatches:
    """Holds patches back until they are allowed. Threads that race may apply a patch twice, and never lose one."""

    def __init__(self) -> None:
        self.are_allowed = False
        self._patches: list[Callable[[], None]] = []

    def allow(self) -> None:
        """Apply the patches that were added so far, and later ones as they are added."""
        self.are_allowed = True
        for patch in self._patches:
            patch()

    def add(self, patch: Callable[[], None]) -> None:
        """Call `patch` once, as soon as patches are allowed."""
        self._patches.append(cache(patch))
        if self.are_allowed:
            self.allow()


warning_patches = WarningPatches()

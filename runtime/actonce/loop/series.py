"""Keeps apart the calls of `run_turn` in one task, so that none takes the records of another in a replay.

The first call that is no aside has the records of earlier releases, which allowed only one call. Any other begins with
a step that draws a name for its records. A replay finds that step as it finds any other: by its input and its place.
"""

from dataclasses import dataclass, field
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from actonce import ConfigError, Context, Step
from actonce.loop.history import EarlierCalls

NAME_CHARS = 12
FIRST, LATER = 0, -1
"""The numbers of the calls among a task's agent runs. The adapters count theirs from 1."""

NOT_ALONE = (
    "a call of run_turn with tools cannot run beside another call, nor around one. "
    "Await one after the other, or give each a task with ctx.spawn"
)
NO_ORDER = (
    "several calls of run_turn must be awaited by the handler itself, since a replay tells them apart by their order. "
    "For calls in asyncio.gather, wait_for or a task group, pass aside=True"
)


class Names(NamedTuple):
    """Names the records and events of one call."""

    prefix: str
    """Empty for the first call."""
    mark: Any = None
    """For the first call's first step. A replay learns from it whether another call has come first this time."""

    def step(self, name: str, number: int) -> Step:
        """Return the step for the model's message with this number."""
        step = Step(name, key=f"{self.prefix}{number}")
        if number == 0:
            step._debt = self.mark
        return step


@dataclass(slots=True)
class Series:
    """The calls of one attempt. It must not refer to the context, which would then never be freed."""

    earlier: EarlierCalls = field(default_factory=EarlierCalls)
    has_called_tools: bool = False
    _running: int = 0
    _has_running_tools: bool = False
    _is_in_order: bool = True
    _has_first: bool = False

    def begin(self, ctx: Context, *, has_tools: bool, is_aside: bool) -> None:
        """Admit a call, which must then call `end`. Raises `ConfigError`."""
        # A replay skips a finished tool, and all that the task has done meanwhile counts as that tool's work.
        if self._running and (has_tools or self._has_running_tools):
            raise ConfigError(NOT_ALONE)
        if not is_aside:
            self._is_in_order = self._is_in_order and ctx.in_main_flow
            if self._has_first and not self._is_in_order:
                raise ConfigError(NO_ORDER)
        self._running += 1
        self._has_running_tools = has_tools

    def end(self) -> None:
        """Note that a call has returned or raised."""
        self._running -= 1

    async def name(self, ctx: Context, text: str, *, purpose: object, is_aside: bool) -> Names:
        """Name the records of a call.

        Args:
            text: its message.
            purpose: tells it from other calls with that message.

        Raises:
            StepsChanged: the calls come in another order than they did, as in a loop over a set.
        """
        if not is_aside:
            if not self._has_first:
                self._has_first = True
                return Names("", ctx._numbering.ordered(FIRST, ("run_turn", text)))
            ctx._numbering.ordered(LATER, ("run_turn", text))
        return Names(await ctx.step("turn", _draw_prefix, ctx, text, purpose))


async def _draw_prefix(ctx: Context, text: str, purpose: object) -> str:
    """Return a new prefix. The other arguments only identify the step."""
    return f"{(await ctx.uuid()).hex[-NAME_CHARS:]}-"


_series: WeakKeyDictionary[Context, Series] = WeakKeyDictionary()


def series_of(ctx: Context) -> Series:
    """Return the calls of this attempt."""
    return _series.setdefault(ctx, Series())

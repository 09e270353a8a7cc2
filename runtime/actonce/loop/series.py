"""Keeps apart the calls of `run_turn` in one task, so that none takes the records of another in a replay.

The first call that is no aside has records without a name, as if it were the only call. Any other begins with
a step that draws a name for its records. A replay finds that step as it finds any other: by its input and its place.

The first call takes its records whatever its prompt is, so that it survives a deploy. It may thus take those of another
call. To notice that, each call marks its first step with a digest of its message and purpose.
"""

from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from actonce import ConfigError, Context, Step
from actonce.engine.handler import adapter_api
from actonce.features.replay.omissions import OWED_PLACE
from actonce.features.replay.records import MAIN, Debt, Seat
from actonce.loop.history import EarlierCalls, FailedCall

NAME_CHARS = 12
FIRST, LATER = 0, -1
"""The numbers of the calls among a task's agent runs. The adapters count theirs from 1."""
FIRST_PLACE, ASIDE_PLACE = "first turn", "aside"
"""The places of the marks. Any other call has `OWED_PLACE`, so that no replay ends without it."""
MODEL_STEP, NATIVE_STEP = "model", "model response"

NOT_ALONE = (
    "a call of run_turn with tools cannot run beside another call, nor around one. "
    "Await one after the other, or give each a task with ctx.spawn"
)
NO_ORDER = (
    "several calls of run_turn must be awaited by the handler itself, since a replay tells them apart by their order. "
    "For calls in asyncio.gather, wait_for or a task group, pass aside=True"
)
MISTAKEN = (
    "the first call of run_turn has the records of another call: keep the calls in the same order, "
    "and after a deploy roll back or use ctx.patched"
)


class Purpose(NamedTuple):
    """Tells a call from others with the same message."""

    prompt: str
    model: str
    tools: list[str]
    """Only their names. The descriptions of an optional MCP server's tools differ between runs."""
    answer_schema: dict[str, Any] | None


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
    failed: list[FailedCall] = field(default_factory=list)
    has_called_tools: bool = False
    tools_used_by_first: set[str] = field(default_factory=set)
    """The tools that have returned a result to the first call, also from its records."""
    _running: int = 0
    _has_running_tools: bool = False
    _is_in_order: bool = True
    _has_first: bool = False
    _tools_of_first: list[str] = field(default_factory=list)
    _replaced: bytes = b""
    """The digest that the first call's records state, if it has taken them with another one."""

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

    async def name(self, ctx: Context, text: str, *, purpose: Purpose, is_aside: bool) -> Names:
        """Name the records of a call with this message.

        Raises:
            StepsChanged: the calls come in another order than they did, as in a loop over a set or after a deploy.
        """
        digest = blake2b(ascii((text, *purpose)).encode(), digest_size=8).digest()
        if not (is_aside or self._has_first):
            self._has_first = True
            self._tools_of_first = purpose.tools
            by_text = adapter_api.numbering(ctx).ordered(FIRST, ("run_turn", text))
            if adapter_api.numbering(ctx).past.seats:
                await self._check_first(ctx, digest)
            return Names("", Debt(seats=(*by_text.seats, _seat(FIRST_PLACE, digest))))
        if not is_aside:
            adapter_api.numbering(ctx).ordered(LATER, ("run_turn", text))
        self._check_later(ctx, digest, purpose.tools)
        step = Step("turn")
        step._debt = Debt(seats=(_seat(ASIDE_PLACE if is_aside else OWED_PLACE, digest),))
        return Names(await ctx.step(step, _draw_prefix, ctx, text, tuple(purpose)))

    async def _check_first(self, ctx: Context, digest: bytes) -> None:
        """Stop if the first call is one that was recorded as a later call, and would get the answers of another."""
        stated = _recorded_digests(ctx, FIRST_PLACE)
        if not stated or digest in stated:
            return
        first_steps = [Names("").step(name, 0) for name in (MODEL_STEP, NATIVE_STEP)]
        if any([await ctx.has_step(step) for step in first_steps]):
            self._replaced = stated[0]
            if digest in _recorded_digests(ctx, OWED_PLACE, ASIDE_PLACE):
                adapter_api.numbering(ctx).stop(MISTAKEN)

    def _check_later(self, ctx: Context, digest: bytes, tools: list[str]) -> None:
        """Stop if a call without a record is the one whose records the first call has taken."""
        # This sign also holds after a new prompt, and for records that have no mark.
        foreign_tools = self.tools_used_by_first.difference(self._tools_of_first)
        has_foreign_tool = not foreign_tools.isdisjoint(tools) and not adapter_api.numbering(ctx).past.is_cleared
        was_first = digest == self._replaced or has_foreign_tool
        if was_first and digest not in _recorded_digests(ctx, OWED_PLACE, ASIDE_PLACE):
            adapter_api.numbering(ctx).stop(MISTAKEN)


def _seat(place: str, digest: bytes) -> Seat:
    return Seat(place, 0, (digest,), MAIN, 0)


def _recorded_digests(ctx: Context, *places: str) -> list[bytes]:
    """Return those of the calls of earlier runs, unless an operator has accepted the differences since."""
    past_seats = adapter_api.numbering(ctx).past.seats
    return [seat.digests[0] for seat, is_binding in past_seats if is_binding and seat.place in places]


async def _draw_prefix(ctx: Context, text: str, purpose: object) -> str:
    """Return a new prefix. The other arguments only identify the step."""
    return f"{(await ctx.uuid()).hex[-NAME_CHARS:]}-"


_series: WeakKeyDictionary[Context, Series] = WeakKeyDictionary()


def series_of(ctx: Context) -> Series:
    """Return the calls of this attempt."""
    return _series.setdefault(ctx, Series())

"""The ground truth about the functions of `ctx.effect`: each call, and how it ended.

A function goes on after its process is killed, like a request that the service has received. So its result is known
here, although no replica has it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto

from actonce.core.errors import GateClosed, PayloadInvalid, PayloadTooLarge, SinkRefused
from actonce.core.on_doubt import OnDoubt
from actonce.core.sink import SINK_PREFIX, Sink, SinkProperties, declared_lookup_lag_s
from actonce.features.effects.api import Request
from actonce.features.effects.doubts import RESULT_BYTES_MAX
from actonce.features.effects.function_sink import Failure
from actonce.sim.world import SimWorld


def lags_as_declared(sink: Sink, key: str) -> bool:
    """A simulated service lags only if its sink or effect says so. A run is too short for the assumed 15 minutes."""
    return declared_lookup_lag_s(sink) is not None


class CallState(Enum):
    """What is known of a call."""

    RUNNING = auto()
    RETURNED = auto()
    REFUSED = auto()
    UNKNOWN = auto()
    """It was cancelled, or raised an error that proves no refusal. Only the function knows whether it had acted."""


@dataclass(slots=True, eq=False)
class FunctionCall:
    """One call of an effect's function."""

    at: float
    world: SimWorld
    properties: SinkProperties
    on_doubt: OnDoubt
    state: CallState = CallState.RUNNING
    result: bytes | None = None
    """Packed, or None if no operator could supply it."""


class FunctionCalls:
    """Records the calls of all processes."""

    def __init__(self) -> None:
        self.by_key: dict[str, list[FunctionCall]] = {}

    async def record_function(self, world: SimWorld, request: Request) -> object:
        """Make a request, and record it unless it is a post, which the feed records."""
        is_function = request.sink_name.startswith(SINK_PREFIX)
        return await (self.record(world, request) if is_function else request.publish(request.gate))

    async def record(self, world: SimWorld, request: Request) -> object:
        """Make a request, and record how it ends if it passes its gate."""
        call = FunctionCall(world.loop.time(), world, SinkProperties.of(request.sink), request.on_doubt)

        def leave() -> None:
            request.gate()
            if call not in (calls := self.by_key.setdefault(request.key, [])):  # a sink may ask more than once
                calls.append(call)

        try:
            outcome = await request.publish(leave)
        except BaseException as error:
            call.state = CallState.REFUSED if isinstance(error, SinkRefused | GateClosed) else CallState.UNKNOWN
            raise
        if isinstance(outcome, Failure):
            call.state = CallState.REFUSED
        else:
            call.state = CallState.RETURNED
            with suppress(PayloadInvalid, PayloadTooLarge):
                packed = request.pack_receipt(outcome)
                call.result = packed if len(packed) <= RESULT_BYTES_MAX else None
        return outcome

    def forget_unknown(self, key: str) -> None:
        """Drop the calls without a clear outcome, once a test or a lookup has allowed another."""
        self.by_key[key] = [call for call in self.by_key.get(key, ()) if call.state is not CallState.UNKNOWN]

    def true_answer(self, key: str) -> tuple[str | None, bytes | None]:
        """Return an operator's answer and result for an action. The answer is None if the truth is not known."""
        calls = self.by_key.get(key, ())
        for call in calls:
            if call.state is CallState.RETURNED:
                return "posted", call.result
        return "resend" if all(call.state is CallState.REFUSED for call in calls) else None, None

    def doubled(self) -> Iterator[tuple[str, FunctionCall, FunctionCall]]:
        """Yield the key and both calls for each function that returned again, unless its service deduplicated that."""
        for key, calls in self.by_key.items():
            returned = (call for call in calls if call.state is CallState.RETURNED)
            earlier = next(returned, None)
            for call in returned:
                if earlier is not None and call.at - earlier.at >= call.properties.dedupe_window_s:
                    yield key, earlier, call
                    earlier = call

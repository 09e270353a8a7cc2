"""The handler side of `ctx.take_messages`: one step that waits for quiet, and records the payloads."""

from __future__ import annotations

from collections.abc import Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any

import anyio

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid
from actonce.core.values.typed import unpack_typed
from actonce.features.conversations.api import MessageServices, message_kind
from actonce.features.conversations.taking import TAKE
from actonce.features.steps.api import StepRunner, inside
from actonce.features.steps.calls import Call
from actonce.features.steps.options import Step
from actonce.features.steps.recorded import MESSAGES
from actonce.model.conversations import read_quiet_s
from actonce_crdt import value_size

LIMIT_MAX = 100
BATCH_BYTES_MAX = 16 << 20
"""Of the payloads in one step, whose result may have twice as much."""
QUIET_S_MIN = 0.001
POLL_S = 0.25
"""A wait for quiet notices this late that its limit is reached."""
QUIET_WINDOWS_MAX = 5
"""Messages that never stop coming are taken after this many windows."""


def take_messages(
    services: MessageServices, steps: StepRunner, *, quiet: Duration, limit: int, same: str | None, key: object
) -> Coroutine[Any, Any, list[Any]]:
    """See `Context.take_messages`."""
    run = steps.run
    if (kind := message_kind(run)) != run.spec.kind:
        raise ConfigError(f"{TAKE} is for the handler of {kind!r}, whose result the messages get, not for {run.task!r}")
    if enclosing := inside.get():
        raise ConfigError(f"{TAKE} is called inside step {enclosing!r}: take messages between steps")
    if type(limit) is not int or not 1 <= limit <= LIMIT_MAX:
        raise ConfigError(f"limit={limit!r}: use a whole number from 1 to {LIMIT_MAX}")
    batch = _Batch(services, steps, quiet_s=read_quiet_s("quiet", quiet), limit=limit, same=same)

    async def collect() -> Any:
        return await batch.collect(step)

    async def perform() -> list[Any]:
        try:
            return [batch.restore(packed) for _, packed in await steps.perform(step)]
        except BaseException:
            run.unseen_steps |= {step.label}
            raise
        finally:
            services.tell(partial(services.taking.reserve, run, step.label, ()))

    step = steps.declare(Step(TAKE, key=key), collect, (), {})
    return perform()


@dataclass(frozen=True, slots=True)
class _Batch:
    services: MessageServices
    steps: StepRunner
    quiet_s: float
    limit: int
    same: str | None

    async def collect(self, step: Call) -> list[list[str | bytes]]:
        """The id and the packed payload of each message."""
        services = self.services
        run = self.steps.run
        await self._until_quiet()
        # A recorded step or post that lies ahead has not seen a new message, and a parallel wait may be about to.
        is_behind = self.steps.replay.is_behind()
        takes_new = not is_behind and not any(name.startswith(MESSAGES) for name in list(run.doing))
        offer = partial(services.taking.offer, run, step.label, self.limit, takes_new=takes_new)
        taken = await self._accept(await services.ask(lambda reply: reply(offer())))
        services.tell(partial(services.taking.reserve, run, step.label, list(taken)))
        return [[task, packed] for task, packed in taken.items()]

    async def _until_quiet(self) -> None:
        services = self.services
        until = services.world.now() + QUIET_WINDOWS_MAX * self.quiet_s
        ask = partial(services.taking.quiet_left_s, self.steps.run, self.quiet_s, self.limit)
        with self.steps.deadline.waiting():
            while True:
                left_s: float = await services.ask(lambda reply: reply(ask()))
                left_s = min(left_s, until - services.world.now())
                if left_s < QUIET_S_MIN:
                    return
                await anyio.sleep(min(left_s, POLL_S))

    async def _accept(self, offered: list[tuple[str, bytes]]) -> dict[str, bytes]:
        """The first of these, up to one that has to run as a turn of its own."""
        load = partial(self.services.values.load, run=self.steps.run, deadline=self.steps.deadline)
        ours = [] if self.same is None else self._field(await load(self.steps.run.payload))
        if self.same is not None and not ours:
            raise ConfigError(f"same={self.same!r}: the payload has no field of that name")
        taken: dict[str, bytes] = {}
        size = 0
        for task, stored in offered:
            size += value_size(stored)
            if size > BATCH_BYTES_MAX:
                break
            packed = await load(stored)
            if not self._fits(packed) or (ours and self._field(packed) != ours):
                break
            taken[task] = packed
        return taken

    def _field(self, packed: bytes) -> list[Any]:
        """The value of the field `same`, if there is one."""
        payload = self.restore(packed)
        name = str(self.same)
        if isinstance(payload, dict):
            return [payload[name]] if name in payload else []
        return [getattr(payload, name)] if hasattr(payload, name) else []

    def _fits(self, packed: bytes) -> bool:
        try:
            self.restore(packed)
        except PayloadInvalid:
            return False
        return True

    def restore(self, packed: bytes) -> Any:
        return unpack_typed(packed, self.steps.run.spec.payload_type, what="the payload")

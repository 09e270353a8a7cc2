"""The handler side of `ctx.take_messages`: one step that waits for quiet, and records the payloads."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any

import anyio

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid
from actonce.features.conversations.api import MessageServices, message_kind
from actonce.features.conversations.taking import TAKE
from actonce.features.replay.recorded import MESSAGES
from actonce.features.steps.api import StepRunner, inside
from actonce.features.steps.calls import Call
from actonce.features.steps.options import Step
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


@dataclass(frozen=True, slots=True)
class Selection:
    """A channel's rule for what to take, in place of the field name `same`. A worker process pickles it."""

    belong_together: Callable[[list[Any]], bool]
    """Gets the payloads of the turn, of the messages so far, and of the next one."""
    is_overtaken: bool = False
    """Look at all messages that the turn has gone ahead of, and at no others."""


def take_messages(
    services: MessageServices,
    steps: StepRunner,
    *,
    quiet: Duration,
    limit: int,
    same: str | Selection | None,
    key: object,
) -> Coroutine[Any, Any, list[Any]]:
    """See `Context.take_messages`."""
    run = steps.run
    if (kind := message_kind(run)) != run.spec.kind:
        raise ConfigError(f"{TAKE} is for the handler of {kind!r}, whose result the messages get, not for {run.task!r}")
    if enclosing := inside.get():
        raise ConfigError(f"{TAKE} is called inside step {enclosing!r}: take messages between steps")
    if type(limit) is not int or not 1 <= limit <= LIMIT_MAX:
        raise ConfigError(f"limit={limit!r}: use a whole number from 1 to {LIMIT_MAX}")
    selection = same if same is None or isinstance(same, Selection) else Selection(partial(_have_same, same))
    batch = _Batch(services, steps, quiet_s=read_quiet_s("quiet", quiet), limit=limit, selection=selection)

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
    selection: Selection | None

    async def collect(self, step: Call) -> list[list[str | bytes]]:
        """The id and the packed payload of each message."""
        services = self.services
        run = self.steps.run
        await self._until_quiet()
        # A recorded step or post that lies ahead has not seen a new message, and a parallel wait may be about to.
        is_behind = self.steps.replay.is_behind()
        is_waiting = bool(run.message_races) or any(name.startswith(MESSAGES) for name in list(run.doing))
        takes_new = not is_behind and not is_waiting
        offer = partial(services.taking.offer, run, step.label, self.limit, takes_new=takes_new)
        offered: list[tuple[str, bytes]] = await services.ask(lambda reply: reply(offer()))
        if self.selection is not None and self.selection.is_overtaken:
            earlier: set[str] = await services.ask(lambda reply: reply(services.taking.overtaken(run, dict(offered))))
            offered = [(task, stored) for task, stored in offered if task in earlier]
        taken = await self._accept(offered)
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
        selection = self.selection
        payloads = [] if selection is None else [self.restore(await load(self.steps.run.payload))]
        if selection is not None and not selection.belong_together(payloads):
            return {}
        taken: dict[str, bytes] = {}
        size = 0
        for task, stored in offered:
            size += value_size(stored)
            if size > BATCH_BYTES_MAX:
                break
            packed = await load(stored)
            try:
                payload = self.restore(packed)
            except PayloadInvalid:
                break
            if selection is None or selection.belong_together([*payloads, payload]):
                payloads.append(payload)
                taken[task] = packed
            elif not selection.is_overtaken:
                break
        return taken

    def restore(self, packed: bytes) -> Any:
        return self.steps.run.read_payload(packed, self.steps.run.spec.payload_type)


def _have_same(name: str, payloads: list[Any]) -> bool:
    ours = _field(payloads[0], str(name))
    if not ours:
        raise ConfigError(f"same={name!r}: the payload has no field of that name")
    return _field(payloads[-1], str(name)) == ours


def _field(payload: object, name: str) -> list[Any]:
    """Its value, if there is one."""
    if isinstance(payload, dict):
        return [payload[name]] if name in payload else []
    return [getattr(payload, name)] if hasattr(payload, name) else []

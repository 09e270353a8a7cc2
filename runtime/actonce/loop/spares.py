"""Lets a spare model answer whenever the models before it do not.

A `FallbackModel` goes on to its next member only if one raises before its first event. So each member is watched:

- One that stays silent for too long is made to raise, but only while there is another to ask.
- After a failure in mid-stream, the `FallbackModel` is asked again, and that member raises its error at once.

Either way the user's `fallback_on` decides, and the models that wrap the `FallbackModel` see each request.
"""

import asyncio  # noqa: TID251 - gives a silent stream up by cancelling its reader
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from pydantic_ai import exceptions as errors
from pydantic_ai.models import Model, StreamedResponse
from pydantic_ai.models.wrapper import WrapperModel

from actonce import Context, is_outage
from actonce.engine.handler import adapter_api
from actonce.features.telemetry.meters import SpareReason
from actonce.loop import notices
from actonce.loop.members import with_members
from actonce.loop.native_errors import as_model_error, as_refusal
from actonce.loop.stream import Message

PATIENCE = 6
"""How many times longer a model may stay silent once the others have failed too. It may only be thinking."""

log = logging.getLogger("actonce.handlers")


class Silence(errors.ModelTimeoutError):
    """A model has exceeded `max_silence`."""


class Member:
    """A model that may answer, and how it has fared."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.failure: Exception | None = None
        self.has_begun = False
        """Its latest stream has had an event."""
        self.is_given_up = False
        """It has hung or broken off. The later rounds do not spend that time again, while another model answers."""
        self.is_skipped = False
        """When it is next asked, it raises its failure in place of a request."""
        self.is_alternative = True
        """False if it has refused, or `fallback_on` does not lead to it. Then no other model is given up for it."""
        self.logged: Exception | None = None

    @property
    def is_down(self) -> bool:
        """Whether it has failed in a way that may pass."""
        return self.failure is not None and is_outage(as_refusal(self.failure).error)

    def reason(self) -> SpareReason:
        """Say why it has not answered."""
        failure = self.failure
        if failure is None:  # PydanticAI has found that the model lacks a feature, and has not asked it
            return SpareReason.REFUSED
        if isinstance(failure, errors.ModelTimeoutError | errors.ModelRequestTimeout):
            return SpareReason.SILENT
        notice = as_refusal(failure).notice
        if notice == notices.NOT_SET_UP:
            return SpareReason.NOT_SET_UP
        if notice is not None:
            return SpareReason.REFUSED
        if isinstance(failure, errors.ModelRateLimitError) or getattr(failure, "status_code", None) == 429:
            return SpareReason.THROTTLED
        return SpareReason.BROKE_OFF if self.has_begun else SpareReason.DOWN


class Spares:
    """The members of a model, in one attempt of one turn. It sends one request at a time."""

    def __init__(self, model: Model, silence_s: float | None) -> None:
        self._members: list[Member] = []
        self._model = with_members(model, self._watch)
        self._silence_s = silence_s
        self._deadline: asyncio.Timeout | None = None
        self._limit_s: float | None = None
        """For the stream that is open."""
        self.asked: Member | None = None
        """The member that got the latest request. After `ask` has returned, this is the one that has answered."""

    async def ask(self, ctx: Context, request: Callable[[Model], Awaitable[Message]]) -> Message:
        """Call `request` until a member has answered, or all have failed. It must call `heard` at each event."""
        for member in self._members:
            if not member.is_given_up:
                member.failure = None
        failed_late: list[Member] = []
        while True:
            self.asked = None
            for member in self._members:
                member.is_skipped = member.failure is not None
            try:
                said = await request(self._model)
            except Exception as error:
                if self.asked is None or self.asked in failed_late or not _observe_late_failure(self.asked, error):
                    raise
                failed_late.append(self.asked)
                adapter_api.withdraw_events(ctx)
            else:
                self._report(ctx)
                return said

    def heard(self) -> None:
        """Note an event of the open stream, which begins a new silence."""
        if self.asked is not None:
            self.asked.has_begun = True
        if self._deadline is not None and self._limit_s is not None and not self._deadline.expired():
            self._deadline.reschedule(asyncio.get_running_loop().time() + self._limit_s)

    @property
    def has_silent_member(self) -> bool:
        """Whether a member that was given up might have answered later."""
        return any(isinstance(member.failure, Silence) for member in self._members)

    def wait_longer(self) -> None:
        """No member has answered. Let the next request try all of them again, with more patience."""
        assert self._silence_s is not None
        self._silence_s *= PATIENCE
        log.warning("no model has answered, so each is asked again, and may stay silent for longer")
        for member in self._members:
            member.is_alternative = member.is_down
            member.is_given_up = False

    def _watch(self, model: Model) -> Model:
        self._members.append(Member(model))
        return _Watched(self._members[-1], self)

    def _limit_for(self, member: Member) -> float | None:
        """Return how long this member may stay silent."""
        if self._silence_s is None:
            return None
        later = self._members[self._members.index(member) + 1 :]
        if any(other.is_alternative and other.failure is None for other in later):
            limit_s = self._silence_s
        elif any(other.is_alternative and other.is_down for other in self._members):
            limit_s = self._silence_s * PATIENCE
        else:
            return None
        own_limit_s: float = (member.model.settings or {}).get("first_event_timeout") or 0.0
        return max(limit_s, own_limit_s)

    @asynccontextmanager
    async def watching(self, member: Member) -> AsyncGenerator[None]:
        """Enclose a member's request, and the reading of its stream."""
        if member.is_skipped and member.failure is not None:
            member.is_skipped = False  # a wrapper that retries the whole `FallbackModel` means a real request
            raise member.failure
        self.asked = member
        member.failure, member.has_begun, member.is_given_up = None, False, False
        name = member.model.model_name
        self._limit_s = self._limit_for(member)
        self._deadline = deadline = asyncio.timeout(self._limit_s)
        try:
            async with deadline:
                yield
        except asyncio.CancelledError:  # unless the attempt ends, PydanticAI turns this into an error further out
            member.failure = errors.ModelTimeoutError(name, "it has exceeded a timeout of its own settings")
            raise
        except Exception as error:
            if not deadline.expired():
                member.failure = error
                raise
            member.failure = Silence(name, f"it has sent nothing for {self._limit_s:g} s (see max_silence)")
            member.is_given_up = True
            raise member.failure from TimeoutError()
        finally:
            self._deadline = None

    def _report(self, ctx: Context) -> None:
        """Log and count the answer if it is a spare's."""
        if self.asked is None or self.asked is self._members[0]:
            return
        adapter_api.count_spare_answer(ctx, self._members[0].reason())
        for member in self._members[: self._members.index(self.asked)]:
            if member.failure is None or member.failure is not member.logged:
                member.logged = member.failure
                log.warning(
                    "the spare model %s has answered in place of %s (%s): %s",
                    self.asked.model.model_id,
                    member.model.model_id,
                    member.reason(),
                    member.failure or "it cannot take such a request",
                )


def _observe_late_failure(member: Member, error: Exception) -> bool:
    """Note a failure that came too late for the `FallbackModel`, or in a class that it ignores. False for any other."""
    if isinstance(member.failure, errors.ModelAPIError) and not member.has_begun:
        return False
    failure = as_model_error(member.model.model_name, member.failure or error)
    if failure is None:
        return False
    member.failure = failure
    member.is_given_up = member.is_down
    return True


class _Watched(WrapperModel):
    """Takes a member's place in its `FallbackModel`."""

    def __init__(self, member: Member, spares: Spares) -> None:
        super().__init__(member.model)
        self._member = member
        self._spares = spares

    @asynccontextmanager
    async def request_stream(self, *arguments: Any, **options: Any) -> AsyncGenerator[StreamedResponse]:
        async with self._spares.watching(self._member), self.wrapped.request_stream(*arguments, **options) as stream:
            yield stream

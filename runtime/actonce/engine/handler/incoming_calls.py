"""A call from `Handle.call`, as its handler sees it."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from actonce.core.errors import WrongState
from actonce.core.values.payloads import pack_payload
from actonce.engine.handler.backend import Backend
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.eager import eager
from actonce.features.steps.substeps import note_action

_pack_answer = partial(pack_payload, "the answer", with_type_notes=True)


class IncomingCall:
    """What `Context.next_call` returns. The caller waits until it is answered or refused, or until the task ends.

    Attributes:
        name: the name of the call.
        value: what the caller has sent. A model is a dict.
    """

    def __init__(self, backend: Backend, name: str, call_id: str, value: Any) -> None:
        self.name = name
        self.value = value
        self._backend = backend
        self._id = call_id
        self._has_replied = False

    def __repr__(self) -> str:
        return f"IncomingCall({self.name!r}, {self.value!r})"

    @eager
    def answer(self, result: object = None) -> Coroutine[Any, Any, None]:
        """Give the caller this result. A replay does not send it again, and stops if it has another.

        Raises:
            WrongState: the handler has already answered or refused this call.
            PayloadInvalid, PayloadTooLarge: the result cannot be stored. The call is still open.
        """
        return self._reply(self._backend.portable(result, _pack_answer), is_refusal=False)

    @eager
    def refuse(self, reason: str) -> Coroutine[Any, Any, None]:
        """Make the caller's `call` raise `CallRefused` with this reason. In other respects it works as `answer`."""
        return self._reply(str(reason), is_refusal=True)

    def _reply(self, value: object, *, is_refusal: bool) -> Coroutine[Any, Any, None]:
        if self._has_replied:
            raise WrongState(f"call {self.name!r} has already been answered or refused")
        note_action()
        declared = self._backend.declare(Calls.reply_to, self.name, self._id, value, is_refusal)
        self._has_replied = True
        return declared


class SyncIncomingCall:
    """What `SyncContext.next_call` returns: an `IncomingCall` whose methods block."""

    def __init__(self, call: IncomingCall, finish: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self.name = call.name
        self.value = call.value
        self._call = call
        self._finish = finish

    def __repr__(self) -> str:
        return f"Sync{self._call!r}"

    def answer(self, result: object = None) -> None:
        """As `IncomingCall.answer`."""
        self._finish(self._call.answer(result))

    def refuse(self, reason: str) -> None:
        """As `IncomingCall.refuse`."""
        self._finish(self._call.refuse(reason))

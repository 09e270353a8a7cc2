"""The types by which a checker carries a function's arguments and result through a call such as `ctx.spawn`."""

from collections.abc import Awaitable, Callable
from typing import Any, Never, Protocol


class Handler[Payload, Returned](Protocol):
    """A handler, in a call that takes its payload too. An async one returns an `Awaitable`."""

    def __call__(self, ctx: Any, payload: Payload, /) -> Returned: ...


type Fitting[Payload] = Payload | Callable[[Payload], Never]
"""The payload that goes with a `Handler`. The second member stands for no real value.

It makes mypy read the payload after the handler, as it does with callbacks. Otherwise mypy would take `{"item": "tea"}`
for a `dict[str, str]`, and refuse it for a handler that takes a `TypedDict`.
"""

type MaybeAwaitable[Result] = Awaitable[Result] | Result
"""What a function returns in the overload for sync functions, which follows one for `Awaitable[Result]`.

With a plain `Result`, mypy would find that an async function fits both. It would then call the result `Any` if the
function's signature has an `Any` in it, as in `dict[str, Any]`.
"""

"""The options of a step, such as its key and its retries.

The keyword arguments of `ctx.step` belong to the step's function. So a `Step` carries the options, and is passed in
place of the name.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypedDict, TypeForm, Unpack, overload

from actonce.core.durations import Duration
from actonce.core.errors import CallInvalid
from actonce.core.naming import is_key_text, key_text, parse_duration_s
from actonce.core.settings import KEY_BYTES_MAX
from actonce.features.replay.records import bounded

RetryOn = type[Exception] | tuple[type[Exception], ...] | Callable[[Any], bool]


class StepOptions(TypedDict, total=False):
    """The options of a `Step` other than `returns`, for its overloads."""

    key: object
    retries: int
    timeout: Duration | None
    backoff: Duration
    retry_on: RetryOn


class Step[Returns = Any]:
    """A step's name with options: `ctx.step(Step("model", retries=3, timeout="30s"), ask, prompt)`.

    A retry of the step does not repeat the side effects that its function has made. After the last retry, `ctx.step`
    raises the last error. If that fails the attempt, the next attempt gives the step all its retries again. So with
    `retries=3` on both the step and the task, a service that stays down is called 16 times. `NonRetryable` ends the
    retries of both.

    Args:
        name: as in `Context.step`.
        key: tells this call from others of the same name, whatever their order and arguments. Text, an int or a
            UUID, such as the id of a tool call.
        retries: how often the function is called again after an error, within one attempt of the handler.
        timeout: limits each call of the function, which then counts as having raised `StepTimeout`.
        backoff: the longest wait before the first retry. It doubles with each further one, up to a minute or itself.
            The actual wait is random, and at least half of that.
        retry_on: an exception class, a tuple of them, or a function that gets the error and says whether to retry.
        returns: the type of the result. It defaults to the function's return annotation.

    Raises:
        ConfigError: an option is invalid.
    """

    __slots__ = ("_debt", "_tool", "backoff_s", "key", "name", "retries", "retry_on", "returns", "timeout_s")

    # The class's parameter is the type of `returns`. It tells a checker whether the step has its function's result.
    @overload
    def __init__(self: Step[None], name: str, *, returns: None = None, **options: Unpack[StepOptions]) -> None: ...
    @overload
    def __init__[T = Any](
        self: Step[TypeForm[T]], name: str, *, returns: TypeForm[T], **options: Unpack[StepOptions]
    ) -> None: ...
    def __init__(
        self,
        name: str,
        *,
        key: object = None,
        retries: int = 0,
        timeout: Duration | None = None,
        backoff: Duration = 1.0,
        retry_on: RetryOn = Exception,
        returns: Any = None,
    ) -> None:
        check_step_name(name)
        if type(retries) is not int or retries < 0:
            raise CallInvalid(f"step {name!r}: retries must be a whole number from 0, not {retries!r}")
        if retry_on is not Exception:
            _check_retry_on(name, retry_on)
        self.name = name
        self.key = None if key is None else key_text(key)
        self.retries = retries
        self.timeout_s = None if timeout is None else parse_duration_s(timeout)
        self.backoff_s = parse_duration_s(backoff)
        self.retry_on = retry_on
        self.returns = returns
        self._debt: Any = None
        """An adapter sets this to the `Debt` that tags the call's record: see `replay/debts.py`."""
        self._tool: object = None
        """An adapter sets this to the user's function that the step calls, so that its closure is watched."""

    def __repr__(self) -> str:
        return f"Step({self.name!r})" if self.key is None else f"Step({self.name!r}, key={self.key!r})"


def check_step_name(name: object, *, what: str = "a step") -> None:
    """Raise `CallInvalid` unless this can name a step or an effect."""
    if not is_key_text(name) or len(name.encode()) > KEY_BYTES_MAX:
        raise CallInvalid(f"{name!r} cannot name {what}: use printable text of at most {KEY_BYTES_MAX} bytes")


def keyed_name(step: Step) -> str:
    """The name under which the step is recorded."""
    return step.name if step.key is None else bounded(f"{step.name}:{step.key}")


def wants_retry(step: Step, error: Exception) -> bool:
    """Whether `retry_on` covers this error."""
    rule = step.retry_on
    return isinstance(error, rule) if isinstance(rule, type | tuple) else bool(rule(error))


def _check_retry_on(name: str, rule: object) -> None:
    if callable(rule) and not isinstance(rule, type):
        return
    for error_class in rule if isinstance(rule, tuple) else (rule,):
        if not (isinstance(error_class, type) and issubclass(error_class, Exception)):
            raise CallInvalid(
                f"step {name!r}: retry_on must be an exception class, a tuple of them or a function, not {rule!r}"
            )


class ValueStep(Step):
    """A step of the runtime that only records a value. It cannot fail, so a test injects no error into it."""

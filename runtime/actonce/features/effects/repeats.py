"""Keeps an agent framework, or its model, from repeating an in-doubt effect under a new key.

Suppose that a tool charges a card, and gets `EffectInDoubt`. A framework catches every error of a tool and shows it to
the model, which calls the tool again. That call is a new effect with a new key, so the card could be charged twice.

So an effect that a tool has left in doubt is *barred*: its task begins no effect with the same name and arguments. In
an exact agent, either is enough. An agent that pauses needs no bars, and only reports abandoned calls here.

The bar is stored as a note, so it outlasts the attempt. It is lifted if the code that stops the error names
`EffectInDoubt`, in an `except` clause or with `isinstance`. That code is found in the error's traceback, whose first
frame is the last that the error has reached. Where no name is found, the bar stays.
"""

from __future__ import annotations

import copy
import traceback
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from weakref import WeakKeyDictionary

from actonce.core import errors
from actonce.core.blocks import contextmanager
from actonce.features.effects.clauses import is_caught_as
from actonce.features.effects.options import Effect
from actonce.features.steps.options import Step, keyed_name

_IS_REFUSAL = "is_refusal"
"""The attribute that marks the error of a refused repeat, as opposed to that of the in-doubt effect itself."""

_unfinished: ContextVar[list[str] | None] = ContextVar("actonce_unfinished_effects", default=None)
"""The labels of the effects that the tool which runs here is waiting for."""

_tested_at: WeakKeyDictionary[errors.EffectInDoubt, int] = WeakKeyDictionary()
"""The length of an error's traceback when `isinstance` last found it to be an `EffectInDoubt`."""


class EffectInDoubt(errors.EffectInDoubt):
    """The class that a watched error is given, so that it learns when `isinstance` tests it for its public class.

    The metaclass of `errors.EffectInDoubt` calls `_on_isinstance`. It takes a subclass for that, because `isinstance`
    skips the metaclass for an instance of the very class that it is asked about.
    """

    def _on_isinstance(self) -> None:
        _tested_at[self] = _frames_passed(self)


def refusal(name: str, barred_key: str) -> errors.EffectInDoubt:
    """The error for a new effect that could repeat a barred one."""
    error = errors.EffectInDoubt(
        f"effect {barred_key!r} may or may not have happened, so {name!r} is not called: it could act twice. "
        "Do not try again: see `actonce doubts list`",
        barred_key,
    )
    setattr(error, _IS_REFUSAL, True)
    return error


class RepeatGuard:
    """Bars the effects that the tools of one attempt leave in doubt. It lives in the handler's process."""

    def __init__(self, *, bar_key: Callable[[str, bool], None], bar_label: Callable[[str], None], pauses: bool) -> None:
        self._pauses = pauses
        self._bar_key = bar_key
        self._bar_label = bar_label
        self._errors: dict[str, errors.EffectInDoubt] = {}
        """The latest error for each effect's key."""

    @contextmanager
    def effect(self, options: Effect) -> Iterator[None]:
        """The block around one call of `ctx.effect`. It bars the effect if the call ends with an unknown outcome."""
        self.update_bars()
        label = "" if options.key is None else keyed_name(Step(options.name, key=options.key))
        unfinished = _unfinished.get()
        if unfinished is None:  # outside a tool, where nobody reads the list
            unfinished = []
        unfinished.append(label)
        try:
            yield
        except errors.EffectInDoubt as error:
            self._watch(error)
            raise
        except BaseException as error:
            is_cancelled = not isinstance(error, Exception)  # as by a framework's timeout
            may_have_acted = is_cancelled or isinstance(error, errors.EffectFailed)  # resends may have had no answer
            if may_have_acted and not self._pauses:
                self._bar_label(label)
            raise
        finally:
            unfinished.remove(label)

    @contextmanager
    def tool(self) -> Iterator[None]:
        """The block around a tool and its error handling. It must end before their outcome is recorded."""
        unfinished: list[str] = []
        token = _unfinished.set(unfinished)
        try:
            yield
        except errors.EffectInDoubt as error:  # that of a plain `ctx.effect`, or one that a replay has rebuilt
            self._watch(error)
            raise
        except Exception:
            self.check()
            raise
        finally:
            _unfinished.reset(token)
            for label in unfinished.copy():  # a timeout has abandoned their threads
                self._bar_label(label)
            self.update_bars()
        self.check()

    def check(self) -> None:
        """If a catch-all has swallowed the error of a refused repeat, raise it again so that the model gives up."""
        for error in list(self._errors.values()):
            if hasattr(error, _IS_REFUSAL) and not is_caught_by_name(error):
                fresh = copy.copy(error)  # LangGraph ignores an error object that it has given to a handler once
                self._watch(fresh)
                raise fresh from error

    def update_bars(self) -> None:
        """Lift each bar whose error was caught by name, and renew the others. Call this before anything is recorded."""
        for key, error in list(self._errors.items()):
            self._bar_key(key, not is_caught_by_name(error))

    def _watch(self, error: errors.EffectInDoubt) -> None:
        """Bar the error's effect, and keep the error to see later who has caught it."""
        if type(error) is errors.EffectInDoubt:
            error.__class__ = EffectInDoubt
        self._errors[error.key] = error
        self._bar_key(error.key, True)


def is_caught_by_name(error: errors.EffectInDoubt) -> bool:
    """Whether the last function that the error has reached catches it by its class, or had `isinstance` test that.

    This is the guess `naming_the_doubt_is_a_decision`: code that names `EffectInDoubt` is taken to have decided that
    the effect may be repeated. It is wrong for a retry loop that tests for the class only to log it.
    """
    trace = error.__traceback__
    if trace is None:
        return False
    is_tested_in_last_frame = _tested_at.get(error) == _frames_passed(error)
    return is_tested_in_last_frame or is_caught_as(trace, errors.EffectInDoubt)


def _frames_passed(error: BaseException) -> int:
    return sum(1 for _ in traceback.walk_tb(error.__traceback__))

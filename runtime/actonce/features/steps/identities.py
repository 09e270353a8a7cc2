"""Describes the whole input of a step or an effect, in the process in which the handler runs.

The ordinary digest (`replay/identity.py`) is what every release records and compares. To that, this module adds a
digest of the call's plain objects (`fields.py`), and for a step the readings of the clock (`replay/clock_readings.py`).
"""

from __future__ import annotations

import time  # noqa: TID251 - a step's input may hold a reading of the real clock
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

from actonce.features.replay import identity
from actonce.features.replay.identity import Identity
from actonce.features.replay.long_lists import LongLists
from actonce.features.replay.records import Packing
from actonce.features.steps.app_objects import AppObjects
from actonce.features.steps.fields import Fields

host_time_s = time.time
"""The clock that a program reads. It is not the `World`'s, which is virtual in a test, and may be outvoted."""

_OWN_PACKAGES = ("actonce.loop.", "actonce.integrations.")
"""The agent loop and the adapters have rules of their own for their steps."""


class Identities:
    """Describes the calls of one run. Make it before the handler begins. Any thread may use it."""

    def __init__(self, handler: Callable[..., Any], packing: Packing) -> None:
        self._handler = handler
        self._packs = packing > Packing.NONE
        self._long_lists = LongLists() if packing is Packing.CONTINUED else None
        self._started_s = host_time_s()

    def of_call(
        self, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any], *, is_step: bool
    ) -> Identity:
        """Return the identity of `fn(*args, **kwargs)`. Only the input of a step may hold the current time."""
        present = None
        read_fields: Callable[[list[object]], bytes] | None = self._read_fields
        # A wrapper has the `__module__` of the function that it wraps, but its own global variables.
        is_own = str(getattr(fn, "__globals__", {}).get("__name__")).startswith(_OWN_PACKAGES)
        if is_own:
            read_fields = None if is_step else lambda _: self._read_arguments(args, kwargs)
        elif is_step:
            present = (self._started_s, host_time_s())
        return identity.of_call(
            fn, args, kwargs, packs=self._packs, long_lists=self._long_lists, read_fields=read_fields, present=present
        )

    def _read_arguments(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bytes:
        """Read only the arguments of an adapter's effect. Its function holds the tool, which is older than the run."""
        return self._read_fields(list(identity.of_call(print, args, kwargs, packs=self._packs).opaque))

    @cached_property
    def _app_objects(self) -> AppObjects:
        return AppObjects(self._handler)

    def _read_fields(self, opaque: list[object]) -> bytes:
        return Fields(self._app_objects.name_of).text_of(opaque)

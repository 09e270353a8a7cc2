"""Lets an error learn that a program has tested for its class: see `features/effects/repeats.py`."""

from typing import Any


class ReportsIsinstance(type):
    """A metaclass. Each successful `isinstance` test for its class calls the instance's `_on_isinstance`."""

    def __instancecheck__(cls, instance: Any) -> bool:
        is_instance = super().__instancecheck__(instance)
        if is_instance:
            instance._on_isinstance()
        return is_instance

"""The option `on_doubt`: what becomes of a side effect that may have happened, if its service cannot tell."""

from __future__ import annotations

from typing import Literal, cast, get_args

from actonce.core.errors import ConfigError

OnDoubt = Literal["pause", "skip", "repeat"]
OnDoubtOption = OnDoubt | Literal["ask"]
"""What a program may write. "ask" is another name for "pause"."""

_UPGRADE_STEPS: dict[object, str] = {
    None: "Remove the option. Where a task must not wait, write 'skip' (at most once) or 'repeat' (at least once)",
    "resend": (
        "If the service deduplicates, declare its window with dedupe_window= and remove the option. "
        "If twice is better than never, write 'repeat'"
    ),
    "raise": (
        "Remove the option, and the task waits until the side effect is resolved. "
        "To go on without it, write 'skip', and the call returns None"
    ),
}
"""By each value that release 1.0 has removed."""


def checked_on_doubt(value: object) -> OnDoubt:
    """Return the policy that a program has named.

    Raises:
        ConfigError: there is no such policy.
    """
    if value == "ask":
        return "pause"
    if value in get_args(OnDoubt):
        return cast(OnDoubt, value)
    if isinstance(value, str | None) and value in _UPGRADE_STEPS:
        raise ConfigError(f"on_doubt={value!r} was removed in Actonce 1.0. {_UPGRADE_STEPS[value]}")
    raise ConfigError(f"on_doubt={value!r}: use 'pause', 'skip' (at most once) or 'repeat' (at least once)")

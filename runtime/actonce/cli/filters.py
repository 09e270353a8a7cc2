"""The options of the commands that select tasks and effects."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial, wraps
from typing import Any

import click

from actonce.cli.options import Decorator
from actonce.core.durations import read_seconds
from actonce.core.filters import DESCRIPTIONS, Filters
from actonce.core.times import read_time_s

BARE_AGE_DIGITS_MAX = 7
"""A longer number is a date or a unix time."""


def _parse_moment(ctx: click.Context, param: click.Parameter, text: str | None, *, needs_unit: bool) -> float | None:
    """A point in time as unix seconds. A duration counts back from now."""
    if text is None:
        return None
    if text.strip() == "0":
        return 0.0  # the unix epoch, as scripts give it for "no limit"
    age_s = read_seconds(text.strip().removesuffix(" ago"))
    digits = text.strip().partition(".")[0]
    if age_s is not None and not (digits.isdigit() and len(digits) > BARE_AGE_DIGITS_MAX):
        if needs_unit and digits.isdigit() and text.strip()[-1].isdigit():
            raise click.BadParameter(f"{text!r} has no unit: write an age such as {digits}d, or an ISO 8601 time")
        return max(0.0, time.time() - age_s)
    try:
        return read_time_s(text)
    except ValueError as error:
        raise click.BadParameter(f"{text!r}: {error}; or use an age such as 2h") from None


def filter_options(states: Sequence[str], state_help: str, *, of_tasks: bool = True, acts: bool = False) -> Decorator:
    """Add the filters. The command receives those that were given as `query`, in the form of HTTP parameters.

    Without `of_tasks`, it has only those that also apply to effects. If the command `acts`, an age needs a unit, since
    `--until 7` would select all but the last seven seconds.
    """
    parse_moment = partial(_parse_moment, needs_unit=acts)
    options: list[Decorator] = [
        click.option("--state", type=click.Choice(states), help=state_help),
        click.option("--kind", metavar="KIND", help="Only tasks of this kind."),
        click.option(
            "--since",
            metavar="TIME",
            callback=parse_moment,
            help="Only tasks submitted at or after TIME: an age such as 2h, an ISO 8601 time with a zone, or unix "
            "seconds.",
        ),
        click.option("--until", metavar="TIME", callback=parse_moment, help="Only tasks submitted before TIME."),
    ]
    for name, description in DESCRIPTIONS.items() if of_tasks else ():
        metavar = {"user": "USER", "conversation": "KIND/KEY"}.get(name, "TEXT")
        options.append(click.option(f"--{name.replace('_', '-')}", metavar=metavar, help=description))

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(command)
        def with_query(**arguments: Any) -> Any:
            given = {name: arguments.pop(name, None) for name in Filters.__annotations__}
            return command(query={name: str(one) for name, one in given.items() if one is not None}, **arguments)

        decorated: Callable[..., Any] = with_query
        for option in reversed(options):
            decorated = option(decorated)
        return decorated

    return decorate


rows_option = click.option(
    "--limit", type=click.IntRange(min=1), default=100, show_default=True, metavar="N", help="Show at most N rows."
)

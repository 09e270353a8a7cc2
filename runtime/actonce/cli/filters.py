"""The options of the commands that select tasks and effects."""

from __future__ import annotations

import json
import time  # noqa: TID251 - an age counts back from the clock of the user
from collections.abc import Callable, Sequence
from functools import partial, wraps
from typing import Any

import click

from actonce.cli.attributes import parse_attributes, unquoted
from actonce.cli.options import Decorator
from actonce.core.filters import DESCRIPTIONS, Filters, read_filter_time
from actonce.facade.status.states import state_filters


def _parse_moment(ctx: click.Context, param: click.Parameter, text: str | None, *, acts: bool) -> float | None:
    try:
        return None if text is None else read_filter_time(text, time.time(), acts=acts)
    except ValueError as error:
        raise click.BadParameter(f"{text!r}: {error}") from None


def _parse_where(ctx: click.Context, param: click.Parameter, pairs: tuple[str, ...]) -> str | None:
    wanted = parse_attributes(ctx, param, tuple(map(unquoted, pairs)))
    return None if wanted is None else json.dumps(wanted)


_where_option = click.option(
    "--where",
    multiple=True,
    metavar="NAME=VALUE",
    callback=_parse_where,
    help="Only tasks with this attribute, as `explain` prints it. If it is repeated, they must have all of them.",
)


def filter_options(states: Sequence[str], state_help: str, *, of_tasks: bool = True, acts: bool = False) -> Decorator:
    """Add the filters. The command receives those that were given as `query`, in the form of HTTP parameters.

    Without `of_tasks`, it has only those that also apply to effects. If the command `acts`, an age needs a unit, since
    `--until 7` would select all but the last seven seconds.
    """
    parse_moment = partial(_parse_moment, acts=acts)
    options: list[Decorator] = [
        click.option("--state", type=click.Choice(state_filters(states)), help=state_help),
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
        if name == "where":
            options.append(_where_option)
            continue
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

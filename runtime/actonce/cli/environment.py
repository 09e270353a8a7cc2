"""Environment variables for the options of a command: `--bootstrap-expect` is also ACTONCE_BOOTSTRAP_EXPECT."""

from __future__ import annotations

import os
from typing import Any

import click

PREFIX = "ACTONCE_"
IGNORE = "ACTONCE_IGNORE_ENVIRONMENT"
"""Set for the replicas that `demo` and `bench` start, which must never join the mesh of the user's shell."""
SHARED = "ACTONCE_SECRET_FILE"
"""All commands read this one, so whoever starts a replica decides about it."""


def tidy_environment(command: click.Command) -> None:
    """Rewrite the variables of a command and its subcommands as they were meant.

    No shell has seen the values in a unit or an env file, so they can hold a `~`, blanks or a carriage return.
    """
    for parameter in command.params:
        for name in variables_of(parameter):
            if name in os.environ:
                os.environ[name] = _tidied(os.environ[name], parameter)
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            tidy_environment(subcommand)


def _tidied(value: str, parameter: click.Parameter) -> str:
    if isinstance(parameter.type, click.Path) or isinstance(parameter, click.Argument):
        # Earlier releases took the path literally, and may have made a data folder there.
        return value if os.path.exists(value) else os.path.expanduser(value.strip())
    if isinstance(parameter.type, click.Choice):
        by_lower_case = {str(choice).lower(): str(choice) for choice in parameter.type.choices}
        return by_lower_case.get(value.strip().lower(), value.strip())
    return value.strip()


def variables_of(parameter: click.Parameter) -> list[str]:
    """The environment variables that set a parameter."""
    return [parameter.envvar] if isinstance(parameter.envvar, str) else list(parameter.envvar or ())


class EnvironmentCommand(click.Command):
    """A command whose options can all be set in the environment. The command line wins."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        for option in self.params:
            if isinstance(option, click.Option):
                flag = max(option.opts, key=len)
                option.envvar = option.envvar or PREFIX + flag.lstrip("-").upper().replace("-", "_")
                option.show_envvar = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """As click's, after removing our variables from the environment if it says so."""
        if os.environ.pop(IGNORE, ""):
            for parameter in self.params:
                for name in set(variables_of(parameter)) - {SHARED}:
                    os.environ.pop(name, None)
        return super().parse_args(ctx, args)

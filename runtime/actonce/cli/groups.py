"""The top-level command group, whose `--help` lists the commands under headings."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, MutableMapping
from typing import Any

import click

from actonce.cli.environment import tidy_environment
from actonce.cli.failure import Commands


class LazyCommands(MutableMapping[str, click.Command]):
    """Commands by name. A command's module is imported when it is looked up, so `status` loads no engine."""

    def __init__(self) -> None:
        self._commands: dict[str, click.Command | str] = {}

    def declare(self, location: str) -> str:
        """Add the command at "module.name" in this package, and return its name."""
        module, _, name = location.partition(".")
        self._commands[name] = module
        return name

    def __getitem__(self, name: str) -> click.Command:
        found = self._commands[name]
        if not isinstance(found, str):
            return found
        command: click.Command = getattr(importlib.import_module(f"actonce.cli.{found}"), name)
        return command

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._commands[name] = command

    def __delitem__(self, name: str) -> None:
        del self._commands[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)


class SectionedCommands(Commands):
    """A group that lists its commands by section, in the order in which they were added."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.commands = self._lazy = LazyCommands()
        self._sections: dict[str, list[str]] = {}

    def add_section(self, heading: str, *locations: str) -> None:
        """Add commands, each given as "module.name", under a heading, which must start with a capital letter."""
        self._sections[heading] = [self._lazy.declare(location) for location in locations]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """As click's. It precedes the parsing of the command's options, so their variables are tidied here."""
        name, command, rest = super().resolve_command(ctx, args)
        if command is not None:
            tidy_environment(command)
        return name, command, rest

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the sections as one block under "Commands:".

        Scripts read that block up to the first blank line, and take lower-case words indented by two spaces as command
        names. So sections are not separated by blank lines, and headings are indented by one space.
        """
        width = max(map(len, self.commands))
        with formatter.section("Commands"):
            for heading, names in self._sections.items():
                formatter.write(f" {heading}:\n")
                rows = [(f"{name:{width}}", self.commands[name].get_short_help_str(formatter.width)) for name in names]
                formatter.write_dl(rows)

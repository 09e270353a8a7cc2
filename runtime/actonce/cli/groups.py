"""Commands whose `--help` lists their subcommands or options under headings."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, MutableMapping
from typing import Any, ClassVar

import click

from actonce.cli.environment import tidy_environment
from actonce.cli.failure import Commands


class LazyCommands(MutableMapping[str, click.Command]):
    """Commands by name. A command's module is imported when it is looked up, so `status` loads no engine."""

    def __init__(self) -> None:
        self._commands: dict[str, click.Command | str] = {}

    def declare(self, location: str) -> str:
        """Add the command at "module.name" in this package, and return its name."""
        module, _, name = location.rpartition(".")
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
        self._sections: dict[str, dict[str, str]] = {}

    def add_section(self, heading: str, *commands: tuple[str, str]) -> None:
        """Add commands under a heading, which must start with a capital letter.

        Each is given as "module.name" and the first line of its help, so that listing them imports none.
        """
        self._sections[heading] = {self._lazy.declare(location): summary for location, summary in commands}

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
            for heading, summaries in self._sections.items():
                formatter.write(f" {heading}:\n")
                formatter.write_dl([(f"{name:{width}}", summary) for name, summary in summaries.items()])


class SectionedOptions(click.Command):
    """A command that lists its options under headings."""

    sections: ClassVar[dict[str, tuple[str, ...]]]
    """The flags under each heading. Together they must name every option."""

    def option_sections(self, ctx: click.Context) -> dict[str, list[click.Option]]:
        """The options by heading."""
        options = [option for option in self.get_params(ctx) if isinstance(option, click.Option)]
        by_flag = {flag: option for option in options for flag in option.opts}
        return {heading: [by_flag[flag] for flag in flags] for heading, flags in self.sections.items()}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the sections as one block under "Options:", which scripts read as they do "Commands:"."""
        with formatter.section("Options"):
            for heading, options in self.option_sections(ctx).items():
                formatter.write(f" {heading}:\n")
                formatter.write_dl([row for option in options if (row := option.get_help_record(ctx))])

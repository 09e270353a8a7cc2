"""The top-level command group, whose `--help` lists the commands under headings."""

from __future__ import annotations

from typing import Any

import click

from actonce.cli.failure import Commands


class SectionedCommands(Commands):
    """A group that lists its commands by section, in the order in which they were added."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._sections: dict[str, tuple[click.Command, ...]] = {}

    def add_section(self, heading: str, *commands: click.Command) -> None:
        """Add commands under a heading, which must start with a capital letter."""
        self._sections[heading] = commands
        for command in commands:
            self.add_command(command)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the sections as one block under "Commands:".

        Scripts read that block up to the first blank line, and take lower-case words indented by two spaces as command
        names. So sections are not separated by blank lines, and headings are indented by one space.
        """
        width = max(map(len, self.commands))
        with formatter.section("Commands"):
            for heading, commands in self._sections.items():
                formatter.write(f" {heading}:\n")
                rows = [
                    (f"{command.name:{width}}", command.get_short_help_str(formatter.width)) for command in commands
                ]
                formatter.write_dl(rows)

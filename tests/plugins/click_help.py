"""A plugin that keeps one test's help flags from reaching the next test.

click builds a command's help option once, from the first context that parses the command. Our commands inherit `-h`
from `actonce`, so a test that invokes one without that group would remove its `-h` for the rest of the process.
"""

import click
import pytest


def pytest_configure(config):
    cached_option = click.Command.get_help_option

    def option_for_context(command, ctx):
        option = cached_option(command, ctx)
        if option is not None and set(option.opts) != set(command.get_help_option_names(ctx)):
            command._help_option = None
            return cached_option(command, ctx)
        return option

    patch = pytest.MonkeyPatch()
    patch.setattr(click.Command, "get_help_option", option_for_context)
    config.add_cleanup(patch.undo)

"""A command has the help flags that a new process would give it, whatever ran before."""

import click
import pytest
from click.testing import CliRunner


@pytest.mark.parametrize("order", [("alone", "grouped"), ("grouped", "alone")], ids=" then ".join)
def test_only_the_group_gives_a_command_its_short_flag(order):
    command = click.Command("child")
    group = click.Group(commands=[command], context_settings={"help_option_names": ["-h", "--help"]})
    calls = {"alone": (command, ["-h"]), "grouped": (group, ["child", "-h"])}
    statuses = {name: CliRunner().invoke(*calls[name]).exit_code for name in order}
    assert statuses == {"alone": 2, "grouped": 0}

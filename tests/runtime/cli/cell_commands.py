"""Runs a command in the test's own process, for the tests of cells."""

from click.testing import CliRunner

from actonce.cli.main import commands


def actonce(line, status=0):
    result = CliRunner().invoke(commands, line.split(), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output

"""`python -m benchmarks.interfaces`, at the smallest sizes."""

import sys

import click
import click.testing
import pytest

from benchmarks import interfaces


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize("name", interfaces.INTERFACES)
def test_each_job_has_a_row_with_both_sizes(name, monkeypatch):
    monkeypatch.setattr(interfaces, "USUAL", dict.fromkeys(interfaces.USUAL, 1))
    monkeypatch.setattr(interfaces, "FACTOR", 2)
    done = click.testing.CliRunner().invoke(interfaces.main, ["--only", name], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    _, _, *rows = done.stdout.splitlines()
    assert {row.split(" | ")[1] for row in rows} == {"1 / 2"}


def test_a_wrong_result_ends_the_measurement():
    with pytest.raises(click.ClickException, match="expected 'HELLO', but got 'hello'"):
        interfaces.expect("hello", "HELLO")

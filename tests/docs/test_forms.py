"""Every form that the manual shows, or that an error message advises, is accepted where it is advised."""

import ast
import re
from contextlib import suppress

import click
import pytest
from tests.docs.pages import DOCS

from actonce import ActonceError, Agent, Settings
from actonce.cli.main import commands
from actonce.core.naming import parse_duration_s
from actonce.core.times import read_time_s
from actonce.facade.status.selection import Selection
from actonce.model.schedule import read_cron
from actonce.tasks.readiness import make_terms
from actonce_transports import TransportError
from actonce_transports.address import parse_address

REFUSALS = (ActonceError, TransportError, click.BadParameter)
EXAMPLES = {
    "duration": r"\b(?:\d+(?:ms|s|m|h|d| min))+\b|\bPT\w+|(?<=seconds such as )\d+|(?<=duration, such as )\d+",
    "time": r"\b\d{4}-\d\d-\d\dT[\d:+Z]*[\dZ]|(?<=')\d{4}-[^']+",
    "zone": r"(?<=')(?:\w+/\w+|UTC|[+-][\d:]+)(?=')",
    "cron": r"(?<=')[^' ]+(?: [^' ]+){4}(?=')|@\w+",
    "address": r"(?:\d+\.\d+\.\d+\.\d+|\[[:\d]+\]):\d+",
}


def option(command, flag):
    """Parse one option of a command."""
    found = commands.commands[command]
    parameter = next(one for one in found.params if flag in one.opts)
    return lambda value: parameter.process_value(click.Context(found), value)


# Each reader, the kinds of example that its messages give, and input that provokes each of its messages.
READERS = {
    "timeout": (lambda value: Agent("a").task("t", timeout=value), ["duration"], ["soon", "0s", "5M", "P1Y"]),
    "every": (lambda value: Agent("a").every(value), ["duration"], ["soon", "0.5s", "0s"]),
    "per": (lambda value: Agent("a").quota("q", 5, value), ["duration"], ["soon"]),
    "setting": (lambda value: Settings(retention_s=value), ["duration"], ["soon"]),
    "delay": (lambda value: make_terms(0.0, delay=value), ["duration"], ["soon"]),
    "--wait": (option("submit", "--wait"), ["duration"], ["soon"]),
    "--seconds": (option("simulate", "--seconds"), ["duration"], ["soon"]),
    "--timeout": (option("stop", "--timeout"), ["duration"], ["soon"]),
    "--since": (option("tasks", "--since"), ["duration", "time"], ["soon", "2026-01-01"]),
    "since": (lambda value: Selection.parse({"since": value}, limit=1, states=()), ["time"], ["soon"]),
    "not_before": (
        lambda value: make_terms(0.0, not_before=value),
        ["time"],
        ["soon", "2026-01-01", "2026-10-25 02:30 Europe/Berlin"],
    ),
    "tz": (lambda value: Agent("a").cron("@daily", tz=value), ["zone"], ["Mars"]),
    "zone": (lambda value: Agent("a").quota("q", 5, "day", zone=value), ["zone"], ["Mars"]),
    "cron": (lambda value: Agent("a").cron(value), ["cron"], [None, "soon", "@often", "0 8 ? * 2"]),
    "address": (parse_address, ["address"], ["host", "x://host", "a@b", "a:1/b", "::1:1", "a b:1"]),
}


@pytest.mark.parametrize("name", READERS)
def test_no_error_advises_what_it_refuses(name):
    read, kinds, provocations = READERS[name]
    for wrong in provocations:
        with pytest.raises(REFUSALS) as refused:
            read(wrong)
        advice = str(refused.value).replace(repr(wrong), "")
        examples = [example for kind in kinds for example in re.findall(EXAMPLES[kind], advice)]
        assert examples, f"no example in: {advice}"
        for example in examples:
            read(example)


def test_every_option_that_takes_seconds_takes_a_duration():
    def options(command):
        yield from command.params
        for below in getattr(command, "commands", {}).values():
            yield from options(below)

    in_seconds = [one for one in options(commands) if one.name.endswith("_s") or one.metavar == "SECONDS"]
    assert len(in_seconds) >= 3
    assert {one.opts[0]: one.type.convert("PT2S", one, None) for one in in_seconds} == {
        one.opts[0]: 2.0 for one in in_seconds
    }


@pytest.mark.parametrize(
    ("heading", "read"),
    [
        ("Durations", parse_duration_s),
        ("Times", read_time_s),
        ("Cron lines", lambda line: read_cron(line, "UTC")),
        ("Addresses", parse_address),
    ],
)
def test_the_examples_of_the_manual_are_accepted(heading, read):
    section = (DOCS / "reference" / "forms.md").read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\|.*\|(.*)\|$", section, re.MULTILINE)
    examples = []
    for code in re.findall("`(.*?)`", " ".join(cells)):
        with suppress(ValueError):  # a name or a call
            examples.append(ast.literal_eval(code))
    assert len(examples) >= 5
    for example in examples:
        assert read(example)

"""The tool of the guide "Start from a web app", put into a new project as the guide says."""

import runpy
from pathlib import Path

import pytest
from tests.docs.web_app import add_tool
from tests.marks import require

from actonce.testing import Harness

pytestmark = pytest.mark.slow


@pytest.fixture
def bot(load):
    require("openai")
    add_tool(Path())
    with Harness(load("app.bot").agent, strict=True) as harness:
        yield harness


@pytest.fixture
def project_tests(bot):
    return runpy.run_path("tests/test_bot.py")


def test_the_guides_test_of_its_tool_passes(bot, project_tests):
    project_tests["test_a_table_is_booked_once_despite_a_crash"](bot)


def test_the_guides_tool_books_no_declined_table(bot, project_tests):
    turn = project_tests["say"](bot, "Book a table for 4")
    turn.signal("approval", False)
    assert "Nothing was booked." in turn.result()
    assert bot.posts("orders") == []


@pytest.mark.parametrize("people", [0, 13])
def test_the_guides_tool_refuses_a_party_that_does_not_fit(bot, project_tests, people):
    assert "We can seat 1 to 12 people." in project_tests["say"](bot, f"Book a table for {people}").result()
    assert bot.posts("orders") == []

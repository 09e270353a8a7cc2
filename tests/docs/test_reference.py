"""The generated reference pages match the code."""

import re
from functools import cache

import pytest
from tests.docs import reference
from tests.marks import require

import actonce

pytestmark = pytest.mark.slow


@cache
def pages() -> dict[str, str]:
    require("openai")  # for actonce.loop
    return reference.pages()


@pytest.mark.parametrize("name", ["api.md", "cli.md", "errors.md", "http.md", "settings.md"])
def test_the_page_is_current(name: str) -> None:
    path = reference.FOLDER / name
    if not path.exists() or path.read_text(encoding="utf-8") != pages()[name]:
        pytest.fail(f"runtime/docs/reference/{name} is out of date. Run `{reference.COMMAND}`.", pytrace=False)


def test_every_exported_name_is_documented() -> None:
    documented = set(re.findall(r"`(?:actonce\.)?(\w+)`", "".join(pages().values())))
    assert set(actonce.__all__) <= documented


def section(page: str, heading: str, until: str) -> str:
    return pages()[page].partition(f"# `{heading}`\n")[2].partition(until)[0]


def test_each_command_names_all_its_options() -> None:
    connection = "".join(map(reference.describe, reference.CONNECTION_OPTIONS))
    for path, command in reference.subcommands(reference.commands, ("actonce",)):
        text = section("cli.md", " ".join(path), until="# `actonce").replace("All [connection options]", connection)
        flags = {option.opts[0] for option in reference.visible_options(command)}
        assert flags <= set(re.findall(r"`(-[\w-]+)", text)), path


def test_a_class_names_the_members_that_it_shares_with_another() -> None:
    require("openai")
    exported = {name: thing for module in reference.PUBLIC_MODULES for name, thing in reference.exports(module).items()}
    for name in reference.SHARES_METHODS_OF:
        named = re.findall(r"[`.](\w+)", section("api.md", name, until="\n### "))
        assert {one for one in reference.methods(exported[name]) if one[0] != "_"} <= set(named), name


def test_the_pages_do_not_depend_on_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = pages()
    monkeypatch.setenv("COLUMNS", "40")
    assert reference.pages() == expected


def test_docstring_sections_become_lists_and_indented_text_becomes_code() -> None:
    docstring = """Submit a task.

        await submit("reply")

    Args:
        kind: the handler's
            name.
        key: optional.
    """
    assert reference.markdown(docstring) == (
        'Submit a task.\n\n```\nawait submit("reply")\n```\n\nArgs:\n\n'
        "- `kind`: the handler's name.\n- `key`: optional."
    )


@pytest.mark.parametrize(
    ("name", "first", "heading", "later"),
    [
        ("api.md", "[`ctx.step`]", "## Index", "[`Client`]"),
        ("api.md", "#### `Context.patched`", "## For adapters", "#### `Context.run_state`"),
        ("settings.md", "- `slots`", "## Tuning", "- `tick_s`"),
        ("cli.md", "- `--bootstrap-expect", "### Tuning options", "- `--max-pending"),
    ],
)
def test_what_most_users_need_comes_first(name, first, heading, later):
    assert pages()[name].index(first) < pages()[name].index(heading) < pages()[name].index(later)

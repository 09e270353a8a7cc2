"""Numbers, sources, paths, indentation and cells arrive as a model wrote them."""

import pytest
from tests.runtime.channels.dialects import each_dialect, shown_parts

from actonce.channels.markdown import TELEGRAM, render_markdown

SOURCES = "\n\n[1]: https://a.example/1\n[2]: https://a.example/2"
FIRST = '<a href="https://a.example/1">[1]</a>'
SECOND = '<a href="https://a.example/2">[2]</a>'


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1. a\n2. b\n2. c\n4. d", "1. a\n2. b\n2. c\n4. d"),
        ("1. a\n1. b\n3. c", "1. a\n1. b\n3. c"),
        ("1. a\n   1. x\n   1. y\n1. b", "1. a\n    1. x\n    2. y\n2. b"),
        (f"Hot [1][2].{SOURCES}", f"Hot {FIRST}{SECOND}."),
        (f"Hot [3][2] [1].{SOURCES}", f"Hot [3]{SECOND} {FIRST}."),
        (f"[See][1] [2]{SOURCES}", f'<a href="https://a.example/1">See</a> {SECOND}'),
        ("[see [1][2]](https://a.example)", '<a href="https://a.example">see [1][2]</a>'),
        (r"In C:\a, user\_name, or C:\a b\.", r"In C:\a, user_name, or C:\a b."),
        ("- a\n  b\n   c", "• a\n    b\n    c"),
    ],
)
def test_what_is_sent(text, expected):
    assert render_markdown(text, TELEGRAM) == expected


@each_dialect
@pytest.mark.parametrize(
    "text",
    [
        r"Copy it to D:\Backups\My Files\.hidden today.",
        r"C:\Program Files (x86)\_old\My big file set\#1",
        "project/\n└── tests/\n    └── test_a.py",
    ],
)
def test_paths_and_trees_stay(dialect, text):
    (shown,) = shown_parts(text, dialect, 2000)
    assert shown.text.replace("\xa0", " ") == text


@pytest.mark.parametrize(
    ("row", "cells"),
    [
        ("| or | `a || b` |", ["or", "a || b"]),
        ("`ls | wc` | `a \\| b`", ["ls | wc", "a | b"]),
        ("| Bayes | $P(A|B)$ |", ["Bayes", "$P(A|B)$"]),
        ("| \\(|x|^2\\) | $|x|_1$ |", ["\\(|x|^2\\)", "$|x|_1$"]),
        ("| $|x|$ | abs |", ["$|x|$", "abs"]),
        ("|$5|$6|7$|8$|", ["$5", "$6", "7$", "8$"]),
    ],
)
def test_a_pipe_in_code_or_a_formula_is_no_border(row, cells):
    last = render_markdown(f"| a | b |\n|---|---|\n{row}", TELEGRAM).removesuffix("</pre>").splitlines()[-1]
    assert "".join(last.split()) == "".join("|".join(cells).split())
    assert all(cell in last for cell in cells)

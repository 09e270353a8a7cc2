"""Splitting long texts, and the error for a missing library."""

import importlib
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actonce.channels.splitting import split_text, utf16_length


def escaped_length(text):
    return utf16_length(text.replace("&", "&amp;"))


@given(st.text("ab \n&🙂\u0301\u200d", max_size=200), st.integers(5, 40))
def test_parts_fit_and_lose_only_blanks(text, limit):
    parts = split_text(text, limit=limit, size=escaped_length)
    assert all(part.strip() and escaped_length(part) <= limit for part in parts)
    assert "".join("".join(parts).split()) == "".join(text.split())


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("0123456789", ["0123456789"]),
        ("one two three", ["one two ", "three"]),
        ("first\na b c d", ["first\n", "a b c d"]),
        ("🙂" * 6, ["🙂" * 5, "🙂"]),
        ("012345678e\u0301", ["012345678", "e\u0301"]),
        ("0123456👩\u200d🚀", ["0123456", "👩\u200d🚀"]),
        (" \n", []),
    ],
)
def test_where_a_text_is_cut(text, parts):
    assert split_text(text, limit=10) == parts


@pytest.mark.parametrize(("name", "library"), [("telegram", "telegram"), ("slack", "aiohttp"), ("discord", "aiohttp")])
def test_a_missing_extra_names_the_install_command(name, library, monkeypatch):
    for loaded in [one for one in sys.modules if one.startswith(f"actonce.channels.{name}")]:
        monkeypatch.delitem(sys.modules, loaded)
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(ImportError, match=rf"pip install '\.\[{name}\]'"):
        importlib.import_module(f"actonce.channels.{name}")

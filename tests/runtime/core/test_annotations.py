"""Annotations that are text. Those of a nested function, such as a wait's steps, are resolved in every call."""

import typing
from typing import Any

import pytest

from actonce.core.values.annotations import Unresolved, resolve


def test_the_name_of_a_class_is_not_evaluated_and_the_first_scope_gives_it(monkeypatch):
    monkeypatch.delattr(typing, "get_type_hints")
    assert resolve("Any", {}, {"Any": Any}) is Any
    assert resolve("Any", {"Any": int}, {"Any": Any}) is int


def test_any_other_text_is_evaluated():
    assert resolve("Names", {"Names": "list[Name]", "Name": str}) == list[str]
    assert resolve("int", {}) is int
    with pytest.raises(Unresolved):
        resolve("Missing", {})

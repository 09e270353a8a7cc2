"""Which `returns=` of a wait an approval or a rejection can answer."""

from dataclasses import dataclass
from typing import Annotated, Any, Literal, NewType

import pytest

from actonce.features.waits.terms import expected_by


@dataclass
class Verdict:
    approves: bool


@pytest.mark.parametrize(
    "returns",
    [None, bool, Any, object, bool | None, bool | str, Literal[True, False], Annotated[bool, []], NewType("Ok", bool)],
)
def test_a_type_that_takes_both_booleans_needs_no_value(returns):
    assert not expected_by("price", returns).description


@pytest.mark.parametrize(
    "returns",
    [int, float, str, dict, list[bool], Verdict, Verdict | None, Literal["yes"], Literal[0, 1], Literal[True]],
)
def test_any_other_type_needs_one(returns):
    assert expected_by("price", returns).description

"""Reading `traceparent` and `tracestate`."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actonce.core.trace_context import parse_trace_context
from actonce_crdt import Trace, encode

IDS = "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7"


@pytest.mark.parametrize("header", [f"00-{IDS}-01", f" 00-{IDS}-01\t", f"00-{IDS}-f1", f"07-{IDS}-01-later"])
def test_a_valid_header_is_passed_on_as_version_0(header):
    assert parse_trace_context(header).traceparent == f"00-{IDS}-01"


@pytest.mark.parametrize(
    "header",
    [
        *(None, "", f"ff-{IDS}-01", f"00-{IDS}-01-more", f"00-{IDS.upper()}-01", f"00-{IDS}", f"00-{IDS}-01\n"),
        *(f"00-{'0' * 32}-{'1' * 16}-01", f"00-{'1' * 32}-{'0' * 16}-01", f"00-{IDS}-01, 00-{IDS}-01"),
    ],
)
def test_a_malformed_header_is_ignored(header):
    assert parse_trace_context(header, "a=1") is None


@given(st.text() | st.text(alphabet="a=, \t", min_size=500, max_size=520))
def test_any_state_can_be_stored_and_sent(state):
    context = parse_trace_context(f"00-{IDS}-01", state)
    assert encode(Trace("t", 1, "a", "t", False, context.traceparent, context.state))
    assert all(" " <= char <= "~" for char in context.state)
    assert context.state == context.state.strip()


@pytest.mark.parametrize(
    ("sizes", "kept"), [([9, 250, 250, 9], [0, 1, 3]), ([100] * 6, range(4)), ([1] * 40, range(32))]
)
def test_a_long_state_loses_only_entries(sizes, kept):
    entries = [f"k{index}={'v' * size}" for index, size in enumerate(sizes)]
    assert parse_trace_context(f"00-{IDS}-01", ", ".join(entries)).state == ",".join(entries[index] for index in kept)

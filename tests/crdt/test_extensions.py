"""Entries of a later release: their header is legible, and compaction keeps their bytes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode as encode_struct

from actonce_crdt import (
    Cut,
    Document,
    Extension,
    Header,
    MeshVersion,
    Rules,
    State,
    Unknown,
    Upgrade,
    decode,
    read_header,
    rewrite,
)
from actonce_crdt.packing import pack


class Signal(Extension, frozen=True, tag="later-signal"):
    """A type as a later release would declare it."""

    value: bytes


@pytest.mark.parametrize("required", [True, False])
def test_an_extension_names_its_task_and_whether_it_may_be_ignored(required):
    data = encode_struct(Signal("s", 1, "a", "reply/1", required, b"yes"))
    assert isinstance(decode(data), Unknown)
    assert read_header(data) == Header("later-signal", "a", ("reply/1",), required)


@pytest.mark.parametrize(
    ("values", "tasks"),
    [
        (("later", "reply/1", 1, "a", 7), ("reply/1",)),
        (("task", "reply/1", 1, "a", "reply", False, "with other fields"), ("reply/1",)),
        (("step", "reply/1/1.a.1", 1, "a", "reply/1", "with other fields"), ("reply/1",)),
        (("receipt", "reply/x/y/#1", 1, "a", "with other fields"), ("reply", "reply/x", "reply/x/y")),
        (("tally", "c:visits", 1, "a", "with other fields"), ()),
        (("too", "short"), ()),
    ],
)
def test_any_other_unreadable_entry_is_required(values, tasks):
    header = read_header(pack(values))
    assert header.required
    assert header.tasks == tasks


@given(st.binary(max_size=60))
def test_any_bytes_have_a_header(data):
    assert isinstance(read_header(data), Header)


def test_compaction_copies_unreadable_entries_byte_for_byte():
    extension = encode_struct(Signal("s", 1, "a", "reply/1", False, b"yes"))
    extended = pack(("cancel", "reply/1", 1, "a", 1, "a further field"))
    document = Document("a", 1)
    document.append([extension, extended])
    state = State.fold([((1, 0), decode(extension))])
    rules = Rules(retention=lambda task: 0, pinned=lambda task: False)
    made = rewrite(state, document.front("a", 2), {(1, 1): extended}, 1, rules, Cut("a", 2, "a"))
    assert made.entries == (extension, extended)


def test_the_mesh_version_never_goes_down():
    assert State().mesh_version == 0
    entries = [MeshVersion("version", 1, "a", 3), MeshVersion("version", 2, "b", 2)]
    for ordered in (entries, entries[::-1]):
        assert State.fold(((1, clock), entry) for clock, entry in enumerate(ordered)).mesh_version == 3


def test_a_later_process_voids_an_agreement_whatever_the_clocks_say():
    agreed = Upgrade("b", 9, "b", 2, 1, "agreed")
    rolled_back = Upgrade("b", 1, "a", 2, 2, "pending")
    assert State.fold([((1, 0), agreed), ((2, 0), rolled_back)]).upgrades["b"] == rolled_back

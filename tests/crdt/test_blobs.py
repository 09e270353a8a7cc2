"""References to blobs in the value fields of entries."""

import pytest

from actonce_crdt import (
    BlobRef,
    Claim,
    Done,
    Intent,
    MemoryWrite,
    Receipt,
    Step,
    Task,
    ValueInvalid,
    blob_refs,
    pack_value,
    parse_ref,
    same_value,
    unpack_value,
)
from actonce_crdt.blobs import Slice

PACKED = pack_value("x" * 50_000)
REF = BlobRef.of(PACKED)


def records_with(value):
    return [
        Task("k/1", 1, "a", "k", value),
        Done("k/1", 1, "a", 1, True, value),
        Step("k/1/1.a.1", 1, "a", "k/1", 1, 1, 0, "", 0, "plan", "", value),
        Intent("k/1/#1", 1, "a", "k/1", 1, "room", value),
        Receipt("k/1/#1", 1, "a", 1, value),
        MemoryWrite("r/name", 1, "a", value, (), 0, ""),
    ]


def test_every_value_field_can_refer_to_a_blob():
    assert [blob_refs(record) for record in records_with(REF.encode())] == [(REF.digest,)] * 6
    assert [blob_refs(record) for record in records_with(PACKED)] == [()] * 6
    assert blob_refs(Claim("k/1", 1, "a", 1, 1)) == ()


def test_no_value_reads_as_a_reference_and_no_reference_as_a_value():
    assert parse_ref(REF.encode()) == REF
    assert parse_ref(pack_value(REF.encode()[2:])) is None
    with pytest.raises(ValueInvalid):
        unpack_value(REF.encode())


def test_a_reference_with_pieces_names_their_blobs_and_equals_the_whole_value():
    one, two = b"1" * 32, b"2" * 32
    for packed in (PACKED, pack_value({"b": 1, "a": 2})):
        ref = BlobRef.of(packed)._replace(pieces=(Slice(one, 0, 5), Slice(two, 3, 9), Slice(one, 5, 7)))
        assert parse_ref(ref.encode()) == ref
        assert [blob_refs(record) for record in records_with(ref.encode())] == [(one, two)] * 6
        assert same_value(ref.encode(), packed)
        assert same_value(ref.encode(), BlobRef.of(packed).encode())


@pytest.mark.parametrize("pieces", [[], [[b"short", 0, 1]], [[b"1" * 32, -1, 1]], [[b"1" * 32, 0]], "text"])
def test_malformed_pieces_make_no_reference(pieces):
    assert parse_ref(REF.encode() + REF.digest + pack_value(pieces)) is None


def test_an_inline_value_equals_its_reference():
    other = pack_value("y" * 50_000)
    assert same_value(PACKED, REF.encode())
    assert same_value(REF.encode(), PACKED)
    assert not same_value(other, REF.encode())
    assert not same_value(BlobRef.of(other).encode(), REF.encode())
    assert not same_value(PACKED, other)

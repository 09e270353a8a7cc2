"""The joins behind deletions and corrections of memory."""

from functools import reduce

from hypothesis import given
from hypothesis import strategies as st

from actonce_crdt import (
    Clear,
    Done,
    Lost,
    MemoryWrite,
    Tally,
    Void,
    Written,
    corrections,
    decode,
    encode,
    losing_writes,
)
from actonce_crdt.memory.clears import WRITERS_MAX, Writers, include_writer, join_clears, lift_clear, lift_clears
from actonce_crdt.memory.spans import count_below, span, union
from actonce_crdt.memory.state import lift_tallies, lift_writes

from .records import clears, names, small

KEY = "r:k\0"


def memory_write(author: str, stamp: int, seen: tuple[tuple[str, int], ...] = (), key: str = KEY) -> MemoryWrite:
    return MemoryWrite(key, stamp, author, f"{author}{stamp}".encode(), seen, 0, "t")


def values(*records: MemoryWrite | Lost) -> list[bytes]:
    return [one.value for one in lift_writes(records).values(0)]


@given(st.lists(st.tuples(small, small)), small)
def test_spans_are_sets(ranges: list[tuple[int, int]], limit: int) -> None:
    numbers = {number for start, stop in ranges for number in range(start, stop)}
    joined = union(span(start, stop) for start, stop in ranges)
    assert list(joined) == sorted(set(joined))
    assert count_below(joined, limit) == sum(number < limit for number in numbers)


@given(st.lists(clears, min_size=1, max_size=5), names, small, st.sampled_from("123"))
def test_joined_clears_cover_what_any_of_them_covers(found: list[Clear], author: str, stamp: int, member: str) -> None:
    write = memory_write(author, stamp, key=f"l:seen\0{member}")
    joined = lift_clears(found)
    assert joined == reduce(join_clears, map(lift_clear, reversed(found)))
    assert joined.covers(write) == any(lift_clear(one).covers(write) for one in found)


def test_many_authors_share_a_stamp_and_stay_covered() -> None:
    writes = [memory_write(f"n{number}", number + 1) for number in range(2 * WRITERS_MAX)]
    writers: Writers = {}
    for write in writes:
        include_writer(writers, write)
    assert len(writers) <= WRITERS_MAX + 1
    others = writers.pop("")
    state = lift_clear(Clear("x:k\0", 1, "a", tuple(sorted(writers.items())), others, "", ""))
    assert all(map(state.covers, writes))
    assert not state.covers(memory_write("new", 10_000))


def test_a_lost_write_never_wins_and_never_empties_a_place() -> None:
    base = (("c", 1),)
    winner, loser, mark = memory_write("a", 2, base), memory_write("b", 3, base), Lost(KEY, 3, "b")
    assert values(winner, loser, mark) == [b"a2"]
    assert values(loser, mark) == [b"b3"]
    assert values(winner, loser, mark, Lost(KEY, 2, "a")) == [b"b3", b"a2"]
    assert values(winner, memory_write("b", 3, (("b", 2), *base)), mark) == [b"a2", b"b3"], (
        "it carries a write of its side"
    )
    assert lift_writes([mark, memory_write("a", 4, (("b", 3),))]).lost == ()


def test_any_number_of_void_ranges_can_be_written_down() -> None:
    void = Void("c:k\0", 1, "a", "j", tuple(range(200_000)), (1, 2))
    state = lift_tallies([Tally("c:k\0", 1, "a", "j", 1, 200_000, 5, ""), void])
    assert state.value == 100_000 - 4
    assert lift_tallies([decode(encode(one)) for one in state.records()]) == state  # type: ignore[misc]


def test_each_outcome_has_its_own_writes_even_of_one_author() -> None:
    first, second = (Written("t", stamp, "a", (), (("l:k\0m", stamp - 1),), (), ()) for stamp in (10, 20))
    outcomes = [Done("t", 11, "a", 1, True, b""), Done("t", 21, "a", 2, True, b"")]
    assert losing_writes([first, second, *outcomes]) == [first]
    assert losing_writes([first, outcomes[0], Done("t", 30, "b", 3, False, b"")]) == []
    (tombstone,) = corrections(first)
    assert values(memory_write("a", 9, key="l:k\0m"), tombstone) == []  # type: ignore[arg-type]

"""Memory counts once: the entries that undo the writes of a task's losing outcomes.

Outcomes have a total order (`task.done_order`), and a success is never voided. So an outcome that has lost stays a
loser whatever arrives later, and a correction never has to be taken back. Corrections are a function of the loser's
`Written` entries alone: every replica derives the same bytes, and may write them any number of times.

A failure may have kept writes too (`keeps.py`). It loses to a later keep of its generation, and to a success that has
not known of it, since both have made those writes again. Of several successes, one of the lowest generation wins, since
the others rest on a keep that has lost to it. These orders are total too.
"""

import math
from collections.abc import Iterable, Iterator

from .entries import Done, Record, Step
from .keeps import counted_keeps, keeps_among, stated_generation
from .memory.entries import Lost, MemoryWrite, Void, Written
from .memory.spans import span
from .step import Note, note_fields
from .task import done_order

_KEPT, _ = note_fields(Note.KEPT, "", "")


def losing_writes(records: Iterable[Record]) -> list[Written]:
    """Among the entries of one task, those that list the writes of an outcome that lost to another one."""
    records = list(records)
    if Written not in map(type, records):
        return []
    successes = [one for one in records if type(one) is Done and one.ok and not one.how]
    written = {one for one in records if type(one) is Written}
    keep_notes = [one for one in records if type(one) is Step and one.name.endswith(_KEPT)]
    if len(successes) < 2 and not keep_notes:
        return []

    generations = {success: stated_generation(success, records) for success in successes}
    winner = max(successes, key=lambda success: (-(generations[success] or 0), done_order(success)), default=None)
    rewritten_from = min((stated for stated in generations.values() if stated is not None), default=math.inf)
    keeps = keeps_among(records)
    standing = {one for keep in counted_keeps(keeps) if keep.generation < rewritten_from for one in keep.written}
    kept = {one for keep in keeps for one in keep.written}

    def has_lost(one: Written) -> bool:
        return one not in standing if one in kept else _outcome_of(one, successes) not in (None, winner)

    return sorted(filter(has_lost, written), key=lambda one: (one.stamp, one.author))


def _outcome_of(written: Written, successes: Iterable[Done]) -> Done | None:
    later = (done for done in successes if done.author == written.author and done.stamp > written.stamp)
    return min(later, key=lambda done: done.stamp, default=None)


def corrections(written: Written) -> Iterator[MemoryWrite | Lost | Void]:
    """The entries that take back these writes. They name the loser as their author, whoever writes them."""
    author = written.author
    for key, journal, plus_from, plus_to, minus_from, minus_to in written.counts:
        plus = span(plus_from, plus_to)
        minus = span(minus_from, minus_to)
        if plus or minus:
            yield Void(key=key, stamp=written.stamp, author=author, journal=journal, plus=plus, minus=minus)
    for key, stamp in written.items:
        seen = ((author, stamp),)
        yield MemoryWrite(key=key, stamp=stamp + 1, author=author, value=b"", seen=seen, expires_ms=0, task=written.key)
    for key, stamp in written.puts:
        yield Lost(key=key, stamp=stamp, author=author)

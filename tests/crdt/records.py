"""Hypothesis strategies for records. Keys, names and numbers come from small sets, so that records often meet."""

from typing import Any

from hypothesis import strategies as st

from actonce_crdt import (
    Attributes,
    Cancel,
    CellLayout,
    Claim,
    Clear,
    Cool,
    Cursor,
    Cut,
    Departure,
    Done,
    Doubt,
    Erase,
    Floor,
    FloorPage,
    Gift,
    Grant,
    Intent,
    Lapse,
    Lost,
    Mark,
    MemoryWrite,
    MeshVersion,
    Origin,
    Passed,
    Policy,
    Proposal,
    Receipt,
    Record,
    Release,
    Reopen,
    Roster,
    Seal,
    Share,
    Shut,
    Signal,
    Step,
    Switch,
    Tally,
    Task,
    Ticket,
    Token,
    Trace,
    Try,
    Turn,
    Unknown,
    Upgrade,
    Void,
    Waiting,
    Written,
    encode,
    place,
)
from actonce_crdt.horizon.state import FLOOR_KEY, _hash
from actonce_crdt.packing import pack

small = st.integers(0, 3)
stamps = st.integers(0, 3) | st.integers(0, (1 << 63) - 1)
names = st.sampled_from(["a", "b", "node-1"])
task_keys = st.sampled_from(["t1", "shared"])
effect_keys = st.sampled_from(["e1", "shared"])
step_keys = st.sampled_from(["s1", "shared"])
blobs = st.binary(max_size=3)


def tasks(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Task]:
    after = st.lists(task_keys, max_size=2).map(tuple)
    terms = (st.integers(-2, 2), small, after, st.booleans(), st.sampled_from(["", "t1"]), st.sampled_from([0, 8, 256]))
    return st.builds(Task, keys, stamps, names, st.sampled_from(["reply", "post"]), blobs, *terms)


def claims(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Claim]:
    return st.builds(Claim, keys, stamps, names, small, small)


def tries(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Try]:
    return st.builds(Try, keys, stamps, names, small, st.integers(1, 3), small, st.text(max_size=2))


def dones(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Done]:
    return st.builds(Done, keys, stamps, names, small, st.booleans(), blobs, st.sampled_from(["", "aside", "skipped"]))


def passes(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Passed]:
    return st.builds(Passed, keys, stamps, names, small, small)


def cancels(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Cancel]:
    return st.builds(Cancel, keys, stamps, names, small)


def reopens(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Reopen]:
    return st.builds(Reopen, keys, stamps, names, small, small, small)


def grants(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Grant]:
    return st.builds(Grant, keys, stamps, names, small, names, small, st.sampled_from(["j1", "j2"]), small, small)


def turns(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Turn]:
    conversations = st.sampled_from(["chat/1", "chat/2"])
    return st.builds(Turn, keys, stamps, names, task_keys, st.just(True), conversations, stamps, task_keys, small)


def policies(keys=task_keys):
    flags = st.booleans()
    return st.builds(Policy, keys, stamps, names, task_keys, flags, stamps, flags, st.sampled_from(["", "g"]), flags)


def tickets(keys=task_keys):
    small = st.integers(1, 3)
    return st.builds(Ticket, keys, stamps, names, task_keys, st.just(True), small, small, small, st.booleans())


def origins(keys=task_keys):
    return st.builds(Origin, keys, stamps, names, task_keys, st.just(False), st.sampled_from(["k/c", "k/d"]))


def attributes(keys=task_keys, epochs=small):
    return st.builds(Attributes, keys, stamps, names, task_keys, st.just(False), epochs, blobs, blobs)


def erasures():
    by_name = st.dictionaries(names, stamps).map(lambda found: tuple(sorted(found.items())))
    header = (st.just("e:s"), stamps, names, task_keys, st.just(True))
    return st.builds(Erase, *header, st.just("k/c"), stamps, stamps, by_name, by_name, by_name, by_name)


def traces(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Trace]:
    return st.builds(Trace, keys, stamps, names, task_keys, st.just(False), names, st.sampled_from(["", "a=1"]))


def releases(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Release]:
    return st.builds(Release, keys, stamps, names, small, small)


def waitings(keys: st.SearchStrategy[str] = task_keys) -> st.SearchStrategy[Waiting]:
    conditions = st.lists(st.tuples(st.just("signal"), names, small, small, small), max_size=2).map(tuple)
    return st.builds(Waiting, keys, stamps, names, keys, st.just(True), small, conditions, st.booleans(), st.just(()))


signals = st.builds(
    Signal, step_keys, stamps, names, task_keys, st.just(True), names, names, st.booleans(), small, blobs
)
seals = st.builds(Seal, st.just("sealed"), stamps, names, small, small, stamps)  # test_history.py adds their runs
proposals = st.builds(Proposal, step_keys, stamps, names, task_keys, small, small, blobs, blobs)

ballots = st.just((0, "")) | st.tuples(small, names)
journals = st.sampled_from(["j1", "j2"])
voters = st.dictionaries(names, journals, max_size=3).map(lambda found: tuple(sorted(found.items())))
versions = st.sampled_from(["1", "2"])
acts = st.sampled_from(["propose", "promise", "offer", "accept", "active"])


def rosters(keys: st.SearchStrategy[str] = versions) -> st.SearchStrategy[Roster]:
    return st.builds(Roster, keys, stamps, names, acts, ballots, journals, voters, ballots)


def intents(keys: st.SearchStrategy[str] = effect_keys) -> st.SearchStrategy[Intent]:
    return st.builds(Intent, keys, stamps, names, task_keys, small, st.just("room"), blobs, st.sampled_from([0, 8]))


def receipts(keys: st.SearchStrategy[str] = effect_keys) -> st.SearchStrategy[Receipt]:
    return st.builds(Receipt, keys, stamps, names, small, blobs)


def doubts(keys: st.SearchStrategy[str] = effect_keys) -> st.SearchStrategy[Doubt]:
    words = st.sampled_from(["found", "resend", "refused", "sending", "skipped", "open"])
    return st.builds(Doubt, keys, stamps, names, small, words, small)


def steps(keys: st.SearchStrategy[str] = step_keys) -> st.SearchStrategy[Step]:
    claim = (small, st.integers(1, 3), small, st.sampled_from(["", "a", "b"]), small)
    return st.builds(
        Step, keys, stamps, names, task_keys, *claim, st.sampled_from(["", "one", "two"]), st.just("f"), blobs
    )


marks = st.builds(Mark, step_keys, stamps, names, small, st.sampled_from(["hourly", "daily"]))
cursors = st.builds(Cursor, step_keys, stamps, names, small, st.integers(1, 3), blobs)


resources = st.sampled_from(["q/requests", "shared"])
holders = st.sampled_from(["a/1", "b/1", "a/2"])


def gifts(keys: st.SearchStrategy[str] = resources) -> st.SearchStrategy[Gift]:
    givers = holders | st.just("b/1!")
    return st.builds(Gift, keys, stamps, names, givers, holders | st.just("-"), small, small)


def shares(keys: st.SearchStrategy[str] = resources) -> st.SearchStrategy[Share]:
    return st.builds(Share, keys, stamps, names, holders, *([small] * 6))


def lapses(keys: st.SearchStrategy[str] = resources) -> st.SearchStrategy[Lapse]:
    return st.builds(Lapse, keys, stamps, names, holders, small, st.sampled_from(["j", "k"]), small)


def cools(keys: st.SearchStrategy[str] = resources) -> st.SearchStrategy[Cool]:
    return st.builds(Cool, keys, stamps, names, st.integers(0, 100_000), small)


write_places = st.sampled_from([place("r", "mood"), place("s", "seen", "x"), "shared"])
contexts = st.dictionaries(names, small, max_size=2).map(lambda found: tuple(sorted(found.items())))
counters = st.sampled_from([place("c", "posts"), "shared"])


def memory_writes(keys: st.SearchStrategy[str] = write_places) -> st.SearchStrategy[MemoryWrite]:
    return st.builds(MemoryWrite, keys, stamps, names, blobs, contexts, small, st.sampled_from(["", "t1"]))


def tallies(keys: st.SearchStrategy[str] = counters) -> st.SearchStrategy[Tally]:
    return st.builds(Tally, keys, stamps, names, journals, small, small, small, st.sampled_from(["", "t1"]))


bounds = st.sets(small, max_size=4).map(lambda found: tuple(sorted(found))[: len(found) // 2 * 2])
voids = st.builds(Void, counters, stamps, names, journals, bounds, bounds)
losts = st.builds(Lost, write_places, stamps, names)
clears = st.builds(
    Clear, st.just("x:seen\0"), stamps, names, contexts, small, st.sampled_from(["", "1", "2"]), st.just("")
)
stamped = st.lists(st.tuples(write_places, small), max_size=2).map(tuple)
increments = st.lists(st.tuples(counters, journals, small, small, small, small), max_size=2).map(tuple)
writtens = st.builds(Written, st.just("t1"), stamps, names, increments, stamped, stamped, stamped)

targets = st.sampled_from(["agent", "shared"])
dots = st.dictionaries(names, st.integers(1, 4), max_size=3).map(lambda found: tuple(sorted(found.items())))


def switches(keys: st.SearchStrategy[str] = targets) -> st.SearchStrategy[Switch]:
    modes = st.sampled_from(["run", "drain", "pause", "stop", "halt"])
    return st.builds(Switch, keys, stamps, names, st.integers(1, 4), modes, dots, st.sampled_from(["", "why"]))


def shuts(keys: st.SearchStrategy[str] = targets) -> st.SearchStrategy[Shut]:
    return st.builds(Shut, keys, stamps, names, dots)


def _floor(stamp: int, author: str, keeper: str, number: int, until: int, kept: set[tuple[str, int]]) -> Floor:
    marks = b"".join(sorted({_hash(task) + asked.to_bytes(8, "big") for task, asked in kept}))
    return Floor(FLOOR_KEY, stamp, author, keeper, number, until, (), marks)


floors = st.builds(
    _floor, stamps, names, holders, st.integers(1, 3), stamps, st.sets(st.tuples(task_keys, small), max_size=2)
)
pages = floors.map(
    lambda one: FloorPage(one.key, one.stamp, one.author, "", True, one.keeper, one.number, one.until, one.kept)
)
cuts = st.builds(Cut, names, stamps, names)
mesh_versions = st.builds(MeshVersion, st.just("version"), stamps, names, st.integers(1, 3))
causes = st.sampled_from(["evicted", "removed", "retired"])
departures = st.builds(Departure, names, stamps, names, st.just(""), st.just(False), small, causes)
stances = st.sampled_from(["pending", "agreed", "retired"])
upgrades = st.builds(Upgrade, names, stamps, names, st.integers(2, 3), small, stances)
layouts = st.builds(
    lambda stamp, author, epoch, revision: CellLayout(
        "layout", stamp, author, "", True, "b", epoch + 1, revision, b"{}"
    ),
    *(stamps, names, small, small),
)
tokens = st.builds(
    lambda key, stamp, author, revoked: Token(key, stamp, author, "", False, b"d", "", ("read",), "", 1, 0, revoked),
    *(task_keys, stamps, names, st.booleans()),
)


def _unknown(key: str, stamp: int, author: str, rest: list[Any]) -> Unknown:
    return Unknown(key, stamp, author, "later", pack(("later", key, stamp, author, *rest)))


unknowns = st.builds(_unknown, task_keys, stamps, names, st.lists(small | st.text(max_size=2), max_size=2))

task_records = st.one_of(
    *(tasks(), claims(), tries(), dones(), passes(), cancels(), reopens(), grants(), releases(), turns(), traces()),
    policies(),
    tickets(),
    origins(),
    attributes(),
)
effect_records = st.one_of(intents(), receipts(), doubts())
quota_records = st.one_of(gifts(), shares(), lapses(), cools())
control_records = st.one_of(switches(), shuts())
records: st.SearchStrategy[Record] = st.one_of(
    *(task_records, effect_records, quota_records, control_records, rosters(), steps(), marks, unknowns),
    *(memory_writes(), tallies(), cursors, floors, cuts, mesh_versions, upgrades, voids, losts, clears, writtens),
    *(waitings(), signals, seals, proposals, pages, tokens, layouts, departures, erasures()),
)


def by_bytes(found: list[Record]) -> list[bytes]:
    return sorted(encode(record) for record in found)

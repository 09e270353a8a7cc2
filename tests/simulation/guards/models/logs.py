"""The network of the models: each replica writes a log, and the others read any prefix of it.

A replica acts on its whole own log, and on a prefix of each other log that is chosen anew for each move. That covers
lost, delayed, repeated and reordered messages, and every partition, without a move for any of them. It also covers a
restart that forgets what the replica had read.

An entry is appended when it is on its author's disk, since `Ledger.flush` lets nothing leave earlier.
"""

from dataclasses import dataclass
from functools import cache, cached_property
from itertools import product

from actonce_crdt import Roster, RosterState, Task, TaskState
from actonce_crdt import roster as roster_lattice
from actonce_crdt import task as task_lattice

TASK = "pay/1"
SUBMITTED = TaskState(task=Task(key=TASK, stamp=0, author="client", kind="pay", payload=b""))


@dataclass(frozen=True, eq=False)
class Log:
    """The entries of one author. `appended` makes each log only once, so states compare logs quickly, by identity."""

    entries: tuple = ()
    shorter: Log | None = None
    """The same log without its last entry."""

    @cached_property
    def prefixes(self):
        return (self,) if self.shorter is None else (*self.shorter.prefixes, self)


EMPTY = Log()


@cache
def appended(log, entry):
    return Log((*log.entries, entry), shorter=log)


def put(items, index, item):
    return (*items[:index], item, *items[index + 1 :])


def written(logs, author, entry):
    """Return the logs after the replica with this index has written an entry."""
    return put(logs, author, appended(logs[author], entry))


def readings(logs, reader=None):
    """Return each combination of prefixes that the replica with this index may have read."""
    return product(*((log,) if index == reader else log.prefixes for index, log in enumerate(logs)))


@cache
def task_state(reading):
    """Fold the entries of these logs with the product's lattice of a task."""
    if not reading:
        return SUBMITTED
    state = task_state(reading[:-1])
    for entry in reading[-1].entries:
        state = task_lattice.absorb(state, entry)
    return state


@cache
def roster_states(reading):
    """Fold the entries of these logs with the product's lattice of roster versions."""
    if not reading:
        return {}
    rosters = dict(roster_states(reading[:-1]))
    for entry in reading[-1].entries:
        rosters[entry.key] = roster_lattice.join(rosters.get(entry.key, RosterState()), roster_lattice.lift(entry))
    return rosters


def roster_entry(step, author, *, stamp=0):
    """Return the entry that `Electorate.write` makes of a step."""
    name, journal = author
    return Roster(
        key=str(step.number),
        stamp=stamp,
        author=name,
        act=step.act,
        ballot=step.ballot,
        journal=journal,
        voters=step.voters,
        over=step.over,
    )

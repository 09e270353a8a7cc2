"""A ledger without an engine."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field

from tests.agents import new_agent

from actonce import LAN
from actonce.core.journal import Row
from actonce.storage.archive import Archive
from actonce.storage.ledger import Ledger
from actonce.storage.retention import RetentionRules
from actonce_crdt import Task

WALL_S = 1_700_000_000.0


@dataclass
class Bench:
    """A world of one thread whose disk is done when the test says so. Serves as journal too."""

    wall_s: float = WALL_S
    rows: list[Row] = field(default_factory=list)
    soon: list[Callable[[], None]] = field(default_factory=list)
    writes: list[Callable[[], None]] = field(default_factory=list)

    @property
    def journal(self) -> Bench:
        return self

    def now(self) -> float:
        return 0.0

    def wall(self) -> float:
        return self.wall_s

    def new_mutex(self):
        return nullcontext()

    def call_soon(self, call: Callable[[], None]) -> None:
        self.soon.append(call)

    def append(self, rows: Sequence[Row], durable: Callable[[], None], archive: object = None) -> None:
        self.rows += rows
        self.writes.append(durable)

    def snapshot(self, update: bytes, durable: Callable[[], None], beside: Sequence[Row] = ()) -> None:
        self.rows = [Row("update", update), *beside]
        self.writes.append(durable)

    def turn(self) -> None:
        soon, self.soon = self.soon, []
        for call in soon:
            call()

    def sync(self) -> None:
        writes, self.writes = self.writes, []
        for durable in writes:
            durable()


class Made:
    """A ledger and what it reported."""

    def __init__(self, name: str = "a", client: int = 1) -> None:
        self.bench = Bench()
        self.changed: list[list[str]] = []
        self.progressed: list[list[str]] = []
        self.integrated: list[tuple[int, ...]] = []
        self.pushed: list[bytes] = []
        self.it = Ledger(self.bench, name, client, Archive(self.bench), RetentionRules(LAN, new_agent("kevin")))
        self.it.changed.subscribe(self.changed.append)
        self.it.progressed.subscribe(self.progressed.append)
        self.it.integrated.subscribe(lambda update, clients: self.integrated.append(clients))
        self.it.persisted.subscribe(self.pushed.append)

    def task(self, key: str = "reply/k") -> int:
        return self.it.write(Task(key, self.it.stamp(), self.it.name, "reply", b"\xc0"))

    def flush(self) -> None:
        self.bench.turn()
        self.bench.sync()

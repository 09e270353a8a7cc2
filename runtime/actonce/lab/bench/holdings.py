"""What a replica holds, in its document and its archive."""

from __future__ import annotations

from collections.abc import Sequence

from actonce.engine.engine import Engine
from actonce.sim.archive_checkers import all_records, whole_state
from actonce_crdt import encode


def known_tasks(engine: Engine) -> dict[str, bool]:
    """Every known task, and whether it has an outcome. Reads the whole archive."""
    return {task: state.done is not None for task, state in whole_state(engine).tasks.items()}


def tasks_through(engine: Engine) -> dict[str, bool]:
    """Every known task, and whether it has got to its outcome or to a wait of its own. Reads the whole archive."""
    states = whole_state(engine).tasks.items()
    return {task: state.done is not None or state.current_wait is not None for task, state in states}


def distinct_entries(engine: Engine) -> set[bytes]:
    """All distinct entries as msgpack. Reads the whole archive."""
    return {encode(record) for record in all_records(engine)}


def entry_bytes(engine: Engine) -> int:
    """The size of all distinct entries as msgpack. Reads the whole archive."""
    return sum(map(len, distinct_entries(engine)))


def most_bytes_lacking(holdings: Sequence[set[bytes]]) -> int:
    """The most bytes of entries that any one replica lacks. Unlike a document's update, this includes archived ones."""
    everything = set[bytes]().union(*holdings)
    return max(sum(map(len, everything - held)) for held in holdings)


def sizes(engine: Engine) -> dict[str, int]:
    """The replica's running totals. Reading them takes constant time."""
    ledger = engine.ledger
    return {
        "document_bytes": ledger.document_bytes,
        "entries": ledger.document.entry_count,
        "remembered": len(ledger.tasks.resident),
        "archived": sum(ledger.archive.head.rows.values()),
        "held_bytes": ledger.document_bytes + ledger.archive.head.size + engine.world.blobs.usage.bytes,
        "late": len(ledger.state.late),
    }

"""The memory reports of an engine, read in one go."""

from typing import Any

from actonce.engine.engine import Engine
from actonce.facade.status import memory as memory_report


def complete(steps: memory_report.Steps[Any]) -> Any:
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def recall(engine: Engine, name: str) -> Any:
    return complete(memory_report.recall(engine.memory, name, 0))


def names(engine: Engine, prefix: str = "", limit: int = 100) -> Any:
    return complete(memory_report.names(engine.memory, prefix, 0, limit))

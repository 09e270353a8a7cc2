"""The listings of an engine, read in one turn."""

from typing import Any

from actonce.engine.engine import Engine
from actonce.facade.queries import Queries
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import Steps, advance


def finish(steps: Steps[Any]) -> Any:
    while (finished := advance(steps)) is None:
        pass
    return finished.value


def tasks(engine: Engine, state: str | None, limit: int) -> list[Any]:
    return finish(Queries(engine).tasks(Selection(limit=limit, state=state))).rows


def posts(engine: Engine, limit: int) -> list[Any]:
    return finish(Queries(engine).posts(Selection(limit=limit))).rows


def dead(engine: Engine, limit: int) -> list[Any]:
    return finish(Queries(engine).dead(Selection(limit=limit))).rows

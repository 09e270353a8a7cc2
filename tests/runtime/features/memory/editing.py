"""Reads and edits a shared text on simulated replicas."""

from collections.abc import Callable
from typing import Any

from tests.runtime.features.memory.mesh import view_of
from tests.runtime.harness import Lab, turns

from actonce.features.memory.api import MemoryText


def text_of(lab: Lab, name: str, text: str = "notes") -> str:
    return lab.engine(name).memory.texts.read(text).text


async def edit(lab: Lab, name: str, change: Callable[[MemoryText], None], task: str = "by hand") -> None:
    """As a handler's success writes it, at this replica."""
    engine = lab.engine(name)
    made: Any = type("Run", (), {"writes": [], "check_home": lambda *_: None})()
    recall = view_of(engine, made)
    change(recall.text("notes"))
    engine.memory.write(made.writes, task)
    await turns()

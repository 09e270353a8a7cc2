"""Finds what a tool of `actonce.loop` changes in the handler's variables. A replay skips its call, and the change."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from actonce.core.blocks import contextmanager
from actonce.features.detector.attempt import detector, warn_once
from actonce.features.detector.messages import lost_by_tool


@contextmanager
def watching_tool(tool: Callable[..., Any]) -> Iterator[None]:
    """Log each change that a tool makes in this block, and add it to `Detector.losses`."""
    watching = detector.get()
    if watching is None or not (lines := watching.lines()):
        yield
        return
    lost = watching.copy_variables(lines, [getattr(tool, "__self__", tool)])
    yield
    for name, _ in lost([]):
        text = lost_by_tool(lines[0], tool.__name__, name)
        warn_once(text)
        watching.losses[text] = None

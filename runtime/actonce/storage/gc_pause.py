"""Pauses Python's garbage collector during a large load, and keeps its own pauses short.

Python looks at its young containers whenever there are 700 more of them, and at all of them whenever these have grown
by a quarter. A large difference, or a journal, becomes hundreds of thousands of containers, none of which is garbage
yet: collections took half of the time in which a fresh replica took in twenty thousand tasks.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

LARGE_BYTES = 256 * 1024
"""Some three thousand entries."""

FULL_COLLECTION_AFTER = 0
"""The third threshold of `gc.set_threshold`. Python's own is 10, and it still waits until a quarter more has come."""

_UNCHANGED = nullcontext()


def keep_collections_short() -> None:
    """Have full collections come sooner, so that each has less to free. Only for a process that is the replica's own.

    A run that lasts a while leaves hundreds of objects that only a full collection frees, and that stops all threads.
    By default a quarter of a million pile up. Replicas that share a core then free theirs together, for over a second.
    """
    young, middle, _ = gc.get_threshold()
    gc.set_threshold(young, middle, FULL_COLLECTION_AFTER)


def put_off(size: int) -> AbstractContextManager[None]:
    """Put off garbage collection while something of so many bytes is taken in, if that is large.

    It is off for the whole process, so nothing may be waited for inside.
    """
    return _UNCHANGED if size < LARGE_BYTES or not gc.isenabled() else _disabled()


@contextmanager
def _disabled() -> Iterator[None]:
    gc.disable()
    try:
        yield
    finally:
        gc.enable()

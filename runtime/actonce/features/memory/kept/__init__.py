"""Keeps the writes to memory that a task has made before its last side effect, if it fails or is cancelled.

A turn lowers a wallet's balance, pays, and then fails. If its write were dropped, the next turn would pay the same
money again.

**Invariant: a write that precedes a side effect which may have happened counts exactly once, however the task ends, and
however often an operator retries it.**

| Module | Job |
|---|---|
| `noting` | Before each side effect, a run notes its pending writes. The task may end without running again. |
| `endings/keeping` | A failure commits the last such note whose side effect may have happened. That is a *keep*. |
| `earlier` | The keep stores what its writes replace, so that a retry can read memory as it was before them. |
| `repeats` | A retry makes the kept writes again. This takes them out of its pending writes. |
| `retry` | The transaction of a retry, which goes over from the earlier memory to the current one. |
| `notes` | The stored form of all this. |

`actonce_crdt.keeps` decides which keeps count, and `runtime/docs/internals/memory.md` has the argument.
"""

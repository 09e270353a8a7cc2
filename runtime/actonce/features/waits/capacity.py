"""How many signals and calls a task takes, unread and in its whole life. Pure.

Every replay passes all that a task has read, and all of it stays in the document while the task runs. So a task's life
has limits too. Each replica judges by what it knows, so a burst at several replicas may pass a limit slightly.
"""

from __future__ import annotations

from actonce.core.errors import WrongState
from actonce.features.waits.mailbox import Mailbox

UNREAD_MAX = 1_000
"""A task takes this many whatever their size, and in a mesh of any version."""
RECEIVED_MAX = 5_000
VALUE_BYTES_MAX = 4 * 2**20
"""For the values of a task's signals, calls and replies. Of a blob, only the reference counts."""
WARNING_SHARE = 0.8
LONG_LIVES_VERSION = 8
"""A replica of version 7 refuses a task's 1,001st signal, and is too slow to run a task that has many more."""

_CURE = 'Go on in a new task, or in a conversation: see "Work without an end" in guide/waits.md of the manual'
NEARLY_FULL = f"it has received {WARNING_SHARE:.0%} of the signals and calls that one task may. {_CURE}"


def check_room(mailbox: Mailbox, mesh_version: int) -> None:
    """Raise `WrongState` if the task takes no further signal or call."""
    if mailbox.received < UNREAD_MAX:
        return
    task = f"task {mailbox.task!r}"
    has_received = f"{task} has received {mailbox.received:,} signals and calls"
    if mailbox.received >= RECEIVED_MAX:
        raise WrongState(f"{has_received}, the limit for one task. {_CURE}")
    if mailbox.value_bytes >= VALUE_BYTES_MAX:
        size = f"{VALUE_BYTES_MAX / 2**20:g} MiB"
        raise WrongState(f"{has_received}, which hold {size} with their answers, the limit for one task. {_CURE}")
    if mesh_version < LONG_LIVES_VERSION:
        raise WrongState(
            f"{has_received}, the limit for one task while the mesh is at version {mesh_version}. Upgrade all replicas"
        )
    if mailbox.unread >= UNREAD_MAX:
        raise WrongState(
            f"{task} has {UNREAD_MAX:,} unread signals and calls, the limit for one task. Send this one again when it "
            "has read some. `actonce explain` shows what it waits for"
        )


def is_nearly_full(mailbox: Mailbox) -> bool:
    """Whether the task has used `WARNING_SHARE` of what it may receive in its life."""
    share_of_bytes = min(mailbox.value_bytes / VALUE_BYTES_MAX, mailbox.received / UNREAD_MAX)
    return max(mailbox.received / RECEIVED_MAX, share_of_bytes) >= WARNING_SHARE

"""The name of a replica that was given none: the one in its journal, or else that of its host."""

from __future__ import annotations

import hashlib
import json
import os
import re
import socket
from pathlib import Path

from actonce.core.errors import JournalError, JournalInUse
from actonce.storage.sqlite import store
from actonce.storage.sqlite.journal import take_lock

NAME_CHARS_MAX = 64
HASH_CHARS = 8


def default_name(data: Path) -> str:
    """The name for a replica with this data folder."""
    identity = read_identity(data)
    return identity[1] if identity is not None else host_name()


def default_folder(parent: Path, agent: str, *, joins: bool = False) -> Path:
    """The folder of a replica without a name: `parent`/HOST, or the agent's only folder if the host was renamed.

    A folder in which a replica runs may be that of another host, such as a container with the same mount.

    Raises:
        JournalInUse: that is so, and this replica `joins` no mesh. In a folder of its own, it might run all work twice.
    """
    own = parent / host_name()
    if own.exists():
        return own
    folders = [path.parent for path in parent.glob(f"*/{store.FILE_NAME}")]
    found = [folder for folder in folders if read_identity(folder) == (agent, folder.name)]
    if len(found) != 1:
        return own
    if not _is_in_use(found[0]):
        return found[0]
    if joins:
        return own
    raise JournalInUse(
        f"a replica of {agent} is running in {found[0]}: stop it first. To run a second replica, give this one --join "
        "and no --new. To run a separate mesh, give it --name"
    )


def _is_in_use(folder: Path) -> bool:
    try:
        os.close(take_lock(folder))
    except JournalInUse:
        return True
    return False


def host_name() -> str:
    """This host's name in the form of a replica's name. A long one is cut, and ends in a hash to stay unique."""
    given = socket.gethostname()
    name = re.sub(r"[^a-z0-9._-]", "-", given.lower()).lstrip("._-")
    if name == given.lower() and 0 < len(name) <= NAME_CHARS_MAX:
        return name
    digest = hashlib.sha256(given.encode(errors="replace")).hexdigest()[:HASH_CHARS]
    return f"{name[: NAME_CHARS_MAX - HASH_CHARS - 1]}-{digest}".lstrip("-")


def read_identity(data: Path) -> tuple[str, str] | None:
    """The agent and the replica that the journal in this folder belongs to; None if that cannot be read."""
    path = data / store.FILE_NAME
    try:
        # Row 1 is in the main file from the start. Leaving the log alone lets a damaged one be found by the opening.
        with store.reading(path, has_log=False) as db:
            identity = json.loads(db.execute("SELECT data FROM rows WHERE seq = 1").fetchone()[0])
        return str(identity["agent"]), str(identity["replica"])
    except JournalError, OSError, ValueError, TypeError, KeyError:
        return None

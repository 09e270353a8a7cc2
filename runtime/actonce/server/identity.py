"""The name of a replica that was given none: the one in its journal, or else that of its host."""

from __future__ import annotations

import hashlib
import json
import re
import socket
from pathlib import Path

from actonce.core.errors import JournalError
from actonce.storage.sqlite import store

NAME_CHARS_MAX = 64
HASH_CHARS = 8


def default_name(data: Path) -> str:
    """The name for a replica with this data folder."""
    identity = read_identity(data)
    return identity[1] if identity is not None else host_name()


def default_folder(parent: Path, agent: str) -> Path:
    """The folder of a replica without a name: `parent`/HOST, or the agent's only folder if the host was renamed."""
    own = parent / host_name()
    if own.exists():
        return own
    folders = [path.parent for path in parent.glob(f"*/{store.FILE_NAME}")]
    found = [folder for folder in folders if read_identity(folder) == (agent, folder.name)]
    return found[0] if len(found) == 1 else own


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

"""The mesh versions that concern the format of entries, in order of version."""

from typing import Final

FIRST_VERSION: Final = 1
"""The version of a document without a `MeshVersion` entry."""
NOTES_VERSION: Final = 3
"""The first version in which values may have notes: see `values`."""
ERASURE_VERSION: Final = 3
"""The first version in which a conversation can be erased."""
HISTORY_VERSION: Final = 6
"""The first version with seals and proposals, which give a guarded task a single execution history."""
VERSION: Final = 7
"""The highest version that this package reads and writes."""

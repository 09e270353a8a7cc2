"""The title of a user's chat, kept under an internal name in its memory. So it outlasts the turn that it comes from."""

from __future__ import annotations

from actonce.core.errors import PayloadInvalid
from actonce.features.memory.scopes import CONVERSATION_INDEX, internal_name
from actonce.features.memory.store import MemoryStore
from actonce.model.writes import Put
from actonce_crdt import pack_value, place, unpack_value

TITLE = "title"
TITLE_CHARS_MAX = 200


def parse_title(text: str) -> str:
    """Put a title that a user has typed on one line.

    Raises:
        PayloadInvalid: it is empty or too long.
    """
    title = " ".join(text.encode(errors="replace").decode().split())  # JSON can carry half a surrogate pair
    if not 0 < len(title) <= TITLE_CHARS_MAX:
        raise PayloadInvalid(f"the title has {len(title):,} characters: use 1 to {TITLE_CHARS_MAX}")
    return title


def is_indexed(store: MemoryStore, conversation: str) -> bool:
    """Whether the index of conversations has it. Only then may it get a title, since its deletion must find that."""
    return bool(store.place_state(place("m", CONVERSATION_INDEX, conversation), partial=True).values(0))


def read_title(store: MemoryStore, conversation: str) -> str | None:
    """Of concurrent titles, the earliest counts."""
    writes = store.place_state(place("r", internal_name(conversation, TITLE)), partial=True).values(0)
    first = min(writes, key=lambda write: (write.stamp, write.author), default=None)
    return None if first is None else str(unpack_value(first.value))


def title_writes(store: MemoryStore, conversation: str, title: str, *, replaces: bool = False) -> list[Put]:
    """What gives a conversation this title. Without `replaces`, an earlier title stays."""
    name = internal_name(conversation, TITLE)
    known = store.place_state(place("r", name), partial=True)
    if not title or (known.values(0) and not replaces):
        return []
    return [Put(shape="r", name=name, member="", value=pack_value(title), seen=known.context())]

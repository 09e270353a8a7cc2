"""Items of a source that cannot become tasks. Each becomes a dead letter, so that the source can go on."""

from __future__ import annotations

import logging
from hashlib import blake2b

from actonce.core.errors import printable
from actonce.core.naming import as_text, is_key_text
from actonce.core.settings import KEY_BYTES_MAX
from actonce.core.values.refused_payloads import pack_refused

log = logging.getLogger("actonce.sources")

KEY_PREFIX = "refused:"
"""A dead letter does not take its item's key, or a corrected item would count as a repeat."""


def refuse(*, source: str, key: object, item: object, reason: str) -> tuple[str, bytes]:
    """Log the refusal, and return the key and payload of its dead letter. Every replica derives the same key."""
    log.warning("source %s: an item goes to the dead letters: %s", source, printable(reason))
    shown = item if isinstance(item, str) else _show(item)
    text = as_text(key)
    name = KEY_PREFIX + text if is_key_text(text) else ""
    if not name or len(name.encode()) > KEY_BYTES_MAX:
        identity = f"{_show(key)}\n{shown}".encode(errors="surrogatepass")
        name = KEY_PREFIX + blake2b(identity, digest_size=16).hexdigest()
    return name, pack_refused(reason=f"source {source!r} found an item that cannot be stored: {reason}", item=shown)


def _show(value: object) -> str:
    try:
        return repr(value)
    except Exception:  # an integer of too many digits, a deep list, or the user's `__repr__`
        return f"<{type(value).__name__}>"

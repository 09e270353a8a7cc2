"""Helpers for the text that chats and tokens derive from JSON values."""

import json
from hashlib import blake2b


def digest(*parts: object, size: int = 12) -> str:
    """Return a hexadecimal digest of JSON values. It is part of stored keys, so it must not change."""
    return blake2b(json.dumps(parts).encode(), digest_size=size).hexdigest()


def well_formed(text: str) -> str:
    """Replace lone surrogates, which a value may hold and UTF-8 cannot."""
    return text.encode(errors="replace").decode()

"""Finds names that all providers accept, for the tools and arguments that a program has not named itself. Pure."""

import re
from collections import Counter
from collections.abc import Collection
from hashlib import blake2b

NAME_CHARS_MAX = 64
ODD_IN_TOOL = re.compile(r"[^\w-]", re.ASCII)


def accepted_names(names: Collection[str], *, odd: re.Pattern[str] = ODD_IN_TOOL) -> dict[str, str]:
    """Return a new name for each one that is too long or has odd characters. It differs from all the other names.

    If it can, it is the one that `history.portable` gives to the calls of earlier turns, so a model sees only one.
    """
    plain_names = {name: odd.sub("_", name[:NAME_CHARS_MAX]) or "_" for name in names}
    uses = Counter(plain_names.values())
    renamed = {}
    for name, plain_name in plain_names.items():
        if plain_name == name:
            continue
        suffix = f"_{short_digest(name)}" if uses[plain_name] > 1 else ""
        renamed[name] = plain_name[: NAME_CHARS_MAX - len(suffix)] + suffix
    return renamed


def short_digest(text: str) -> str:
    """Return eight hex digits that stand for the text. Stored names hold them."""
    return blake2b(text.encode(errors="replace"), digest_size=4).hexdigest()

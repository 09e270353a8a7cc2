"""Looks into inputs that differ from the recorded ones, to tell another subject from another time of day. Pure."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Iterator
from functools import lru_cache
from hashlib import blake2b
from itertools import islice
from zlib import crc32

from actonce_crdt import parse_ref, unpack_value, without_notes

WORDS_MAX = 16
WORD_BYTES = 3
NAME_CHARS_MAX = 80
IDS = range(100, 2**64)
"""A smaller number may be an hour or a count."""
_WORD = re.compile(r"\w+(?:[-.:/@]\w+)*")
"""An address, a date or a time is one word."""
_TIME = re.compile(r"\d+:\d\d|\d+[-./]\d+[-./]\d+|^\d{10}")
"""A time of day, a date or a Unix time."""
_AMOUNT = re.compile(r"\d+(?:[-./]\d+)*")
_FIGURE = re.compile(r"(?P<sign>(?<!\w)[-+\N{MINUS SIGN}](?=[^\w\s]?\d))|\w+(?:(?:[-.:/@]|(?<=\d),(?=\d))\w+)*|[^\w\s]")
"""The sign of a number, a word, or any other character."""


def values_in(stored: bytes, *, with_keys: bool = False) -> Iterator[object]:
    """The scalars of a stored value. A blob has none."""
    pending = [unpack_value(without_notes(stored))] if stored and parse_ref(stored) is None else []
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            yield from value if with_keys else ()
            pending += reversed(value.values())
        elif isinstance(value, list):
            pending += reversed(value)
        else:
            yield value


def word_digests(values: Iterable[object]) -> bytes:
    """Short hashes of the first texts of an input, and of their first words."""
    texts = [text[:200] for text in _texts(islice(values, WORDS_MAX))]
    names = [text for text in texts if len(text) <= NAME_CHARS_MAX]
    words = dict.fromkeys([*names, *_WORD.findall(" ".join(texts))])
    return b"".join(map(_hash, islice(words, WORDS_MAX)))


def members_of(stored: bytes) -> set[bytes]:
    """The hashes of the short texts and the ids in a payload or a result, over which a handler may loop."""
    return {_hash(text) for text in _texts(values_in(stored, with_keys=True)) if len(text) <= NAME_CHARS_MAX}


@lru_cache(maxsize=16)
def hashes_of(constants: frozenset[str]) -> set[bytes]:
    """As `members_of`, for the texts in a handler's file."""
    return {_hash(text) for text in constants if any(map(str.isalpha, text))}


def names_other(mine: bytes, theirs: bytes, members: set[bytes]) -> bool:
    """Whether the first of two `word_digests` has one of these that the second lacks."""
    return not members.isdisjoint(_split(mine) - _split(theirs))


def name_different_members(mine: bytes, theirs: bytes, collections: Iterable[set[bytes]]) -> bool:
    """Whether each of two `word_digests` has a member of one collection that the other lacks."""
    only_mine = _split(mine) - _split(theirs)
    only_theirs = _split(theirs) - _split(mine)
    return bool(only_mine and only_theirs) and any(only_mine & one and only_theirs & one for one in collections)


def wording(values: Iterable[object]) -> str:
    """The words of texts and numbers, with a space around each, so that `in` finds only whole words."""
    texts = (str(one) for one in values if one is not None and not isinstance(one, bool | bytes))
    return f" {' '.join(_WORD.findall(' '.join(texts)))} "


def words_without_times(values: Iterable[object]) -> list[str]:
    """The other words of texts and numbers, in their order."""
    return [word for word in wording(values).split() if not _TIME.search(word)]


def numbers_in(values: Iterable[object]) -> list[str]:
    """Those of the `words_without_times` that have a digit, such as "40.50" and "order-7"."""
    return [word for word in words_without_times(values) if any(map(str.isdigit, word))]


def figures_in(values: Iterable[object]) -> list[str]:
    """The words with a digit, the signs of numbers, and the symbols of currencies and percentages, in their order."""
    texts = (str(one) for one in values if one is not None and not isinstance(one, bool | bytes))
    found = []
    for text in texts:
        for match in _FIGURE.finditer(text):
            word = match[0]
            if match["sign"] or word == "%" or unicodedata.category(word[0]) == "Sc" or any(map(str.isdigit, word)):
                found.append(word)
    return found


def is_amount(figure: str) -> bool:
    """Whether one of the `figures_in` is a number, and neither an id nor a time."""
    return bool(amounts_in([figure]))


def without_scale(figure: str) -> str:
    """The significant digits of an amount, so that "595.00" equals 59500. Any other figure stays as it is."""
    digits = figure.replace(".", "").replace(",", "")
    return digits.strip("0") if digits.isdigit() else figure


def readings_of(figure: str, shifts: Iterable[int] = (0,)) -> set[tuple[str, int]]:
    """Return the digits of an amount, each time with a place for its decimal point, moved by each of these shifts.

    "1,250" has two readings. Zero, and a figure that is no amount, have one place.
    """
    digits = without_scale(figure)
    if not digits.isdigit():
        return {(digits, 0)}
    groups = figure.replace(",", ".").split(".")
    length = len("".join(groups).lstrip("0"))
    decimals = len(groups[-1]) if len(groups) > 1 else 0
    places = {length - decimals, length} if decimals == 3 else {length - decimals}
    return {(digits, place + shift) for place in places for shift in shifts}


def amounts_in(values: Iterable[object]) -> list[str]:
    """Those of the `numbers_in` that have no letter."""
    return list(filter(_AMOUNT.fullmatch, words_without_times(values)))


def digest_of_words(values: Iterable[object]) -> bytes:
    """Of the `words_without_times`."""
    return blake2b(" ".join(words_without_times(values)).encode(errors="replace"), digest_size=6).digest()


def _texts(values: Iterable[object]) -> Iterator[str]:
    return (str(one) for one in values if isinstance(one, str) or (isinstance(one, int) and int(one) in IDS))


def _hash(text: str) -> bytes:
    return crc32(text.encode(errors="replace")).to_bytes(4)[:WORD_BYTES]


def _split(digests: bytes) -> set[bytes]:
    return {digests[start : start + WORD_BYTES] for start in range(0, len(digests), WORD_BYTES)}

"""Masks the credentials that URLs carry, in the text of an error that is about to be stored."""

from __future__ import annotations

import re

MASK = "***"

_PARAMETER = re.compile(r"""(?:(?<=[?&#])|(?<=&amp;)|(?<=\\u0026))([\w.%\[\]-]{1,64})=([^\s&#'"<>\\)]+)""")
_SECRET_NAME = re.compile("key|token|secret|pass|pwd|sig|auth|cred|code|session|jwt|appid", re.IGNORECASE)
_HARMLESS_VALUE = re.compile(r"(?:[\d.,-]{1,10}|[^\W\d]{1,12})[.,:;]?")
"""A short number or word, such as a page or a city. A replayed handler may need it, and it helps to find the cause."""
_AFTER_A_PREFIX = re.compile(
    r"""(://)[^/\s'"?#]+(?=@)"""  # a user and password
    r"|([\w/]\?)[\w%-]{16,}+(?![.=])"  # a query that is only a key
    r"|(/bot\d+(?::|%3A))[\w-]+"  # Telegram
    r"|(hooks\.slack\.com/\w+/)[\w/-]+"
    r"|(/api/(?:v\d+/)?webhooks/\d+/)[\w-]+"  # Discord
)
_PATH = re.compile(r"""(?:(?<=://)[^/\s'"<>]+|(?<=with url: ))(/[^\s'"<>?#]*)""")
"""The path of a URL. An error of `requests` names it without the host."""
_SEGMENT = re.compile(r"[\w-]{20,}", re.ASCII)
_UNBROKEN_RUN = re.compile(r"[A-Za-z0-9]{16,}")


def mask_url_keys(text: str) -> str:
    """The text with `***` in place of each part of a URL that may be a key, as a stored error has it.

    Actonce masks each error before it stores it, so a handler that gets a saved error in a replay sees the masked text
    too. Results and posts are never masked, so call this function where a step returns or posts the message of an
    error. A second call changes nothing.

    It masks the user and password of a URL, the token in a Telegram, Slack or Discord path, and the values in the
    query, except short numbers and words under harmless names. It leaves any other path as it is.
    """
    if "=" not in text and "/" not in text and "?" not in text:  # the patterns are slow on a long text
        return text
    text = _PARAMETER.sub(_mask_parameter, text)
    return _AFTER_A_PREFIX.sub(lambda found: found[found.lastindex or 0] + MASK, text)


def mask_path_keys(text: str) -> str:
    """The text with `***` in place of each part of a URL's path that looks like a key.

    Such a part has 20 characters or more, with an unbroken run of 16 that mixes letters and digits. Some ids look the
    same, so this is not for data that a replayed handler may need. Words, numbers and UUIDs stay.
    """
    if "/" not in text:
        return text
    return _PATH.sub(lambda found: found[0].removesuffix(found[1]) + _SEGMENT.sub(_mask_segment, found[1]), text)


def _mask_segment(found: re.Match[str]) -> str:
    is_random = any(not run.isalpha() and not run.isdigit() for run in _UNBROKEN_RUN.findall(found[0]))
    return MASK if is_random else found[0]


def _mask_parameter(found: re.Match[str]) -> str:
    name, value = found.groups()
    is_harmless = _HARMLESS_VALUE.fullmatch(value) and not _SECRET_NAME.search(name)
    return found[0] if is_harmless else f"{name}={MASK}"

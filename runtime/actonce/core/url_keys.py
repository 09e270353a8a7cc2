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


def mask_url_keys(text: str) -> str:
    """The text with `***` in place of each part of a URL that may be a key, as a stored error has it.

    Actonce masks each error before it stores it, so a handler that gets a saved error in a replay sees the masked text
    too. Results and posts are never masked, so call this function where a step returns or posts the message of an
    error. A second call changes nothing.

    It masks the user and password of a URL, the token in a Telegram, Slack or Discord path, and the values in the
    query, except short numbers and words under harmless names. It does not recognize a key in any other path.
    """
    if "=" not in text and "/" not in text and "?" not in text:  # the patterns are slow on a long text
        return text
    text = _PARAMETER.sub(_mask_parameter, text)
    return _AFTER_A_PREFIX.sub(lambda found: found[found.lastindex or 0] + MASK, text)


def _mask_parameter(found: re.Match[str]) -> str:
    name, value = found.groups()
    is_harmless = _HARMLESS_VALUE.fullmatch(value) and not _SECRET_NAME.search(name)
    return found[0] if is_harmless else f"{name}={MASK}"

"""Reads the usage that a provider or a framework reports, so that each figure means the same for all of them. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

COUNT_LIMIT = 2**53
"""JavaScript cannot hold a larger integer."""

_CACHED_FIELDS = (
    "cache_read_tokens",  # PydanticAI
    "cache_read_input_tokens",  # Anthropic
    "prompt_cache_hit_tokens",  # DeepSeek
    "cached_tokens",  # Moonshot and Together
)
_CACHED_DETAILS = (
    "cached_tokens",  # OpenAI
    "cache_read",  # LangChain
)


class TokenCounts(NamedTuple):
    """The tokens of one request."""

    input_tokens: int
    """The whole prompt, with what was read from a cache or written to one."""
    cached_tokens: int
    """The part of the input that was read from a cache."""
    output_tokens: int
    """With the model's reasoning."""


def read_counts(usage: object) -> TokenCounts:
    """Read a dict or an object. A figure that is missing, or is no count, is 0."""
    field = fields_of(usage)
    total = as_count(field("total_tokens"))
    details = field("prompt_tokens_details") or field("input_tokens_details") or field("input_token_details")
    sent = as_count(field("prompt_tokens"))
    if not sent:
        sent = as_count(field("input_tokens"))
        if not total and not details:  # Anthropic's own form, whose input leaves out all that concerns its cache
            sent += as_count(field("cache_read_input_tokens")) + as_count(field("cache_creation_input_tokens"))
    received = as_count(field("completion_tokens") or field("output_tokens"))
    if sent:  # Gemini and xAI count their reasoning only in the total
        received = max(received, total - sent)
    # PydanticAI keeps no total of the server's. Adding its figure for reasoning could count those tokens twice.
    received = max(received, as_count(fields_of(field("details"))("reasoning_tokens")))
    in_details = map(fields_of(details), _CACHED_DETAILS)
    cached_figures = (*in_details, *map(field, _CACHED_FIELDS))
    cached = next(filter(None, cached_figures), 0)  # the first one that the provider has filled in
    return TokenCounts(sent, as_count(cached), received)


def as_count(value: object) -> int:
    """Return the value if it is a number of tokens, or else 0."""
    return value if type(value) is int and 0 < value < COUNT_LIMIT else 0


def fields_of(value: object) -> Callable[[str], Any]:
    """Return a function that gives an item of a dict or an attribute of an object, or None."""
    if isinstance(value, dict):
        return value.get
    return lambda name: getattr(value, name, None)

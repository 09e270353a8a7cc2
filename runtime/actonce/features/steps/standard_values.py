"""Says how to read the standard library's values that are neither a scalar nor a subclass of a collection. Pure.

Other objects of the standard library, such as locks and files, are not compared. These are input like any text: a step
that was given `frozendict(customer="ann")` must not return its result for `frozendict(customer="bob")`.
"""

import re
from collections import ChainMap, UserDict, UserList
from collections.abc import Callable
from fractions import Fraction
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from operator import attrgetter
from string.templatelib import Template
from types import MappingProxyType
from typing import Any
from zoneinfo import ZoneInfo

_MAPPINGS = (frozendict, MappingProxyType, ChainMap, UserDict)
_SEQUENCES: tuple[type, ...] = (UserList, type({}.keys()), type({}.values()), type({}.items()))
_NAMED_BY_TEXT = (Fraction, complex, range, sentinel, ZoneInfo, IPv4Address, IPv4Network, IPv6Address, IPv6Network)

AS_DATA: dict[type, Callable[[Any], object]] = {
    **dict.fromkeys(_MAPPINGS, dict),
    **dict.fromkeys(_SEQUENCES, list),
    **dict.fromkeys(_NAMED_BY_TEXT, str),
    Template: attrgetter("strings", "values"),
    slice: attrgetter("start", "stop", "step"),
    re.Pattern: attrgetter("pattern", "flags"),
}
"""For each class, the function that turns a value into a text or a plain collection."""

MAY_CHANGE = frozenset((*_MAPPINGS, *_SEQUENCES)) - {frozendict}
"""The classes among them that can be changed, or that show the changes of a dict."""

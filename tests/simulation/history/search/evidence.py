"""Holds what users and services saw in a trial, as plain data. The oracle judges nothing else."""

import re
from collections import defaultdict
from dataclasses import dataclass, field

PRIVATE_NAMES = ("state", "cart", "tags", "items", "count", "draft")
COMMON_NAMES = ("total", "log", "words", "notes")


@dataclass(frozen=True)
class Answer:
    """What one call returned, or the text of the error that it raised."""

    text: str
    is_error: bool = False


@dataclass
class FinalState:
    """What a replica shows at the end, by name. Empty values are left out."""

    shared: dict
    conversation: dict
    common: dict
    schedules: dict


@dataclass
class Evidence:
    answers: dict[str, list[Answer]] = field(default_factory=lambda: defaultdict(list))
    """By the input of a call, or the name of a signal."""
    posts: list[str] = field(default_factory=list)
    effects: list[str] = field(default_factory=list)
    children: set[str] = field(default_factory=set)
    """The payloads with which a child's handler began."""
    hooks: set[str] = field(default_factory=set)
    results: dict[str, list] = field(default_factory=lambda: defaultdict(list))
    """By a task's key, each different `(ok, value)` that a replica told."""
    replicas: dict[str, FinalState] = field(default_factory=dict)
    false_failures: list[str] = field(default_factory=list)
    """The errors that handlers got for actions that happened."""
    has_faults: bool = False


def reason(error):
    """Reduce the text of an error to the part that does not depend on the runtime's wording."""
    if error.startswith("StepsChanged"):
        return error
    found = re.search(r"EffectInDoubt|WaitTimeout|cancelled|(?<=<)\S+(?=>)", error)
    return found[0] if found else error

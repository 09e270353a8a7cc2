"""Holds what users and services saw in a trial, as plain data. Nothing else is judged."""

import re
from collections import defaultdict
from dataclasses import dataclass, field

PRIVATE_NAMES = ("state", "cart", "tags", "items", "count", "draft")
COMMON_NAMES = ("total", "log", "words", "notes")
CANCELLED = (False, "cancelled")
KEY_PREFIX = "shop/"
"""Begins each idempotency key. The services record an action under the rest, which is its effect's id."""


@dataclass(frozen=True)
class Difference:
    """A way in which the evidence differs from what is promised."""

    kind: str
    text: str


@dataclass(frozen=True)
class Action:
    """A post or an effect that a service has carried out."""

    word: str
    key: str
    is_post: bool
    sent_at: float
    at: float

    @property
    def is_of_chore(self):
        return self.key.startswith("chore/")


@dataclass(frozen=True)
class Hook:
    """What a failure hook was given when it first began."""

    task: str
    word: str
    effects: tuple[str, ...]
    at: float


@dataclass(frozen=True)
class Cancellation:
    """A user's request to cancel a turn, and its answer."""

    key: str
    member: str
    state: str | None
    """None if it was refused or not answered. It may still count."""
    at: float


@dataclass(frozen=True)
class Retry:
    """An operator's retry of a turn."""

    results: list
    """Each different result that was told before it."""
    at: float


@dataclass(frozen=True)
class Answer:
    """What one call returned, or the text of the error that it raised."""

    text: str
    is_error: bool = False
    caller: str = ""


@dataclass
class FinalState:
    """What a replica shows at the end, by name. Empty values are left out."""

    shared: dict
    conversation: dict
    common: dict
    chore: dict
    schedules: dict


@dataclass
class Evidence:
    answers: dict[str, list[Answer]] = field(default_factory=lambda: defaultdict(list))
    """By the input of a call, or the name of a signal."""
    actions: list[Action] = field(default_factory=list)
    children: set[str] = field(default_factory=set)
    """The payloads with which a child's handler began."""
    hooks: dict[str, Hook] = field(default_factory=dict)
    """By the id of the hook's own task."""
    results: dict[str, list] = field(default_factory=lambda: defaultdict(list))
    """By a task's key, each different `(ok, value)` that a replica told. A retry starts the list anew."""
    invoices: dict[str, int] = field(default_factory=dict)
    cancellation: Cancellation | None = None
    retries: dict[str, Retry] = field(default_factory=dict)
    replicas: dict[str, FinalState] = field(default_factory=dict)
    minority_answers: list[str] = field(default_factory=list)
    """The commands that a member acknowledged although the majority could not hear of them."""
    false_failures: list[str] = field(default_factory=list)
    """The errors that handlers got for actions that happened."""
    replies: dict[str, list] = field(default_factory=lambda: defaultdict(list))
    """By item, each different reply that a cart's customer got."""
    sizes: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    """By process, the sizes that the cart's attribute showed, in their order."""
    attributes: dict[str, dict] = field(default_factory=dict)
    """By replica, the cart's attributes at the end."""
    books: dict[str, dict] = field(default_factory=dict)
    """By replica, a wallet's memory at the end."""
    submitted_at: dict[str, float] = field(default_factory=dict)
    """By key, when an alert was first sent."""
    starts: dict[str, float] = field(default_factory=dict)
    """By a page's key, when its handler first began."""
    victims: set[str] = field(default_factory=set)
    """The replicas that a fault has struck."""

    @property
    def state(self):
        return next(iter(self.replicas.values()))

    def all_results(self, key):
        earlier = self.retries[key].results if key in self.retries else []
        return earlier + self.results[key]


def state_of(result):
    """Name a task's `(ok, value)` as the answer to a cancellation does."""
    return "cancelled" if result == CANCELLED else "done" if result[0] else "failed"


def hook_word(task, word):
    """Return what a hook announces. It tells two failures of one turn apart."""
    return re.sub(r"[\s~]", "_", f"{word}:{task}")


def reason(error):
    """Reduce the text of an error to the part that does not depend on the runtime's wording."""
    if error.startswith("StepsChanged"):
        return error
    found = re.search(r"WaitTimeout|cancelled|(?<=<)\S+(?=>)", error)
    return found[0] if found else error

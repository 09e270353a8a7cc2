"""The three apps, and the requests that wait in each of them during a deploy."""

from dataclasses import dataclass
from pathlib import Path

from tests.integrations.deploys import edits


@dataclass(frozen=True)
class Request:
    ref: str
    """Names it in the log of the outside world."""
    payload: object
    result: str
    """What the unedited app returns."""
    about: str
    answered_before: int = 0
    """How many of its questions the user answers before the deploy."""


@dataclass(frozen=True)
class App:
    name: str
    kind: str
    requests: tuple[Request, ...]
    actions: tuple[str, ...]
    """What each request must cause in the outside world."""
    approvals: int
    edits: tuple[edits.Edit, ...]
    is_chat: bool = False

    @property
    def project(self) -> Path:
        return Path(__file__).parent / "apps" / self.name


APPS = (
    App(
        "refund_desk",
        "refund",
        (
            Request("A-1041", {"order": "A-1041"}, "refunded 1181.65", "plain"),
            Request("A-1042", {"order": "A-1042"}, "refunded 65.10", "a step changes an attrs object"),
            Request(
                "A-1043",
                {"order": "A-1043", "complaint": "It is loud."},
                "refunded 327.12",
                "a step commits a SQLAlchemy row",
            ),
        ),
        actions=("received", "label", "parcel", "refund", "paid"),
        approvals=1,
        edits=edits.REFUND_DESK,
    ),
    App(
        "concierge",
        "reply",
        (
            Request("ada", "I would like the Garden Suite for 3 nights.", "Booked, for 587.70 euros.", "plain"),
            Request(
                "ben",
                "Book the Attic Room for 2 nights, with a cot.",
                "Booked, for 214.40 euros.",
                "steps change a Django row and an object",
            ),
        ),
        actions=("hold", "charge", "confirmation"),
        approvals=1,
        edits=edits.CONCIERGE,
        is_chat=True,
    ),
    App(
        "payables",
        "settle",
        (
            Request("INV-2207", "INV-2207", "INV-2207 is settled. (1000 tokens)", "at the first approval"),
            Request(
                "INV-2208",
                "INV-2208",
                "INV-2208 is settled. (1000 tokens)",
                "at the second approval",
                answered_before=1,
            ),
        ),
        actions=("started", "transfer", "supplier mail", "finished"),
        approvals=2,
        edits=edits.PAYABLES,
    ),
)

"""Draws the orders of a wallet, and judges its books. It imports nothing of the runtime.

The orders are turns of one conversation. Each *payment* of an order is booked in a register, a list, a counter and a
text, and then made. Orders fail, are cancelled, and are retried after later ones, perhaps with other code.
"""

import random
from collections import Counter
from dataclasses import dataclass

from tests.simulation.search.evidence import Difference

BASE = 4
"""Each payment books a power of this, so that a sum shows how often each has counted."""


@dataclass(frozen=True)
class Payment:
    number: int
    way: str
    """"post", "effect", "post in a step" or "declined effect"."""
    pause_s: float
    """A durable sleep after it."""
    is_broken: bool
    """Whether a step after it fails until the operator has repaired that."""

    @property
    def word(self):
        return f"declined{self.number}" if self.way == "declined effect" else f"pay{self.number}"


@dataclass(frozen=True)
class Order:
    key: str
    payments: tuple[Payment, ...]
    cancel_after_s: float | None
    retries: int
    """How often the operator retries it at most."""
    is_retried_at_once: bool
    """Otherwise the retries come after all later orders."""


@dataclass(frozen=True)
class Wallet:
    orders: tuple[Order, ...]
    deploys: bool
    """Whether new code comes before the late retries. It appends to the list and the text only after each payment."""

    @property
    def payments(self):
        return [(order, payment) for order in self.orders for payment in order.payments]


def draw_wallet(seed):
    rng = random.Random(f"wallet/{seed}")
    numbers = iter(range(100))

    def payment():
        way = rng.choices(("post", "effect", "post in a step", "declined effect"), (4, 3, 2, 1))[0]
        return Payment(next(numbers), way, pause_s=rng.choice((0, 0, 0.05, 0.5)), is_broken=rng.random() < 0.5)

    def order(number):
        return Order(
            key=f"order{number}",
            payments=tuple(payment() for _ in range(rng.randint(1, 3))),
            cancel_after_s=rng.choice((None, None, rng.uniform(0, 0.1), rng.uniform(0, 0.6))),
            retries=rng.choice((0, 1, 2, 4)),
            is_retried_at_once=rng.random() < 0.3,
        )

    return Wallet(tuple(map(order, range(3))), deploys=rng.random() < 0.4)


def judge_wallet(wallet, evidence, *, is_certain):
    """Yield what is wrong with the books. Unless `is_certain`, a payment that is missing may have been in doubt."""
    happened = {action.word for action in evidence.actions}
    for replica, books in evidence.books.items():
        in_lists = {"log": Counter(books.get("log", ())), "notes": Counter(books.get("notes", "").split())}
        for order, payment in wallet.payments:
            has_succeeded = any(ok for ok, _ in evidence.results[order.key])
            counts = {name: books.get(name, 0) // BASE**payment.number % BASE for name in ("balance", "total")}
            counts |= {name: words[payment.word] for name, words in in_lists.items()}
            for name, count in counts.items():
                may_follow_payment = wallet.deploys and name in in_lists
                least = has_succeeded or (payment.word in happened and not may_follow_payment)
                most = payment.word in happened or not is_certain or order.cancel_after_s is not None
                if not least <= count <= most:
                    yield Difference("books", f"{replica} counts {payment.word} {count} times in {name}: {books}")
    for order in wallet.orders:
        for ok, why in evidence.results[order.key]:
            # A payment that has never left has kept nothing, so its retry comes to another balance and rightly stops.
            is_expected = ok or why.startswith(("broken", "error", "cancelled")) or "refused with other input" in why
            if not is_expected:
                yield Difference("stopped order", f"{order.key}: {why}")

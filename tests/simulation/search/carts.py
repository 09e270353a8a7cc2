"""Draws a cart, and judges what its customers saw. It imports nothing of the runtime.

A cart takes calls in a `ctx.first`, prices each item in a step, signals it to a packer, and shows its size as an
attribute. Each call of the model gives another price, so an answer shows which run has given it.

Meanwhile, a scanner sends it signals without keys or values. It must get each once, and in their order.
"""

import random
from dataclasses import dataclass

from tests.simulation.search.evidence import Difference

REFUSED = "refused"
ENDED = "ended"
SCANS = ["right", "right", "left"]


@dataclass(frozen=True)
class Cart:
    customers: tuple[tuple[tuple[float, str], ...], ...]
    """For each customer, the items to add one after another, each with a pause before it."""
    closes_after_s: float | None
    """When a signal closes the cart. With None, that comes after the last answer."""
    idle_s: float | None
    """The sleep in the cart's wait, after which it only waits again."""
    shows_size_in_step: bool
    """Whether a step sets the attribute, so that a replay does not."""
    answers_first: bool
    """Whether the answer comes before the signal to the packer."""


def is_for_sale(item):
    return not item.startswith("gold")


def draw_cart(seed):
    rng = random.Random(f"cart/{seed}")

    def wishes(customer):
        return tuple(
            (rng.choice((0.0, 0.0, 0.05, 0.6)), f"{rng.choice(('tea', 'tea', 'cake', 'gold'))}{customer}{number}")
            for number in range(rng.randint(1, 3))
        )

    return Cart(
        customers=tuple(wishes(customer) for customer in range(rng.randint(1, 3))),
        closes_after_s=rng.choice((None, None, 0.05, 0.7)),
        idle_s=rng.choice((None, 0.15, 0.5)),
        shows_size_in_step=rng.random() < 0.5,
        answers_first=rng.random() < 0.5,
    )


def judge_cart(evidence):
    results = evidence.results["cart"]
    if len(results) != 1 or not results[0][0]:
        yield Difference("cart's result", f"{results}")
        return
    lines, packed = results[0][1]["lines"], results[0][1]["packed"]
    items = [item for item, _ in lines]
    if len(set(items)) < len(items):
        yield Difference("call served twice", f"{items}")
    if packed != ["piece"] * len(items):
        yield Difference("signals", f"the packer got {packed} for {items}")
    if results[0][1]["scans"] != SCANS:
        yield Difference("scans", f"the cart got {results[0][1]['scans']} for {SCANS}")
    for item, replies in evidence.replies.items():
        if item in items:
            expected = [lines[: items.index(item) + 1]]
        else:
            expected = [ENDED] if is_for_sale(item) else [REFUSED, ENDED]
        if len(replies) != 1 or replies[0] not in expected:
            yield Difference("replies", f"{item} got {replies}, and the cart has {lines}")
    for replica, sizes in evidence.sizes.items():
        if sizes != sorted(sizes):
            yield Difference("attribute ran backwards", f"{replica} showed {sizes}")
    for replica, attributes in evidence.attributes.items():
        if attributes != {"customer": "ada", "size": len(items), "stage": "packed"}:
            yield Difference("final attributes", f"{replica} shows {attributes} for {items}")

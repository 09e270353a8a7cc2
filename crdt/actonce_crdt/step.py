"""The steps of a task: which recorded results a rerun of its handler may reuse.

A step's key is (task, claim, number), where a claim is (epoch, author) and numbers start at 1. No two replicas write
the same key, so the join of two records under one key (the later wins) exists only for completeness.

A claim *continues* the claim that its first step names as base, up to a step number. Each side of a long partition
records its own steps. Afterwards `lineage` follows the bases back from one claim, so results from two sides are never
mixed. Steps of losing sides stay in the document and are ignored. Receipts are never ignored, because their effects
really happened.
"""

from collections.abc import Iterable
from typing import TypeAlias

from .entries import Step
from .lattice import greatest
from .rank import order

ClaimId: TypeAlias = tuple[int, str]
"""(epoch, author)"""

NO_BASE: ClaimId = (0, "")


def join(a: Step, b: Step) -> Step:
    """Least upper bound of two records under one key: commutative, associative, idempotent."""
    joined = greatest(a, b, lambda step: (step.epoch, step.number, step.stamp, step.author))
    assert joined is not None
    return joined


def step_key(task: str, claim: ClaimId, number: int) -> str:
    """The entry key of a step."""
    return f"{task}/{claim[0]}.{claim[1]}.{number}"


def lineage(steps: Iterable[Step], mine: ClaimId) -> list[Step]:
    """The steps that a run under the claim `mine` may use, oldest first.

    Its own, and those that they continue. With none of its own: those of the claim that wins among all others, by
    the tie-break of claims. A record without a name voids all before it: the task started over.
    """
    claims: dict[ClaimId, dict[int, Step]] = {}
    for step in steps:
        claims.setdefault((step.epoch, step.author), {})[step.number] = step
    tip = mine if mine in claims else max(claims, key=lambda claim: _tip_order(claims[claim], claim), default=NO_BASE)
    last = max(claims.get(tip, {0: None}))
    found: list[Step] = []
    while tip in claims:
        part = claims.pop(tip)  # popped: bases that point in a circle, which only a faulty replica writes, end
        found = [part[number] for number in sorted(part) if number <= last] + found
        first = part[min(part)]
        tip = (first.base_epoch, first.base_author)
        last = first.base_number
    voided = max((index for index, step in enumerate(found) if not step.name), default=-1)
    return found[voided + 1 :]


def _tip_order(part: dict[int, Step], claim: ClaimId) -> tuple[int | str, ...]:
    task = next(iter(part.values())).task
    return claim[0], *order(task, claim[1])

"""Says which code is mutated, and which tests run against it."""

import random

from tests.mutations.source import Mutation, mutations_of

AREAS = {
    "voting": ["actonce.guards.voting", "actonce.guards.majority"],
    "sealing": ["actonce.tasks.replication.sealing", "actonce_crdt.history.seals"],
    "commits": ["actonce.tasks.replication.commits", "actonce.storage.proposals"],
    "barriers": ["actonce.tasks.replication.barrier", "actonce.tasks.replication.progress"],
    "pausing": ["actonce.features.effects.pauses", "actonce.features.effects.pausing"],
}
DRAWS_PER_AREA = 12

CHOSEN = {
    "f87ef99": "`base < over` in `Sealing.is_due`",
    "5e293aa": "no lease check at a commit",
    "d6a3c82": "`any` in `Majority._has_read`",
    "19a0bed": "`<=` in `is_open` of proposals",
}
"""Mutations that are added to every draw."""

EQUIVALENT = {
    "ad32f5b": "`Majority.claimants` skips a shortcut, and its general path finds the same claimant",
    "91efec3": "`ReplicationBarrier.pump` scans an empty list",
    "05b1ad6": "`_pump_few` leaves the 100th waiter to the engine's next pump, like the 101st",
}
"""Mutations that change no behaviour, each with the reason. They are run only if they are named."""

TESTS = [
    "tests/crdt/test_history.py",
    "tests/crdt/test_ignored_keys.py",
    "tests/runtime/features/effects",
    "tests/runtime/guards",
    "tests/runtime/storage/test_proposals.py",
    "tests/runtime/testing/test_lost_answers.py",
    "tests/simulation/chats/test_paused.py",
    "tests/simulation/conversations",
    "tests/simulation/effects",
    "tests/simulation/guards",
    "tests/simulation/history",
    "tests/simulation/roster",
    "tests/simulation/search/test_search.py",
]


def mutations_in(area: str) -> list[Mutation]:
    """List all mutations of an area."""
    return [mutation for module in AREAS[area] for mutation in mutations_of(module)]


def draw(seed: int) -> list[str]:
    """Draw the names of mutations. Each has a random rank of its own, so an edit of the source changes few of them."""
    drawn = []
    for area in AREAS:
        names = [mutation.name for mutation in mutations_in(area)]
        names.sort(key=lambda name: random.Random(f"{seed} {name}").random())
        drawn += names[:DRAWS_PER_AREA]
    return list(dict.fromkeys([*drawn, *CHOSEN]))

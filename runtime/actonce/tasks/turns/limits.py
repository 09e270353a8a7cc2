"""Admission control for turns, so that one flooded conversation cannot lock out all the others.

There are two rules:

1. An end user's message is refused once its own queue is full (`Terms.queued_max`).
2. Other submitters may queue turns until a limit of `Admission` is reached. If some queue is *long* by then, the short
   ones get *headroom*: they may exceed that limit a little, so that they can go on.

All chats of one user count as one queue. Its name is their *owner*, the prefix that their ids share (`owner_of`). Any
other conversation has no owner, and is a queue by itself.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from itertools import islice

from actonce.core.errors import Overloaded
from actonce.core.settings import Settings
from actonce.core.user_keys import owner_of
from actonce.core.world import World
from actonce.storage.tasks import AllTasks
from actonce.tasks.intake.admission import DOCUMENT_BYTES_CAP, Admission, Limit
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.queues import Stage, TurnQueues

QUEUED_TURNS = "queued_turns"
"""The name of the limit, in `Overloaded.limit`."""
RETRY_AFTER_S = 5.0
LONG_QUEUE = 50
"""A queue with this many unfinished turns counts as long, unless `Settings.queued_turns_max` is lower."""
HEADROOM = 1.25
"""The share of a limit that short conversations may use while a long one exists."""
CEILINGS = {Limit.DOCUMENT: DOCUMENT_BYTES_CAP, Limit.OPEN_TASKS: math.inf}
"""The limits that can have headroom, since queued turns use them up. No headroom exceeds the value given here."""
SEARCH_EVERY_S = 0.1
"""The search for a long queue visits every conversation, so a flood of refused submissions must not repeat it."""


class TurnLimits:
    """Decides whether one replica takes a new turn."""

    def __init__(
        self, *, world: World, settings: Settings, admission: Admission, tasks: AllTasks, turns: TurnQueues
    ) -> None:
        self._world = world
        self._long = min(settings.queued_turns_max, LONG_QUEUE)
        self._admission = admission
        self._tasks = tasks
        self._turns = turns
        self._has_long_queue = False
        self._search_at = -math.inf

    def check(self, terms: Terms) -> None:
        """Refuse a turn whose own queue is full.

        Raises:
            Overloaded: the conversation or its user has `terms.queued_max` unfinished turns that are due.
        """
        if not terms.queued_max:
            return
        owner = owner_of(terms.conversation)
        dormant = list(self._turns.dormant_chats(owner)) if owner else []
        unfinished = len(dormant) + self._count(owner or terms.conversation)  # `dormant` has an item for each turn
        if unfinished < terms.queued_max:
            return
        # Only the turns that are due count. To tell which those are, the ones on disk must be loaded.
        conversations = sorted({terms.conversation, *dormant, *self._turns.resident_chats(owner)})
        for conversation in conversations:
            self._turns.load(conversation)
        places = (self._turns.place(task) for chat in conversations for task in self._tasks.turns_of(chat))
        due = (place for place in places if place is not None and place.stage is not Stage.OUTSIDE)
        if len(list(islice(due, terms.queued_max))) == terms.queued_max:
            whose = "user" if owner else "conversation"
            raise Overloaded(
                f"this {whose} has {terms.queued_max:,} unanswered messages, which is the limit. The message was "
                "not stored: wait for an answer, reply to the open question, or stop a turn.",
                limit=QUEUED_TURNS,
                retry_after_s=RETRY_AFTER_S,
            )

    def has_headroom(self, conversation: str) -> bool:
        """Whether a turn is admitted although a limit is reached, because another conversation causes the load."""
        if not conversation or self._admission.reached() not in CEILINGS:
            return False
        for limit, gauge in self._admission.gauges.items():
            allowed_with_headroom = min(HEADROOM * gauge.allowed, CEILINGS.get(limit, 0))
            if gauge.reached and gauge.used >= allowed_with_headroom:
                return False
        if self._world.now() >= self._search_at:
            self._search_at = self._world.now() + SEARCH_EVERY_S
            queues = {owner_of(other) or other for other in self._turns.conversations}
            self._has_long_queue = any(map(self._is_long, queues))
        return self._has_long_queue and not self._is_long(owner_of(conversation) or conversation)

    def _is_long(self, queue: str) -> bool:
        return self._count(queue) >= self._long

    def _count(self, queue: str) -> int:
        """Count the unfinished turns of a conversation, or those of an owner's chats that are in RAM."""
        conversations: Collection[str] = self._turns.resident_chats(queue) or (queue,)
        return sum(len(self._tasks.turns_of(conversation)) for conversation in conversations)

"""Admission control for turns: a long queue is refused before any other conversation is.

An end user's message is refused once its own queue is full (`Terms.queued_max`). Other submitters may queue turns until
a limit of `Admission` is reached. The short conversations may then exceed that limit, so that they can go on.
All chats of one user count as one queue.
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
"""The unfinished turns from which a conversation counts as long, unless `Settings.queued_turns_max` is lower."""
HEADROOM = 1.25
"""The share of a limit that short conversations may use while a long one exists."""
CEILINGS = {Limit.DOCUMENT: DOCUMENT_BYTES_CAP, Limit.OPEN_TASKS: math.inf}
"""The limits that queued turns count for, each with what no headroom may exceed."""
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
        """
        Raises:
            Overloaded: the conversation or its user has `terms.queued_max` unfinished turns that are due.
        """
        if not terms.queued_max:
            return
        owner = owner_of(terms.conversation)
        dormant = list(self._turns.dormant_chats(owner)) if owner else []
        if len(dormant) + self._count(owner or terms.conversation) < terms.queued_max:
            return
        conversations = sorted({terms.conversation, *dormant, *self._turns.resident_chats(owner)})
        for conversation in conversations:
            self._turns.load(conversation)
        places = (self._turns.place(task) for one in conversations for task in self._tasks.turns_of(one))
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
            if gauge.reached and gauge.used >= min(HEADROOM * gauge.allowed, CEILINGS.get(limit, 0)):
                return False
        if self._world.now() >= self._search_at:
            self._search_at = self._world.now() + SEARCH_EVERY_S
            self._has_long_queue = any(map(self._is_long, {owner_of(one) or one for one in self._turns.conversations}))
        return self._has_long_queue and not self._is_long(owner_of(conversation) or conversation)

    def _is_long(self, queue: str) -> bool:
        return self._count(queue) >= self._long

    def _count(self, queue: str) -> int:
        """The unfinished turns of a conversation, or the resident ones of an owner's chats."""
        conversations: Collection[str] = self._turns.resident_chats(queue) or (queue,)
        return sum(len(self._tasks.turns_of(one)) for one in conversations)

"""Tests a lookup before its answer resolves a doubt, as a control tests an experiment.

A lookup that ignores the key finds another post, so ours is never sent. One with a wrong address finds nothing, so ours
is sent twice. Both seem to work until the first doubt. So each answer needs its own control:

    "Found"      counts if the lookup misses a key that was never sent.
    "Not found"  counts if the lookup finds a recent post of the same sink, provided that there is one.

Without such a post, the lookup is *untested*. It is believed all the same, so that a crash during an app's first post
needs no operator. But if the service leaves the resend in doubt too, "not found" no longer counts without its control.
Otherwise a bank that pays and then answers 500 would pay for ever. If the resend succeeds, it serves as a late control.

This module chooses the keys, and `Post.find` asks the service. A lookup that fails its control counts as one that has
failed, so the doubt stays open, and a corrected lookup resolves it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from types import MappingProxyType
from typing import NamedTuple, cast

from actonce.core.errors import SinkUnknown
from actonce.core.sink import SINK_PREFIX
from actonce.features.effects.doubts import error_of
from actonce.features.effects.keys import key_of
from actonce.features.effects.outbox import note_on
from actonce.features.effects.resends import is_resend
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.storage.archive_rows import DONE, read_contents
from actonce.storage.ledger import Ledger
from actonce.storage.retention import to_stamp
from actonce_crdt import EffectState, Note, State, stamp_wall_s

RECENT_S = 86_400.0
"""How long before the doubt a post is recent. A service may have forgotten an older one."""
POSTS_MAX = 3
"""How many recent posts are tried. One that is found is enough, since somebody may have deleted another."""
EFFECTS_READ_MAX = 1_000
ROWS_READ_MAX = 200
"""With `EFFECTS_READ_MAX`: how many archived tasks, and effects in RAM, the search for those posts reads."""
MADE_UP_DIGITS = "000418273645091"
"""Makes the id of a task that does not exist. They are digits, in case a lookup reads a number from the key."""

FINDS_ANY_KEY = (
    "its lookup is not trusted, since it also finds a key that was never sent: let it find only the request with the "
    "key that it is given"
)
MISSES_POSTS = "its lookup is not trusted, since it does not find a recent request that has succeeded"
MISSES_POSTS_CURE = "correct the lookup, or if it serves only one account, give each account's effect a name of its own"
UNTESTED = (
    "its lookup is untested, since no recent request has succeeded, so it may have been sent twice, and is not sent "
    "again: check the lookup and the service. It goes on by itself once the lookup finds another request"
)
MISSES_RESEND = (
    "effect %s may have happened twice. It was sent again because its lookup did not find it, but the lookup misses "
    "the request that has just succeeded too: unless it only lags, correct it, and check the effect at the service"
)


class FailedControl(SinkUnknown):
    """A lookup has given a wrong answer to a question whose answer is known."""


class KnownPost(NamedTuple):
    """A post that has a receipt."""

    key: str
    """Its idempotency key."""
    body: bytes


def untested_subject(effect: str) -> str:
    """Return the subject of the note that a resend on the word of an untested lookup has ended in doubt."""
    return f"the resend of {effect}"


def made_up_key(key: str, task: str) -> str:
    """Return a key of the same form as this one, which belongs to no task."""
    head, separator, tail = key.rpartition(f"{task}/")
    return f"{head}{task}{MADE_UP_DIGITS}/{tail}" if separator else f"{MADE_UP_DIGITS}/{key}"


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownPosts:
    """Finds the posts that a sink's lookup must know. Used on the engine."""

    agent: Agent
    ledger: Ledger

    def before(self, run: Run, effect: str, *, visible_s: float) -> list[KnownPost] | None:
        """Return recent posts of this effect's sink, or None if its lookup is untested.

        Args:
            visible_s: the unix time up to which posts have outlasted the lookup's lag.
        """
        doubted = self.ledger.tasks.effect(effect)
        if doubted is None or doubted.intent is None:
            return None
        sink = doubted.intent.sink
        recent_s = stamp_wall_s(doubted.intent.stamp) - RECENT_S
        # A sink is the same for the whole agent, but two kinds may give different functions one name.
        is_function = sink.startswith(SINK_PREFIX)
        kinds = [run.spec.kind] if is_function else list(dict.fromkeys([run.spec.kind, *self.agent.tasks]))

        def known_posts() -> Iterator[KnownPost]:
            for view, one in self._newest_first(kinds, visible_s):
                if one.intent is None or one.receipt is None or one.intent.sink != sink:
                    continue
                task = view.tasks[one.intent.task].task if one.intent.task in view.tasks else None
                has_own_key = task is not None and task.kind in kinds and not is_resend(task.key)
                if has_own_key and recent_s <= stamp_wall_s(one.receipt.stamp) <= visible_s:
                    yield KnownPost(key_of(self.agent.name, one.intent.key, one.intent.version), one.intent.body)

        posts = list(islice(known_posts(), POSTS_MAX))
        # A lookup that has failed its control does not pass it because the posts have since expired.
        has_failed_before = MISSES_POSTS in (error_of(self.ledger, effect) or "")
        return posts if posts or has_failed_before else None

    def has_resend_failed(self, run: Run, effect: str) -> bool:
        """Whether the service has left a resend in doubt that an untested lookup had allowed."""
        return note_on(self.ledger, run.task, Note.DOUBTED, untested_subject(effect)) is not None

    def _newest_first(self, kinds: list[str], visible_s: float) -> Iterator[tuple[State, EffectState]]:
        """Yield the effects in RAM, and then those of archived tasks, each with the state that holds it."""
        state = self.ledger.state
        in_ram = cast("MappingProxyType[str, EffectState]", state.effects)  # which can be reversed without a copy
        for key in islice(reversed(in_ram), EFFECTS_READ_MAX):
            yield state, in_ram[key]
        newest = (to_stamp(visible_s), "")
        rows_of_a_kind = max(ROWS_READ_MAX // len(kinds), POSTS_MAX)
        for kind in kinds:
            for row in islice(self.ledger.archive.by_state(kind, DONE, newest, reverse=True), rows_of_a_kind):
                if row.effects:
                    view = read_contents(row.data).view()
                    yield from ((view, effect) for effect in view.effects.values())

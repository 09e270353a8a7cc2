"""Tells whether a post has asked a turn's question elsewhere, so that the chat's user may not answer it. Pure.

A handler posts "Refund 400 euros?" to the manager's desk, writes "I have asked my manager." into the chat, and waits
for an approval. The customer must not be asked, or they could approve their own refund.
"""

from __future__ import annotations

from collections.abc import Callable


class Addressee:
    """Follows one run of a handler.

    It is told only of what the handler does outside its steps, so that a replay comes to the same result.
    """

    def __init__(self, count_steps: Callable[[], int]) -> None:
        """`count_steps` tells how many steps and effects the run has come to."""
        self._count_steps = count_steps
        self._steps_before_post = 0
        self._has_posted = False
        """The latest post may be the question of the next wait."""
        self._has_asked_since = False
        """A question has followed that post."""
        self._is_post_newest = False
        """Neither an approval event nor a question has followed that post."""
        self._signals_elsewhere: set[str] = set()
        """The signals whose latest question was asked elsewhere. Waiting for one again does not ask the chat."""

    def posted(self) -> None:
        """Note a post."""
        self._has_posted = True
        self._steps_before_post = self._count_steps()
        self._has_asked_since = False
        self._is_post_newest = True

    def wrote_to_chat(self) -> None:
        """Note a text of the handler. Directly after a post it reports on that, but later it may ask the user."""
        if self._has_asked_since or self._count_steps() > self._steps_before_post:
            self._has_posted = False

    def announced(self) -> None:
        """Note an approval event, which puts its question to the chat whatever was posted before."""
        self._is_post_newest = False

    def asks_elsewhere(self, signal: str, *, is_announced: bool) -> bool:
        """Note a wait for an approval, and return whether its question was asked elsewhere."""
        follows_post = self._has_posted or signal in self._signals_elsewhere
        # A post counts even after an event: the adapters announce each call before their approver posts its question.
        is_elsewhere = self._is_post_newest if is_announced else follows_post
        if is_elsewhere:
            self._signals_elsewhere.add(signal)
        else:
            self._signals_elsewhere.discard(signal)
            self._has_posted = False
        self._has_asked_since = True
        self._is_post_newest = False
        return is_elsewhere

"""The two ways for a part of the engine to reach a part above it. Both are connected in `engine/wiring.py`.

An `Event` reports that something happened. A `Port` holds the part that answers an upward question.
"""

from __future__ import annotations

from collections.abc import Callable


class Event[**Args]:
    """A typed notification, delivered synchronously on the engine thread.

    Subscribers run in the order of subscription, before `emit` returns, so the gate can close in the same turn.
    An exception in a subscriber reaches the emitter and skips the later subscribers.
    """

    __slots__ = ("_subscribers",)

    def __init__(self) -> None:
        self._subscribers: list[Callable[Args, object]] = []

    def subscribe(self, subscriber: Callable[Args, object]) -> None:
        """Call `subscriber` on every later `emit`, after the existing subscribers."""
        self._subscribers.append(subscriber)

    def emit(self, *args: Args.args, **kwargs: Args.kwargs) -> None:
        """Call every subscriber with these arguments."""
        for subscriber in self._subscribers:
            subscriber(*args, **kwargs)


class Port[Provider]:
    """Holds at most one provider of a protocol, which is registered after both sides are built."""

    __slots__ = ("provider",)

    def __init__(self) -> None:
        self.provider: Provider | None = None
        """None until `register`. Read it directly where the provider is optional."""

    def register(self, provider: Provider) -> None:
        """Set the provider.

        Raises:
            RuntimeError: a provider is already registered.
        """
        if self.provider is not None:
            raise RuntimeError(f"this port already has a provider: {self.provider!r}")
        self.provider = provider

    def get(self) -> Provider:
        """Return a required provider.

        Raises:
            RuntimeError: no provider is registered.
        """
        if self.provider is None:
            raise RuntimeError("this port has no provider: register one in engine/wiring.py")
        return self.provider

"""The messages with which a link may begin: see `mesh/strangers.py` and `engine/witness.py`."""

from __future__ import annotations

from collections.abc import Mapping

from actonce.mesh.wire.base import Count, MessageBase


class Origins(MessageBase, frozen=True, tag=12):
    """Names the sender's mesh. The sender uses the link only once the receiver turns out to belong there."""

    founders: tuple[str, ...]
    """As ``name/journal``. Meshes that have merged have several, and an empty replica has none."""


class Welcome(MessageBase, frozen=True, tag=13):
    """Answers `Origins`: the sender has accepted the link without comparing them."""


class Declarations(MessageBase, frozen=True, tag=14):
    """What a witness has to know of the sender's agent."""

    unguarded: tuple[str, ...]
    """The task kinds that need no grants."""
    retention: Mapping[str, Count]
    """For each kind, as a difference of stamps. The key "" stands for all other kinds."""
    schedules: Mapping[str, str]
    """The kind of each declared schedule."""
    leases: Mapping[str, tuple[float, tuple[tuple[str, str, int, float], ...]]]
    """For each quota with `reclaim`: that time in seconds, and the key, unit, limit and window of each resource."""
    lasting_chats: tuple[str, ...] = ()
    """The served chats that stay until they are deleted."""
    own_retention: tuple[str, ...] = ()
    """The kinds that declare a retention, so that their dead letters expire."""

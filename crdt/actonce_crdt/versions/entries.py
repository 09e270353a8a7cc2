"""Entries about the mesh version."""

from typing import Final

from actonce_crdt.facts import Count, Fact, Number, Stance

VERSION_KEY: Final = "version"


class MeshVersion(Fact, frozen=True, tag="version"):
    """The mesh is at `version` or above. The key is `VERSION_KEY`."""

    version: Number


class Upgrade(Fact, frozen=True, tag="upgrade"):
    """Where the replica named `key` stands on a raise to `version`.

    `stance` is "pending" (the author knows of this replica, so the raise must wait for it), "agreed" (written by the
    replica itself) or "retired" (an operator declared it gone). `incarnation` is its latest known process, or 0.
    """

    version: Number
    incarnation: Count
    stance: Stance

"""What the engine and its callers share about control commands."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from actonce_crdt import Switch

Mode = Literal["run", "drain", "pause", "stop", "halt"]


@dataclass(frozen=True, slots=True)
class Ordered:
    """The progress of a control command. A `halt` is acknowledged when `missing` is empty."""

    switch: Switch
    confirmed: tuple[str, ...]
    """Replicas whose gate is closed. Only `halt` is confirmed."""
    missing: tuple[tuple[str, str], ...]
    """(name, reason) for each replica that has yet to confirm."""
    beyond: tuple[str, ...]
    """Replicas that are either partitioned or dead. If alive, they keep acting until they are reached."""

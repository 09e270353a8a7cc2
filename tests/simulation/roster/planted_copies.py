"""Deliberate faults in the rules that keep a rollout from losing data. For tests only; see `planted`."""

from tests.simulation.planted import Patch

from actonce.features.quotas.demand import Demand
from actonce.guards.autopilot import Autopilot
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.copies import Copies
from actonce.mesh.text_sync import TextSync


def ready_without_blobs(patch: Patch) -> None:
    """Neither readiness nor leaving waits for blobs that are still being copied."""
    patch.setattr(Blobs, "owes", lambda self, known_at: False)


def leaver_does_not_wait(patch: Patch) -> None:
    """A leaving replica exits once its handlers have ended."""
    patch.setattr(Copies, "may_exit", lambda self: True)


def unreachable_taken_for_lost(patch: Patch) -> None:
    """A blob that could not be fetched counts as lost, although its holder never answered."""
    patch.setattr(Copies, "awaited", lambda self: [])


def texts_not_awaited(patch: Patch) -> None:
    """A replica catches up without the texts."""
    patch.setattr(TextSync, "lacks", lambda self, session: False)


def permits_leave_unasked(patch: Patch) -> None:
    """A leaving replica keeps its permits if no peer has reported its demand yet."""
    patch.setattr(Demand, "is_known", lambda self: True)


def votes_before_copy(patch: Patch) -> None:
    """A member becomes a voter while it still copies."""
    patch.setattr(Autopilot, "_is_held_back", lambda self, candidate: False)

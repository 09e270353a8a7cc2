"""Deliberate faults in the handling of blobs. For tests only; see `planted`."""

from tests.simulation.planted import Patch

from actonce.mesh.blobs import window
from actonce.mesh.blobs.uploads import Uploads
from actonce.storage.blobs.collector import PIN_S, BlobCollector


def entry_before_blob(patch: Patch) -> None:
    """The entry is written as soon as the blob is on the author's disk."""
    patch.setattr(Uploads, "_is_safe", lambda self, upload: upload.on_disk)


def collected_without_recheck(patch: Patch) -> None:
    """A blob that had no reference when it was listed is deleted later, whatever has happened since."""

    def delete_due(self, now):
        for digest in [digest for digest, at in self._marked_at.items() if now - at >= PIN_S]:
            del self._marked_at[digest]
            self._world.blobs.delete(digest)

    patch.setattr(BlobCollector, "_delete_due", delete_due)
    patch.setattr(BlobCollector, "pin", lambda self, digest: None)


def use_does_not_pin(patch: Patch) -> None:
    """Only an entry keeps a blob."""
    patch.setattr(BlobCollector, "pin", lambda self, digest: None)


def no_flow_control(patch: Patch) -> None:
    """The largest window is requested on any link."""
    patch.setattr(window, "INITIAL_BYTES", window.MAX_BYTES)
    patch.setattr(window, "MIN_BYTES", window.MAX_BYTES)

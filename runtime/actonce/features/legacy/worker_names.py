"""Names the contexts of a worker process as release 0.2.0 did, whose workers had classes of their own.

Otherwise a rerun would miss the records of parallel steps and effects whose arguments or branches hold `ctx`.
"""

from __future__ import annotations

import re

from actonce.features.replay import identity

_RECORDED_AS_WORKER = re.compile(r"Context\b|SyncContext(\.(step|sleep|wait_for|next_message|gather))?$")


def keep_recorded_names(module: str) -> None:
    """Give the contexts, which this module defines, those names in all legacy digests of this process."""
    identity.renames[module] = lambda name: f"Worker{name}" if _RECORDED_AS_WORKER.match(name) else name

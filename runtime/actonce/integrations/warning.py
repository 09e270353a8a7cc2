"""The adapters' warnings about code that works, but not as its author is likely to expect."""

import logging
from functools import lru_cache

log = logging.getLogger("actonce.handlers")


@lru_cache(maxsize=1024)
def warn_once(text: str) -> None:
    """Log a warning, unless this process has logged it before."""
    log.warning("%s", text)

"""Backoff for a source that failed."""

from actonce_transports.backoff import exponential_s

AGAIN_S = 0.5
"""The first pause; it doubles with each failure in a row."""
AGAIN_S_MAX = 60.0


def pause_s(failures: int, jitter: float, longest_s: float = AGAIN_S_MAX) -> float:
    """The delay after consecutive failures: exponential, with its upper half jittered by `jitter` (0 to 1)."""
    return exponential_s(AGAIN_S, longest_s, failures - 1, jitter=jitter)

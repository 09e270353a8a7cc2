"""The one formula for exponential backoff. The runtime uses it too, since this package may not import the runtime."""

GROWTHS_MAX = 64
"""Every pause has reached its limit by then, and a much higher power would overflow a float."""


def exponential_s(first_s: float, longest_s: float, growths: int, *, factor: float = 2.0, jitter: float = 1.0) -> float:
    """The pause that began as `first_s` and has grown `growths` times by `factor`, up to `longest_s`.

    A `jitter` from 0 to 1 picks a point in the upper half of that pause. This spread keeps those who failed together
    from returning together (Floyd & Jacobson 1994). The caller draws it, so that a simulation can repeat the draw.
    """
    whole_s = min(longest_s, first_s * factor ** min(growths, GROWTHS_MAX))
    return whole_s * (1 + jitter) / 2

"""Every limit of the package, with its unit in its name.

The constants are part of the protocol between replicas or protect memory, and are the same everywhere. `Timings` are
the waits of one transport; tests pass short ones.
"""

import os
from dataclasses import dataclass
from typing import Final

from actonce_transports.backoff import exponential_s

__all__ = [
    "ABOUT_BYTES_MAX",
    "ACCEPTED_MAX",
    "CONNECTIONS_MAX",
    "FILE_BYTES_MAX",
    "FRAME_BYTES_MAX",
    "HANDSHAKE_BYTES_MAX",
    "HEAD_BYTES_MAX",
    "HOLDS_MAX",
    "HTTP_BODY_BYTES_MAX",
    "NAME_BYTES_MAX",
    "QUEUE_BYTES_MAX",
    "REASON_BYTES_MAX",
    "SECRETS_MAX",
    "Timings",
    "accepted_max",
]

FRAME_BYTES_MAX: Final = 1 << 20
"""The largest frame of a link (1 MiB). Larger things are cut into chunks by the caller."""

QUEUE_BYTES_MAX: Final = 8 << 20
"""The most that waits in this process for one peer (8 MiB). A frame beyond it is dropped, and `send` says so."""

NAME_BYTES_MAX: Final = 64
"""The longest name of a replica, in UTF-8."""

ABOUT_BYTES_MAX: Final = 32 << 10
"""The longest `Identity.about` (32 KiB)."""

REASON_BYTES_MAX: Final = 120
"""The longest reason for a refusal or a close, in UTF-8; a websocket close frame holds 123. Longer ones are cut."""

HOLDS_MAX: Final = 64
"""The most links to one peer that a replica lists while it agrees on one of them (see links.py)."""

SECRETS_MAX: Final = 4
"""The most secrets that a replica holds at one time, while the secret is rotated."""

FILE_BYTES_MAX: Final = 64 << 20
"""The largest file that is read whole, such as a secret or a certificate (64 MiB). Any file can serve as a secret."""

HANDSHAKE_BYTES_MAX: Final = 64 << 10
"""The most that a connection may send before it is a link (64 KiB): an unknown peer cannot fill our memory."""

HEAD_BYTES_MAX: Final = 16 << 10
"""The longest head (request line and headers) of an HTTP request (16 KiB)."""

HTTP_BODY_BYTES_MAX: Final = 1 << 20
"""The default for the largest body of an HTTP request (1 MiB); beyond it the answer is 413."""

CONNECTIONS_MAX: Final = 512
"""The most connections at one time with peers, and the most that are sending a large HTTP body."""

ACCEPTED_MAX: Final = 16_384
"""The most accepted connections at one time, of all kinds, however many files the process may open."""


def accepted_max() -> int:
    """The most accepted connections here: half of the file descriptors. The program's own calls need the others."""
    files = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else 2 * CONNECTIONS_MAX
    return ACCEPTED_MAX if files < 0 else min(files // 2, ACCEPTED_MAX)


@dataclass(frozen=True, slots=True)
class Timings:
    """The waits of one transport, in seconds."""

    connect_s: float = 3.0
    """For a TCP connection. Beyond it the address is silent."""

    probe_s: float = 1.0
    """For the TCP connection of a probe."""

    handshake_s: float = 5.0
    """From the TCP connection to the link; also for the head of an HTTP request (a slow client holds a socket)."""

    http_idle_s: float = 75.0
    """An HTTP connection without a request is closed after this, and one that does not finish sending a request. Load
    balancers mostly close theirs after 60 s: were we first, a request could meet our end, and they would answer 502."""

    close_s: float = 2.0
    """For flushing and for the peer's goodbye after ours. Beyond it the connection is cut."""

    keepalive_s: float | None = None
    """Ping after this much silence, and end the link (LOST) after three times as much. None: heartbeats are the
    caller's business, whose clock counts suspend and who knows his own load."""

    backoff_min_s: float = 0.05
    """Before the second attempt in a row; doubles from there. The first redial after a link's end is immediate."""

    backoff_max_s: float = 0.5
    """The longest pause between two attempts. An attempt is a packet and a refusal; what waits for the link is the
    failover of the next death: a peer that came back and is reached only through a third one is lost with that one."""

    stable_s: float = 1.0
    """A link that lived as long as this resets the backoff; one that died sooner counts as a failed attempt."""

    others_s: float = 5.0
    """Between two looks for others at an address that leads to several, while there is a link with one of them."""

    redial_s: float = 0.2
    """Between two checks whether a link is stalled, and between two connections that try to replace it."""

    def backoff_s(self, failures: int, jitter: float) -> float:
        """Pause before the next attempt after `failures` in a row; `jitter` in [0, 1) spreads it over [half, whole)."""
        assert failures >= 0
        assert 0 <= jitter < 1
        if failures == 0:
            return 0.0
        return exponential_s(self.backoff_min_s, self.backoff_max_s, failures - 1, jitter=jitter)

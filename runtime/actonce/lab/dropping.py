"""Makes Linux drop the packets that arrive for a TCP socket on loopback, without root or a network namespace.

`IP_MINTTL` (RFC 5082) discards segments with a lower TTL before TCP sees them, and loopback sends with 64. The sender
gets neither an acknowledgement nor a reset, so it retransmits and backs off as on a dead route.
"""

from __future__ import annotations

import socket
import sys
from typing import Protocol

from actonce.core.errors import ConfigError

TTL_MAX = 255
TRIAL_S = 0.2
_IP_MINTTL = 21  # linux/in.h; not in Python's socket module


class Socket(Protocol):
    """A socket, or asyncio's view of it."""

    def setsockopt(self, level: int, option: int, value: int, /) -> None: ...


def set_dropping(sock: Socket, is_dropping: bool) -> None:
    """Start or stop dropping all that arrives for this socket. A listener drops attempts to connect."""
    sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, TTL_MAX if is_dropping else 0)


def check_dropping() -> None:
    """Try whether this system drops packets, since a sandbox may accept the option and ignore it.

    Raises:
        ConfigError: it does not.
    """
    why = _obstacle()
    if why is not None:
        raise ConfigError(f"cannot drop packets here: {why}. Use --cut hold, whose heals are faster than a network's")


def _obstacle() -> str | None:
    if sys.platform != "linux":
        return "that needs Linux"
    try:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            set_dropping(listener, True)
            socket.create_connection(listener.getsockname(), TRIAL_S).close()
    except TimeoutError:
        return None
    except OSError as error:
        return f"a socket with the option IP_MINTTL failed ({error.strerror})"
    return "the socket option IP_MINTTL has no effect, as in a sandbox or with net.ipv4.ip_default_ttl=255"

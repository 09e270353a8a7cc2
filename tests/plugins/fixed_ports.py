"""A plugin that keeps `free_port` from giving out the ports that are recorded in the fixtures of stored cells.

Those fixtures are frozen, and their ports lie in the range from which `free_port` draws. Without a reservation, a test
in another worker could listen on one of them just before the stored cell starts.
"""

import contextlib
import socket

CELL_PORTS_0_4 = {"a": 26981, "b": 26982}
CELL_PORTS_0_5 = {"a": 26983, "b": 26984}
PORTS = [*CELL_PORTS_0_4.values(), *CELL_PORTS_0_5.values()]


def pytest_configure(config):
    """Reserve each port as `free_port` does, with a UDP socket that leaves the TCP port free."""
    for port in PORTS:
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        config.add_cleanup(reservation.close)
        with contextlib.suppress(OSError):  # In a worker, the main process of pytest already holds the reservation.
            reservation.bind(("127.0.0.1", port))

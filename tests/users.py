"""Sockets that belong to another user of this host."""

import os
import socket
import sys

import pytest

needs_root = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")


def socket_of(user, family=socket.AF_INET):
    """An unconnected socket, which the kernel lists as that user's."""
    made = socket.socket(family)
    os.fchown(made.fileno(), user, -1)
    return made

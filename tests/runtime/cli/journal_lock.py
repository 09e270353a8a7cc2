"""Waits until a replica has released the lock of its journal."""

import fcntl


def wait_until_released(data):
    """A replica holds the lock of its journal until it ends. The timeout of the whole test is the limit."""
    with (data / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)

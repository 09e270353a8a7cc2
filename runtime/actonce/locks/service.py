"""The protocol that a lock service implements, and its errors."""

from actonce.core.lock_service import (
    REQUEST_S,
    RETENTION_S,
    RETENTION_S_MIN,
    LockConflict,
    LockError,
    LockRefused,
    LockService,
    LockUnreachable,
    Register,
)

__all__ = [
    "REQUEST_S",
    "RETENTION_S",
    "RETENTION_S_MIN",
    "LockConflict",
    "LockError",
    "LockRefused",
    "LockService",
    "LockUnreachable",
    "Register",
]

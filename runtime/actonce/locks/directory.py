"""Opens the JetStream bucket that holds the directory of cells. It needs of it what a lock service offers."""

from __future__ import annotations

from actonce.core.auth.tls_options import checked_tls
from actonce.core.errors import ConfigError
from actonce.core.lock_address import make_lock_address
from actonce.core.lock_service import LockService
from actonce_transports import Tls, TransportError
from actonce_transports.nats_address import parse_nats_url

BUCKET = "actonce-cells"


def open_directory(url: str, *, tls: Tls | None = None) -> LockService:
    """Nothing is connected yet.

    Raises:
        ConfigError: the URL or a TLS file is invalid, or the client is not installed.
    """
    try:
        parsed = parse_nats_url(url, default_name=BUCKET)
    except TransportError as error:
        raise ConfigError(f"--directory: {error}") from None
    checked_tls(tls)
    try:
        from actonce.locks.nats import NatsLocks
    except ModuleNotFoundError as error:
        raise ConfigError(f"cells need the package {error.name!r}: run `actonce install nats`") from None
    address = make_lock_address("nats", parsed, tls=parsed.tls or tls is not None)
    return NatsLocks(address, tls=tls, permanent=True)

"""The argument `tls=` of replicas and clients."""

from __future__ import annotations

import os
from pathlib import Path

from actonce.core.errors import ConfigError
from actonce_transports import Tls, TlsInvalid

__all__ = ["Tls", "checked_tls"]


def checked_tls(tls: object) -> Tls:
    """The options; the default ones for None. Their paths are absolute, because the files are read again later.

    Raises:
        ConfigError: it is no `Tls`, or one of its files cannot be used.
    """
    if tls is None:
        return Tls()
    if not isinstance(tls, Tls):
        raise ConfigError(f"tls= is {type(tls).__name__}: give actonce.Tls(cert=..., key=..., ca=..., require=...)")
    try:
        tls.check()
    except TlsInvalid as error:
        raise ConfigError(str(error)) from None
    return Tls(cert=_absolute(tls.cert), key=_absolute(tls.key), ca=_absolute(tls.ca), require=tls.require)


def _absolute(file: str | os.PathLike[str] | None) -> Path | None:
    return None if file is None else Path(file).absolute()

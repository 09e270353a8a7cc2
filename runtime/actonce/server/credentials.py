"""A replica's secrets and certificates, which follow their files without a restart."""

from __future__ import annotations

import logging
import stat
from collections.abc import Callable, Sequence
from pathlib import Path

import anyio
import anyio.to_thread

from actonce.core.auth.secret_checks import short_secret_warning
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.errors import ConfigError
from actonce_transports import Tls, TlsInvalid, WebsocketTransport
from actonce_transports.files import read_file
from actonce_transports.limits import FILE_BYTES_MAX

POLL_S = 0.5

log = logging.getLogger("actonce")

Contents = tuple[bytes | None, ...]


def _read(file: Path) -> bytes:
    try:
        return read_file(file)
    except OSError as error:
        raise ConfigError(f"the secret file {file} cannot be read: {error.strerror}") from None


def first_secrets(secret: object, secret_file: Path | None) -> tuple[bytes, ...]:
    """Those that a replica starts with: from `secret`, or else from the file.

    Raises:
        ConfigError: they cannot be read, or are malformed.
    """
    if secret is None:
        return () if secret_file is None else parse_secrets(_read(secret_file), what=f"the secret file {secret_file}")
    if not isinstance(secret, bytes):
        raise ConfigError(f"{type(secret).__name__} cannot be the secret: give bytes, as secret.encode()")
    return parse_secrets(secret)


class CredentialsWatcher:
    """Use it on the engine thread.

    Args:
        secrets: those that the replica starts with.
        on_secrets: gets them whenever they change.
    """

    def __init__(
        self,
        secrets: Sequence[bytes],
        *,
        secret_file: Path | None,
        tls: Tls,
        on_secrets: Callable[[Sequence[bytes]], None],
    ) -> None:
        self._secrets = tuple(secrets)
        self._tls = tls
        self._secret_file = secret_file
        self._on_secrets = on_secrets

    async def follow(self, transport: WebsocketTransport) -> None:
        """Apply changes of the files until cancelled. A change that cannot be used is logged, and changes nothing."""
        async with anyio.create_task_group() as group:
            if self._secret_file is not None:
                group.start_soon(_watch, [self._secret_file], lambda found: self._use_secrets(found[0], transport))
            if self._tls.files:
                group.start_soon(_watch, self._tls.files, lambda _: _use_certificates(transport))

    def _use_secrets(self, content: bytes | None, transport: WebsocketTransport) -> None:
        what = f"the secret file {self._secret_file}"
        if content is None:
            limit = f"the limit of {FILE_BYTES_MAX >> 20} MiB"
            log.warning("%s cannot be read any more, or exceeds %s. This replica keeps its secrets", what, limit)
            return
        try:
            secrets = parse_secrets(content, what=what)
        except ConfigError as error:
            log.warning("%s. This replica keeps its secrets", error)
            return
        if not set(secrets) & set(self._secrets):  # it would end every link, and both sides would go on acting
            log.warning(
                "%s holds no secret that this replica uses, so it takes effect only at a restart. To rotate without "
                "one, first list both secrets below the line `# actonce secrets`",
                what,
            )
        elif secrets != self._secrets:
            transport.set_secrets(secrets)
            self._secrets = secrets
            self._on_secrets(secrets)
            for warning in filter(None, map(short_secret_warning, secrets)):
                log.warning("%s", warning)
            log.info("%s has changed: this replica now holds %d", what, len(secrets))


def _use_certificates(transport: WebsocketTransport) -> None:
    try:
        transport.reload_certificates()
    except TlsInvalid as error:
        log.warning("%s. This replica keeps its certificates", error)


async def _watch(files: Sequence[Path], apply: Callable[[Contents], None]) -> None:
    """Apply the contents once two reads in a row agree, so that a file is not taken while it is half written."""
    limiter = anyio.CapacityLimiter(1)
    applied: Contents | None = None
    previous: Contents | None = None
    while True:
        try:
            found = await anyio.to_thread.run_sync(
                lambda: tuple(map(_read_again, files)), abandon_on_cancel=True, limiter=limiter
            )
        except RuntimeError:  # no thread can be started just now
            found = None
        if found is not None and previous is None and None in found:
            applied = found  # as of a pipe, which was read at the start
        if found is not None and found == previous and found != applied:
            applied = found
            apply(found)
        previous = found
        await anyio.sleep(POLL_S)


def _read_again(file: Path) -> bytes | None:
    """None unless it is a regular file that can be read."""
    try:
        return read_file(file) if stat.S_ISREG(file.stat().st_mode) else None
    except OSError:
        return None

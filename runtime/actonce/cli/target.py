"""The replicas that a command asks, and its credentials for them. It is quick to import, unlike `cli/client.py`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import click

from actonce.cli.credentials import given_token, warn_at_terminal
from actonce.cli.options import read_secret
from actonce.client.addresses import parse_addresses
from actonce.core.auth.secret_checks import exposed_file_warning, short_secret_warning
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.errors import ConfigError
from actonce_transports.address import Address

Credentials = tuple[str | None, bytes | None]
"""A token and a secret, of which at most one is given."""


def check_at(at: str, flag: str = "--at") -> list[Address]:
    """The addresses in the value of --at.

    Raises:
        ConfigError: one is malformed.
    """
    try:
        return parse_addresses(at)
    except ConfigError as error:
        raise ConfigError(f"{flag} {at}: {error}") from None


def one_address(at: str, command: str) -> str:
    """The value of --at, for a command that must not fail over."""
    first, *others = check_at(at)
    if others:
        raise click.UsageError(f"{command} needs one particular replica: give one address with --at, not {at}")
    return f"http://{first}" if first.plain_http else str(first)


def read_credentials(secret_file: Path | None) -> Credentials:
    """Read the token of the running command, or else its secret. Call it once, because a file may be a pipe.

    Raises:
        ConfigError: it cannot be read, or is malformed.
    """
    token = given_token()
    secret = read_secret(secret_file) if token is None else None
    if secret is not None:
        warn_at_terminal(short_secret_warning(min(parse_secrets(secret), key=len)))
        warn_at_terminal(exposed_file_warning(secret_file, what="secret"))
    return token, secret


def nobody_answers(addresses: Sequence[Address]) -> str:
    """Return the error message for addresses that take no connection."""
    where = ", ".join(map(str, addresses))
    return f"nobody answers at {where}: start a replica there, or give another address with --at"

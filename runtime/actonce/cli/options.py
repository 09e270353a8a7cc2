"""Options that several commands share, and their parsing."""

from __future__ import annotations

import codecs
import json
import math
from collections.abc import Callable
from functools import reduce
from pathlib import Path
from typing import Any

import click

from actonce.cli.credentials import token_option
from actonce.cli.tls_options import client_tls_options
from actonce.core.auth.secret_list import is_secret_list, parse_secrets
from actonce.core.errors import ConfigError
from actonce.core.naming import trim_secret
from actonce.core.text_files import strip_padding, without_wide_bytes
from actonce_transports.files import read_file

DEFAULT_AT = "127.0.0.1:7420"
_CELL = "actonce.cell"

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

secret_option = click.option(
    "--secret-file",
    "secret_file",
    type=click.Path(path_type=Path),
    envvar="ACTONCE_SECRET_FILE",
    show_envvar=True,
    metavar="FILE",
    help="File with the secret that all replicas of the agent share; a final line break is ignored. Create one with"
    " `openssl rand -hex 32`. Without a secret, only your own programs on this host can connect.",
)

at_option = click.option(
    "--at",
    multiple=True,
    default=[DEFAULT_AT],
    callback=lambda ctx, param, given: ",".join(given),
    envvar="ACTONCE_AT",
    show_default=DEFAULT_AT,
    show_envvar=True,
    metavar="HOST:PORT",
    help="Address of any replica. Give several, repeated or separated by commas, and the first that answers is used. "
    "Write https://HOST for a TLS proxy.",
)

json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


def _keep_cell(context: click.Context, option: click.Parameter, name: str | None) -> None:
    context.meta[_CELL] = name


cell_option = click.option(
    "--cell", metavar="NAME", expose_value=False, callback=_keep_cell, help="Ask only this cell, if there are several."
)


def given_cell() -> str | None:
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(_CELL)


class NumberRange(click.FloatRange):
    """A float range that rejects "nan", which click's own accepts."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number = super().convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value!r} is not a number.", param, ctx)
        return number


def client_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of every command that contacts a running replica."""
    options: tuple[Decorator, ...] = (at_option, secret_option, token_option, client_tls_options, json_option)
    return reduce(lambda made, option: option(made), reversed(options), command)


def read_secret(file: Path | None) -> bytes | None:
    """The secret in `file`, which may be a list of them, or None when no file was named.

    Raises:
        ConfigError: it cannot be read, is empty, or is a malformed list.
    """
    if file is None:
        return None
    try:
        secret = trim_secret(read_file(file))
    except OSError as error:
        raise ConfigError(f"the secret file {file} cannot be read: {error.strerror}") from None
    if not secret:
        raise ConfigError(f"the secret file {file} is empty: put 32 random bytes there, as hex")
    if is_secret_list(secret):
        parse_secrets(secret, what=f"the secret file {file}")
    elif (padding := _find_padding(secret)) is not None:  # not removed: meshes and tokens rely on these very bytes
        click.echo(
            f"actonce: warning: the secret file {file} {padding}; that is part of the secret, so only an exact copy "
            "of the file matches it",
            err=True,
        )
    return secret


def _find_padding(secret: bytes) -> str | None:
    """Name what an editor has added to a line of ASCII. None if it added nothing, or `secret` is not such a line."""
    line = strip_padding(without_wide_bytes(secret).decode(errors="replace"))
    if not (line.isascii() and line.isprintable()):
        return None
    if b"\0" in secret:
        return "has zero bytes, as UTF-16 does"
    if secret.startswith(codecs.BOM_UTF8):
        return "begins with a byte order mark"
    return "has blanks around its text" if line.encode() != secret else None


def parse_json(text: str, name: str) -> object:
    """Parse the value of the argument or option with this name."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise click.BadParameter(f"not JSON ({error}). Quote text, as in '\"yes\"'.", param_hint=name) from None

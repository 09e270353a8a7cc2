"""The token with which a command may authenticate in place of the secret, and warnings about credentials."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click
from click.core import ParameterSource

from actonce.core.auth.secret_checks import exposed_file_warning
from actonce.core.auth.tokens import checked_token
from actonce.core.errors import ConfigError
from actonce.core.text_files import NotText, decode, strip_padding
from actonce_transports.files import read_file

TOKEN_VARIABLE = "ACTONCE_TOKEN"
_TOKEN_FILE = "actonce.token_file"


def _remember(context: click.Context, option: click.Parameter, file: Path | None) -> None:
    context.meta[_TOKEN_FILE] = file


token_option = click.option(
    "--token-file",
    "token_file",
    type=click.Path(path_type=Path),
    envvar="ACTONCE_TOKEN_FILE",
    show_envvar=True,
    expose_value=False,
    callback=_remember,
    metavar="FILE",
    help=f"File with a token from `actonce token create`, in place of the secret. Or set {TOKEN_VARIABLE}.",
)


def given_token() -> str | None:
    """The token of the running command. A flag wins over the environment, and otherwise a token over the secret.

    Raises:
        ConfigError: it cannot be read, or is malformed.
    """
    context = click.get_current_context(silent=True)
    if context is None or (_is_flag(context, "secret_file") and not _is_flag(context, "token_file")):
        return None
    file: Path | None = context.meta.get(_TOKEN_FILE)
    if file is None:
        text = os.environ.get(TOKEN_VARIABLE, "").strip()
        return checked_token(text, what=TOKEN_VARIABLE) if text else None
    try:
        text = strip_padding(decode(read_file(file)))
    except OSError as error:
        raise ConfigError(f"the token file {file} cannot be read: {error.strerror}") from None
    except NotText as error:
        raise ConfigError(f"the token file {file} {error}") from None
    warn_at_terminal(exposed_file_warning(file, what="token"))
    return checked_token(text, what=f"the token file {file}")


def warn(warning: str | None) -> None:
    """Print a warning, if there is one, on stderr."""
    if warning is not None:
        click.echo(f"actonce: warning: {warning}", err=True)


def warn_at_terminal(warning: str | None) -> None:
    """Only for a person: a health check or a cron job would repeat it for ever."""
    if sys.stderr.isatty():
        warn(warning)


def _is_flag(context: click.Context, name: str) -> bool:
    return context.get_parameter_source(name) is ParameterSource.COMMANDLINE

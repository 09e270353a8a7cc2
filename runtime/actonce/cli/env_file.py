"""`--env-file`: variables from a dotenv file, whose values stay out of error messages."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
from dotenv.parser import Binding, parse_stream

from actonce.cli.environment import EnvironmentCommand, tidy_environment
from actonce.core.errors import ActonceError, ConfigError
from actonce.core.text_files import NotText, decode, strip_padding
from actonce_transports.files import read_file

HELP = (
    "File with lines of NAME=VALUE, such as API keys and ACTONCE_* options. Variables that are already set win. "
    "`actonce dev --help` describes the form."
)
NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
REFERENCE = re.compile(r"\$\{(?P<name>\w+)(:-(?P<default>[^}]*))?\}")
QUOTED_LINE = re.compile(
    r"""^(?P<start>[^=\n#]+=[ \t]*(?P<quote>["']))(?P<value>(?:(?!(?P=quote)).)*)(?=(?P=quote)[ \t]*(?:#.*)?$)""",
    re.MULTILINE,
)
WINDOWS_PATH = re.compile(
    r"""
      (?: (?:[\w+]+:/+)?[A-Za-z]: | \.\.? | ~ | %\w+% | \\\\[\w.-]+ )  # a drive, a folder or a server
      \\ (?: [^:] | (?<=;.): )*                                        # a colon only in a list of paths
    | (?=\S*\Z) .* (?<!\\) \\ (?![nrt]) \w .*                          # or one word with another escape than these
    """,
    re.VERBOSE,
)
BARE_CHARS_MIN = 4
"""A shorter value is hidden only in quotes, or DEBUG=1 would turn "line 1" into "line $DEBUG"."""
_ADDED = "actonce.env_file"


def read_env_file(file: Path, environment: Mapping[str, str]) -> dict[str, str]:
    """The variables that the file adds to `environment`.

    Raises:
        ConfigError: it cannot be read, or a line is malformed.
    """
    variables: dict[str, str] = {}
    text = io.StringIO(_read_text(file), newline=None).read()
    for binding in parse_stream(io.StringIO(QUOTED_LINE.sub(_keep_path, text))):
        if binding.key is None and not binding.error:
            continue
        source = binding.original.string
        line = binding.original.line + source.removesuffix(source.lstrip()).count("\n")
        place = f"the env file {file}, line {line}"
        name = strip_padding(binding.key or "")
        if binding.value is None and name in environment:  # Docker's way to pass a variable on
            continue
        if binding.value is None or not NAME.fullmatch(name):
            raise ConfigError(f"{place}: write NAME=VALUE, and close every quote")
        if name not in environment:
            value = os.fsdecode(binding.value.encode())  # as a shell would pass it, in any locale
            known = {**variables, **environment}
            variables[name] = value if _is_single_quoted(binding) else _expand(value, known, place)
    return variables


def _read_text(file: Path) -> str:
    try:
        return decode(read_file(file))
    except OSError as error:
        raise ConfigError(f"the env file {file} cannot be read: {error.strerror}") from None
    except NotText as error:
        raise ConfigError(f"the env file {file} {error}") from None


def _keep_path(line: re.Match[str]) -> str:
    """Double the backslashes of a Windows path, unless its writer has. The library reads them as escapes."""
    value = line["value"]
    if "\\" in value.replace("\\\\", "") and WINDOWS_PATH.fullmatch(value):
        value = value.replace("\\", "\\\\")
    return line["start"] + value


def _is_single_quoted(binding: Binding) -> bool:
    return binding.original.string.partition("=")[2].lstrip().startswith("'")


def _expand(value: str, known: Mapping[str, str], place: str) -> str:
    """The library's expansion would silently cut "${...}" out of a password, even in single quotes."""

    def look_up(reference: re.Match[str]) -> str:
        if reference["default"] is not None:
            return known.get(reference["name"]) or reference["default"]
        if reference["name"] not in known:
            raise ConfigError(f"{place}: ${{...}} names a variable that is not set; in single quotes it stays as it is")
        return known[reference["name"]]

    return REFERENCE.sub(look_up, value)


def hide_values(message: str, variables: Mapping[str, str]) -> str:
    """Replace each value in a message by $NAME."""
    replacements = {}
    for name, value in variables.items():
        for form in filter(str.strip, (value, repr(value)[1:-1], " ".join(value.split()))):
            quote = "'" if len(form) < BARE_CHARS_MIN else ""
            replacements[f"{quote}{form}{quote}"] = f"${name}"
    if not replacements:
        return message
    forms = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(rf"(?<![A-Za-z0-9])({forms})(?![A-Za-z0-9])", lambda found: replacements[found[0]], message)


@contextmanager
def _values_hidden(variables: Mapping[str, str]) -> Iterator[None]:
    """Hide the values in the error that ends a command."""
    try:
        yield
    except click.UsageError as error:
        if (hidden := hide_values(error.format_message(), variables)) == error.format_message():
            raise
        raise click.UsageError(hidden, error.ctx) from None
    except ActonceError as error:
        if (hidden := hide_values(str(error), variables)) == str(error):
            raise
        raise ConfigError(hidden) from None


def _apply(context: click.Context, option: click.Parameter, file: Path | None) -> None:
    if file is not None:
        variables = read_env_file(file, os.environ)
        context.meta[_ADDED].update(variables)
        os.environ.update(variables)
        tidy_environment(context.command)


env_file_option = click.option(
    "--env-file",
    type=click.Path(path_type=Path),
    is_eager=True,  # before the other options look at the environment
    expose_value=False,
    callback=_apply,
    metavar="FILE",
    help=HELP,
)


class EnvFileCommand(EnvironmentCommand):
    """A command with `env_file_option`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _values_hidden(ctx.meta.setdefault(_ADDED, {})):
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with _values_hidden(ctx.meta[_ADDED]):
            return super().invoke(ctx)

"""What `actonce dev` and its replica processes tell each other."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from actonce.cli.dev.files import Stamp
from actonce_transports import Tls


@dataclass(frozen=True, slots=True)
class Prepare:
    """First command: set the env file's variables, and import the installed modules that the agent used last time."""

    variables: dict[str, str]
    libraries: list[str]


@dataclass(frozen=True, slots=True)
class Load:
    """Second command: parse these arguments of `actonce run`, and import the agent."""

    arguments: list[str]


@dataclass(frozen=True, slots=True)
class Serve:
    """Third command: the port and this folder are free, so run the replica."""

    data: Path


@dataclass(frozen=True, slots=True)
class Retire:
    """Last command: leave the running tasks to the new code, and end."""


@dataclass(frozen=True, slots=True)
class Loaded:
    """The agent is valid."""

    agent: str
    libraries: list[str]
    changes_environment: bool
    """Its import set variables, which a library that was imported in advance would have missed."""
    secret_file: Path | None
    tls: Tls


@dataclass(frozen=True, slots=True)
class Failed:
    """The agent or the options are not valid, and the process ends."""

    error: str
    has_files: bool = True
    """False if nothing was found that the user could fix and save."""
    changes_environment: bool = False


@dataclass(frozen=True, slots=True)
class Imported:
    """The agent depends on this file, which had this stamp before it was read."""

    file: str
    stamp: Stamp


@dataclass(frozen=True, slots=True)
class Written:
    """The agent is about to write this file."""

    file: str

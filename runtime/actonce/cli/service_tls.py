"""The TLS options of `actonce run` for the services that a replica connects to."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from actonce.core.auth.tls_options import Tls
from actonce.model.agent import Agent

Command = TypeVar("Command", bound=Callable[..., Any])


def service_tls_options(prefix: str, service: str) -> Callable[[Command], Command]:
    """Add --PREFIX-tls-ca, --PREFIX-tls-cert and --PREFIX-tls-key."""
    helps = {
        "ca": f"PEM file with the authorities to trust for {service}, in place of the system's. Implies TLS.",
        "cert": f"PEM file with the client certificate for {service}. Implies TLS.",
        "key": f"PEM file with the key of --{prefix}-tls-cert, if that file does not hold it.",
    }

    def add(command: Command) -> Command:
        for name, text in reversed(helps.items()):
            option = click.option(f"--{prefix}-tls-{name}", type=click.Path(path_type=Path), metavar="FILE", help=text)
            command = option(command)
        return command

    return add


def service_tls(prefix: str, *, ca: Path | None, cert: Path | None, key: Path | None) -> Tls | None:
    """The options as one value; None if none was given."""
    if key is not None and cert is None:
        raise click.UsageError(f"--{prefix}-tls-key needs --{prefix}-tls-cert")
    return None if ca is None and cert is None else Tls(ca=ca, cert=cert, key=key)


def override_lock(agent: Agent, *, url: str | None, tls: Tls | None) -> None:
    """Apply --lock and its TLS options. What is not given stays as the agent declares it."""
    if url is None and tls is None:
        return
    service = url if url is not None else agent.locks
    if service is None:
        raise click.UsageError("--lock-tls-ca, -cert and -key need a lock service: give --lock URL")
    agent.lock(service, tls=tls or agent.lock_tls)

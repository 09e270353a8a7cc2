"""The declaration of a webhook, and the checks of its options. Nothing runs here."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from actonce.core.auth.signatures import TELEGRAM_HEADER, Secrets, Verifier
from actonce.core.errors import ConfigError
from actonce.model.conversations import KeyFunction

PATH_CHARS_MAX = 100
_PATH = re.compile(r"[a-z0-9][a-z0-9._-]*(/[a-z0-9][a-z0-9._-]*)*")
_HEADER = re.compile(r"[A-Za-z0-9_-]{1,64}")
_CREDENTIALS = ("authorization", "proxy-authorization", "cookie", TELEGRAM_HEADER)


@dataclass(frozen=True, slots=True)
class Webhook:
    """A path of the replica's HTTP port: what is sent there becomes tasks of `kind`."""

    path: str
    kind: str
    id_header: str | None
    """In lower case."""
    id_fields: tuple[str, ...] = ()
    """Dotted paths into the body."""
    verifier: Verifier | None = None
    headers: tuple[str, ...] = ()
    """The headers that the handler gets, as they were declared."""
    conversation: KeyFunction | None = None
    """Names the conversation of an event, in place of the kind's own function."""

    @property
    def takes_cloudevents(self) -> bool:
        """Whether nothing else names its events."""
        return self.id_header is None and not self.id_fields and self.verifier is None


def check_path(path: str) -> None:
    """
    Raises:
        ConfigError: it cannot be the path of a webhook.
    """
    if len(path) > PATH_CHARS_MAX or not _PATH.fullmatch(path):
        raise ConfigError(f"webhook {path!r}: use a path such as 'orders' or 'shop/orders', without a leading '/'")


def make_webhook(
    path: str,
    *,
    kind: str,
    id_header: str | None,
    id_field: str | Sequence[str] | None,
    signature: str | None,
    secret: Secrets | None,
    headers: str | Sequence[str],
) -> Webhook:
    """Check the options of `Agent.webhook`.

    Raises:
        ConfigError: one of them cannot work.
    """
    check_path(path)
    if id_header is not None:
        _check_header("id_header", id_header)
    if id_header is not None and id_field is not None:
        raise ConfigError(f"webhook {path!r}: an event is named by id_header or by id_field, not by both")
    id_fields = _several(id_field) if id_field is not None else ()
    is_path = [type(field) is str and all(field.split(".")) for field in id_fields]
    if id_field is not None and not (is_path and all(is_path)):
        raise ConfigError(f"id_field={id_field!r}: name a field of the body, such as 'id' or 'event.id', or several")
    if signature is None and secret is not None:
        raise ConfigError(f"webhook {path!r} has a secret: say how it is used, as with signature='github'")
    for name in _several(headers):
        _check_header("headers", name)
    return Webhook(
        path=path,
        kind=kind,
        id_header=id_header.lower() if id_header is not None else None,
        id_fields=id_fields,
        verifier=Verifier.of(signature, secret) if signature is not None else None,
        headers=_several(headers),
    )


def _several(names: str | Sequence[str]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


def _check_header(option: str, name: object) -> None:
    if not isinstance(name, str) or not _HEADER.fullmatch(name):
        raise ConfigError(f"{option}={name!r} is not the name of a header, such as 'X-GitHub-Delivery'")
    if name.lower() in _CREDENTIALS:
        raise ConfigError(f"{option}={name!r}: that header holds a credential, which would be stored with every task")

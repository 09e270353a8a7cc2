"""Checks that a webhook request comes from a sender that holds the secret. Pure: the time is an argument.

scheme     header                            signed with HMAC-SHA256     timestamp
github     X-Hub-Signature-256               body                        none
slack      X-Slack-Signature                 v0:timestamp:body           X-Slack-Request-Timestamp
stripe     Stripe-Signature                  timestamp.body              in the same header
standard   webhook-signature                 id.timestamp.body           webhook-timestamp
telegram   X-Telegram-Bot-Api-Secret-Token   nothing: it is the secret   none

Not promised: protection against the replay of a captured request, where the scheme has no timestamp.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from actonce.core.errors import ConfigError

TOLERANCE_S = 300
"""How far a timestamp may be from our clock, in either direction. The senders' own libraries allow the same."""
TELEGRAM_HEADER = "x-telegram-bot-api-secret-token"

Secrets = str | bytes | Sequence[str | bytes]


class Scheme(StrEnum):
    """How a sender proves itself."""

    GITHUB = "github"
    SLACK = "slack"
    STRIPE = "stripe"
    STANDARD = "standard"
    TELEGRAM = "telegram"


class SignatureInvalid(Exception):
    """The signature is missing, stale or wrong. The message may be shown to the sender."""


@dataclass(frozen=True, slots=True)
class _Claim:
    """What the headers of a request state."""

    signatures: list[str]
    prefix: str = ""
    """What is signed ahead of the body."""


@dataclass(frozen=True, slots=True)
class Verifier:
    """One scheme with its keys. A request that any of them signed is valid, so that a secret can be rotated.

    Its methods take headers with names in lower case.
    """

    scheme: Scheme
    keys: tuple[bytes, ...] = field(repr=False)

    @classmethod
    def of(cls, scheme: str, secrets: Secrets | None) -> Verifier:
        """From the secrets as the sender displays them.

        Raises:
            ConfigError: an unknown scheme, or a secret that is missing or malformed.
        """
        if scheme not in list(Scheme):
            raise ConfigError(f"signature={scheme!r}: use one of {', '.join(repr(str(one)) for one in Scheme)}")
        given = secrets if isinstance(secrets, list | tuple) else [secrets]
        if not given:
            raise ConfigError(f"signature={scheme!r} needs at least one secret")
        return cls(scheme=Scheme(scheme), keys=tuple(_key(Scheme(scheme), secret) for secret in given))

    def check_headers(self, headers: Mapping[str, str], *, wall_s: float) -> None:
        """The part of `verify` that needs no body.

        Raises:
            SignatureInvalid: there is no signature, or it is stale.
        """
        _read_claim(self.scheme, headers, wall_s)

    def verify(self, headers: Mapping[str, str], body: bytes, *, wall_s: float) -> None:
        """Check the signature of the body, exactly as it was received. Comparisons take constant time.

        Raises:
            SignatureInvalid: it is missing, stale or wrong.
        """
        claim = _read_claim(self.scheme, headers, wall_s)
        offered = [_bytes(signature) for signature in claim.signatures]
        expected = [self._sign(key, claim.prefix, body) for key in self.keys]
        matches = [hmac.compare_digest(ours, theirs) for ours in expected for theirs in offered]
        if not any(matches):
            raise SignatureInvalid("the signature does not match: check the secret, and that no proxy alters the body")

    def _sign(self, key: bytes, prefix: str, body: bytes) -> bytes:
        if self.scheme is Scheme.TELEGRAM:
            return key
        mac = hmac.new(key, _bytes(prefix), hashlib.sha256)
        mac.update(body)
        return base64.b64encode(mac.digest()) if self.scheme is Scheme.STANDARD else mac.hexdigest().encode()


def standard_prefix(headers: Mapping[str, str]) -> str:
    """How the names of a request's Standard Webhooks headers begin. Svix sends them under its own name."""
    return "svix-" if "webhook-signature" not in headers and "svix-signature" in headers else "webhook-"


def _key(scheme: Scheme, secret: object) -> bytes:
    key = secret.encode() if isinstance(secret, str) else secret
    key = key.rstrip(b"\r\n") if isinstance(key, bytes) else b""
    if scheme is Scheme.STANDARD:
        encoded = key.removeprefix(b"v1,").removeprefix(b"whsec_").rstrip(b"=")
        try:
            key = base64.b64decode(encoded + b"=" * (-len(encoded) % 4), validate=True)
        except ValueError:
            raise ConfigError(
                "a Standard Webhooks secret is base64 behind 'whsec_'; Ed25519 is not supported"
            ) from None
    if not key:
        raise ConfigError(f"signature='{scheme}' needs the sender's secret, and it is missing or empty")
    return key


def _read_claim(scheme: Scheme, headers: Mapping[str, str], wall_s: float) -> _Claim:
    match scheme:
        case Scheme.GITHUB:
            return _Claim(_values([_header(headers, "x-hub-signature-256")], "sha256="))
        case Scheme.SLACK:
            signatures = _values([_header(headers, "x-slack-signature")], "v0=")
            timestamp = _fresh(_header(headers, "x-slack-request-timestamp"), wall_s)
            return _Claim(signatures, prefix=f"v0:{timestamp}:")
        case Scheme.STRIPE:
            items = [item.strip() for item in _header(headers, "stripe-signature").split(",")]
            timestamp = _fresh(_values(items, "t=")[0], wall_s)
            return _Claim(_values(items, "v1="), prefix=f"{timestamp}.")
        case Scheme.STANDARD:
            name = standard_prefix(headers)
            items = [item.rstrip(",") for item in _header(headers, f"{name}signature").split()]
            timestamp = _fresh(_header(headers, f"{name}timestamp"), wall_s)
            return _Claim(_values(items, "v1,"), prefix=f"{_header(headers, f'{name}id')}.{timestamp}.")
        case Scheme.TELEGRAM:
            return _Claim([_header(headers, TELEGRAM_HEADER)])


def _header(headers: Mapping[str, str], name: str) -> str:
    value = headers.get(name, "").strip()
    if not value:
        raise SignatureInvalid(f"this webhook takes signed requests, and the header {name} is missing")
    return value


def _values(items: list[str], label: str) -> list[str]:
    """Items with other labels are ignored, so that nobody can fall back to a weaker scheme."""
    values = [item.removeprefix(label) for item in items if item.startswith(label)]
    if not values:
        raise SignatureInvalid(f"the signature header has no value that starts with {label!r}")
    return values


def _fresh(timestamp: str, wall_s: float) -> str:
    if not re.fullmatch("[0-9]{1,15}", timestamp):
        raise SignatureInvalid("the timestamp of the signature is not a unix time")
    if abs(wall_s - int(timestamp)) > TOLERANCE_S:
        raise SignatureInvalid(f"the timestamp of the signature is more than {TOLERANCE_S} s from this replica's clock")
    return timestamp


def _bytes(header: str) -> bytes:
    """Header values were decoded as Latin-1."""
    return header.encode("latin-1", "replace")

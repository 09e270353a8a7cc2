"""Tokens for one conversation, or for all chats of one user: `actonce.CLAIMS.MAC`.

They are signed and not stored, so minting one writes nothing.
While the secret is rotated, a token may have a MAC for each secret, of which a replica must know one.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Sequence
from typing import Annotated

import msgspec

from actonce.core.user_keys import owner_of

PREFIX = "actonce."
LIFETIME = "1h"
LIFETIME_S_MAX = 24 * 3600


class Grant(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The claims of a conversation token. A field that a release does not know may be a restriction, so it refuses."""

    kind: str
    key: str
    expires_ms: Annotated[int, msgspec.Meta(gt=0)]
    issuer: str
    """The id of the scoped token that minted it; empty if a holder of the secret did."""
    seen: tuple[tuple[str, int], ...] = ()
    """The revocations of the conversation's tokens that came before this one: see `features/tokens/revocations.py`."""
    user: str = ""
    """It opens all chats of this user. `key` is then their prefix, which stands for them in revocations and cells."""

    @property
    def conversation(self) -> str:
        """The conversation's id."""
        return f"{self.kind}/{self.key}"

    @property
    def noun(self) -> str:
        """What messages call the token."""
        return "user token" if self.user else "conversation token"

    def opens(self, conversation: str) -> bool:
        """Whether its holder may use the conversation with this id."""
        owner = owner_of(conversation)
        return owner == self.conversation if self.user else conversation == self.conversation and not owner


def sign(grant: Grant, secrets: Sequence[bytes]) -> str:
    """The token. Without secrets, anybody could compute it, and only a mesh without a secret accepts it."""
    claims = _encode(msgspec.json.encode(grant))
    return PREFIX + ".".join([claims, *_macs(claims, secrets)])


def verify(token: str, secrets: Sequence[bytes]) -> Grant | None:
    """The claims, expired or not; None unless one of the secrets has signed them."""
    if not token.isascii() or not token.startswith(PREFIX):
        return None
    claims, *given = token.removeprefix(PREFIX).split(".")
    if not any(hmac.compare_digest(mac, one) for mac in _macs(claims, secrets) for one in given):
        return None
    try:
        return msgspec.json.decode(base64.urlsafe_b64decode(claims + "=="), type=Grant)
    except ValueError, msgspec.DecodeError:
        return None


def _macs(claims: str, secrets: Sequence[bytes]) -> list[str]:
    message = f"actonce conversation {claims}".encode()
    return [_encode(hmac.digest(secret, message, "sha256")) for secret in secrets or [b""]]


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")

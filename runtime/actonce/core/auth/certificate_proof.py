"""How a client learns that a TLS certificate is a replica's, before it sends its token. Pure.

On a new connection the client asks `GET /proof` with a `Challenge`: a nonce, the fingerprint of the certificate that it
sees, and a MAC of both under the digest of its token. The replica answers with a second MAC, but only if the first is
right and the certificate is its own. Whoever ends TLS in between has another certificate and cannot make that MAC.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Mapping
from dataclasses import dataclass

from actonce.core.auth.tokens import token_digest, token_id

PROOF_PATH = "/proof"
SWAPPED_STATUS = 421
"""The token is right, but the certificate is another's (Misdirected Request)."""
NONCE_BYTES = 32

_FIELD = re.compile("[0-9a-f]{64}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Challenge:
    """The query of `GET /proof`."""

    token_id: str
    """Empty for the token that is derived from the secret."""
    nonce: str
    certificate: str
    mac: str

    @classmethod
    def make(cls, token: str, *, nonce: bytes, fingerprint: bytes) -> Challenge:
        """For the certificate with this fingerprint."""
        return cls(
            token_id=token_id(token) or "",
            nonce=nonce.hex(),
            certificate=fingerprint.hex(),
            mac=_mac(token_digest(token), "client", nonce.hex(), fingerprint.hex()),
        )

    @classmethod
    def parse(cls, query: Mapping[str, str]) -> Challenge | None:
        """None if it is malformed."""
        if not all(_FIELD.fullmatch(query.get(name, "")) for name in ("nonce", "certificate", "mac")):
            return None
        return cls(
            token_id=query.get("id", ""), nonce=query["nonce"], certificate=query["certificate"], mac=query["mac"]
        )

    @property
    def query(self) -> dict[str, str]:
        """What `parse` reads."""
        return {"id": self.token_id, "nonce": self.nonce, "certificate": self.certificate, "mac": self.mac}

    def is_from(self, digest: bytes) -> bool:
        """Whether the holder of the token with this digest made it."""
        return hmac.compare_digest(self.mac, _mac(digest, "client", self.nonce, self.certificate))

    def proof(self, digest: bytes) -> str:
        """The replica's answer."""
        return _mac(digest, "replica", self.nonce, self.certificate)


def _mac(digest: bytes, role: str, nonce: str, certificate: str) -> str:
    return hmac.digest(digest, f"actonce proof {role} {nonce} {certificate}".encode(), "sha256").hex()

"""Which links are encrypted, and how far a rotation of the secret has come. Read-only."""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.problems import Problem
from actonce.facade.status.results import EncryptionStatus
from actonce_transports import Transport
from actonce_transports.security import ReportsSecurity


def status(transport: Transport) -> EncryptionStatus:
    """Describe the direct links. A relayed link travels on two of those."""
    if not isinstance(transport, ReportsSecurity):
        return {"required": False, "secrets": 0, "encrypted": [], "unencrypted": [], "lacking_secret": []}
    security = transport.security()
    links = sorted(security.links, key=lambda link: link.peer)
    return {
        "required": security.tls_required,
        "secrets": security.secrets,
        "encrypted": [link.peer for link in links if link.encrypted],
        "unencrypted": [link.peer for link in links if not link.encrypted],
        "lacking_secret": [link.peer for link in links if link.shared_secrets not in (None, security.secrets)],
    }


def warnings(transport: Transport) -> Iterator[Problem]:
    """Warn of unencrypted links and of peers that lack a secret. Without any secret, no link leaves the host."""
    facts = status(transport)
    if not facts["secrets"]:
        return
    if facts["unencrypted"]:
        yield Problem(
            "unencrypted links",
            f"links are not encrypted with: {', '.join(facts['unencrypted'])}. Payloads can be read on the network. "
            "Let the proxy in between forward with TLS.",
        )
    if facts["lacking_secret"]:
        yield Problem(
            "missing secret",
            f"a secret of this replica is missing at: {', '.join(facts['lacking_secret'])}. A link ends when its two "
            "replicas share no secret. Give all replicas the same secret file before you change it again.",
        )

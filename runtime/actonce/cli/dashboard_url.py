"""The address of a replica's dashboard, for a browser on its host."""

from __future__ import annotations

from actonce.core.auth.tls_options import Tls

LOOPBACK_OF_ALL_INTERFACES = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}


def dashboard_url(listen: str, tls: Tls) -> str:
    """`listen` is the host:port that the replica listens on."""
    host, _, port = listen.rpartition(":")
    scheme = "https" if tls.cert is not None or tls.require else "http"
    return f"{scheme}://{LOOPBACK_OF_ALL_INTERFACES.get(host, host)}:{port}/ui/"

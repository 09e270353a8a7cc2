"""How the built-in sinks and channels reach a service: the shared TLS context, and the choice of a proxy."""

from __future__ import annotations

import base64
import ipaddress
import os
import ssl
import urllib.request
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

import httpcore
import httpx

from actonce.core.errors import ConfigError

FROM_ENVIRONMENT = "env"
"""As `proxy`: follow HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY."""


def tls_context() -> ssl.SSLContext:
    """The process's client context, with the system's and certifi's authorities. Loading those takes about 70 ms."""
    return _tls_context(os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"))


@lru_cache(maxsize=1)
def _tls_context(cert_file: str | None, cert_dir: str | None) -> ssl.SSLContext:
    """OpenSSL reads the two variables itself. They are arguments so that a change of them takes effect."""
    return httpcore.default_ssl_context()


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy."""

    host: str
    port: int
    url: str = field(repr=False)
    authorization: str | None = field(repr=False)
    """The value of `Proxy-Authorization`."""


def choose_proxy(proxy: str | None, url: str) -> Proxy | None:
    """The proxy for requests to `url`, from a sink's `proxy` option.

    Raises:
        ConfigError: it is not the URL of an HTTP proxy. The message leaves the URL out, which may hold a password.
    """
    if proxy == FROM_ENVIRONMENT:
        proxy = _from_environment(httpx.URL(url))
    if not proxy:
        return None
    try:
        parsed = httpx.URL(proxy if "://" in proxy else f"http://{proxy}")
    except httpx.InvalidURL, TypeError:
        parsed = None
    if parsed is None or parsed.scheme != "http" or not parsed.host:
        raise ConfigError(
            "the proxy must be an HTTP proxy, such as 'http://user:password@proxy.example:3128', or 'env'"
        )
    credentials = base64.b64encode(f"{parsed.username}:{parsed.password}".encode()).decode()
    return Proxy(
        host=parsed.raw_host.decode(),
        port=parsed.port or 80,
        url=str(parsed),
        authorization=f"Basic {credentials}" if parsed.username else None,
    )


def direct_mounts(url: str) -> dict[str, None]:
    """The `mounts` for an httpx client that follows the environment, since httpx knows no networks in NO_PROXY."""
    parsed = httpx.URL(url)
    return {f"all://{parsed.netloc.decode()}": None} if _is_in_exempt_network(parsed.host) else {}


def _is_in_exempt_network(host: str) -> bool:
    """Whether NO_PROXY has a network, such as 10.0.0.0/8, with this address. As in curl, a name is not resolved."""
    for entry in urllib.request.getproxies().get("no", "").split(","):
        with suppress(ValueError):  # the host or the entry is a name
            if ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip(), strict=False):
                return True
    return False


def _from_environment(url: httpx.URL) -> str | None:
    if urllib.request.proxy_bypass(url.netloc.decode()) or _is_in_exempt_network(url.host):
        return None
    proxies = urllib.request.getproxies()
    return proxies.get("https" if url.scheme in ("https", "wss") else "http") or proxies.get("all")

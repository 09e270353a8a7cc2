"""Web pages of other origins: how to recognize their requests, and the CORS headers for those that are allowed."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from actonce.core.errors import ConfigError
from actonce_transports import HttpRequest, HttpResponse

ANY = "*"
PREFLIGHT_CACHE_S = 7200
"""The most that Chromium accepts. Each request is checked again, so a cached preflight grants nothing."""

_ORIGIN = re.compile(r"([a-z][a-z0-9+.-]*)://([a-z0-9._-]+|\[[0-9a-f:]+\])(?::([0-9]{1,5}))?")
_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_DEFAULT_PORTS = {"http": 80, "https": 443}


class Origins:
    """The origins whose pages may call a replica. `Access` accepts nothing but conversation tokens from them."""

    def __init__(self, allowed: Iterable[str] = (), *, has_secret: bool = False) -> None:
        """
        Raises:
            ConfigError: one is no origin, or all are allowed although anybody could sign a token.
        """
        self._allowed = frozenset(map(_normalize, allowed))
        if ANY in self._allowed and not has_secret:
            raise ConfigError("allowing every origin needs a secret: without one, any web site could forge a token")

    def allows(self, request: HttpRequest) -> bool:
        """Whether the request is from a page of another origin, and that is allowed."""
        origin = request.headers.get("origin", "")
        is_listed = origin in self._allowed or ANY in self._allowed
        return is_listed and _ORIGIN.fullmatch(origin) is not None and is_cross_origin(request)

    def preflight(self, request: HttpRequest) -> HttpResponse | None:
        """The answer, if this is the preflight of an allowed page. It is the same for all paths.

        All headers are allowed, because SDKs add their own, and none but `Authorization` gives a page any right.
        """
        headers = request.headers
        if request.method != "OPTIONS" or "access-control-request-method" not in headers or not self.allows(request):
            return None
        names = _HEADER_NAME.findall(headers.get("access-control-request-headers", ""))
        consent = {
            "access-control-allow-methods": "GET, POST, DELETE",
            "access-control-allow-headers": ", ".join(names),
            "access-control-max-age": str(PREFLIGHT_CACHE_S),
        }
        if "access-control-request-private-network" in headers:
            consent["access-control-allow-private-network"] = "true"
        return HttpResponse(204, headers=consent)

    def share(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        """The response, with the headers that let an allowed page read it."""
        if not self._allowed:
            return response
        headers = {**response.headers, "vary": ", ".join(filter(None, [response.headers.get("vary"), "origin"]))}
        if self.allows(request):
            headers["access-control-allow-origin"] = request.headers["origin"]
            headers["access-control-expose-headers"] = "*"
        return replace(response, headers=headers)


def is_cross_origin(request: HttpRequest) -> bool:
    """Whether a browser sends this for a page of another origin. No page can set or remove these headers.

    Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback, and `Origin` with every write. A CloudEvents sender
    may send `Origin` too, but with a bare DNS name.
    """
    headers = request.headers
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] not in ("same-origin", "none")
    origin = headers.get("origin", "").lower()
    _, is_url, host = origin.partition("://")
    ours = [headers[name].lower() for name in ("host", "x-forwarded-host") if name in headers]
    return origin == "null" or (bool(is_url) and host not in ours)


def _normalize(given: object) -> str:
    """As a browser writes it."""
    if given == ANY:
        return ANY
    match = _ORIGIN.fullmatch(given.lower().removesuffix("/")) if isinstance(given, str) else None
    if match is None or int(match[3] or 0) > 65535:
        raise ConfigError(
            f"{given!r} is no origin: give scheme, host (in ASCII) and port, without a path or wildcard, "
            "such as https://app.example.org or http://localhost:5173"
        )
    scheme, host, port = match.groups()
    is_default = port is None or int(port) == _DEFAULT_PORTS.get(scheme)
    return f"{scheme}://{host}" if is_default else f"{scheme}://{host}:{int(port)}"

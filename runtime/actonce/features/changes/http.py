"""The requests and responses that errors of `httpx` and `requests` hold, as data without credentials."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any, cast
from urllib.parse import urlsplit

from actonce.core.errors import replayable, storable
from actonce.core.url_keys import mask_url_keys

CONTENT_BYTES_MAX = 32 * 1024

_PACKAGES = ("httpx", "httpx2", "requests")
_DROPPED_HEADERS = ("set-cookie", "content-encoding", "content-length", "transfer-encoding")


def masked_bytes(content: bytes) -> bytes:
    """Error pages quote the URL."""
    return mask_url_keys(content.decode("latin-1")).encode("latin-1")


def mask_requested_urls(error: BaseException) -> None:
    """Mask the keys in the address of a failed request, in the message of its error and of those raised from that.

    This changes the errors themselves, so that the first run of a handler reads the same message as its replay.
    """
    chain: list[BaseException] = []
    link: BaseException | None = error
    while link is not None and not any(link is earlier for earlier in chain):
        chain.append(link)
        link = link.__cause__ or link.__context__
    for url in filter(None, map(_requested_url, chain)):
        masked = storable(url)
        for one in chain:
            if masked != url and any(isinstance(part, str) and url in part for part in one.args):
                parts = tuple(part.replace(url, masked) if isinstance(part, str) else part for part in one.args)
                BaseException.__setattr__(one, "args", parts)  # a frozen dataclass refuses assignments


def _requested_url(error: BaseException) -> str:
    with suppress(Exception):  # most errors have no request, and the property of `httpx` may raise
        return str(cast(Any, error).request.url)
    return ""


def encode(value: object) -> list[Any] | None:
    """None for any other value."""
    for package in _PACKAGES:
        module = sys.modules.get(package)
        if module is not None and isinstance(value, getattr(module, "PreparedRequest", module.Request)):
            return ["request", _request(package, value)]
        if module is not None and isinstance(value, module.Response):
            return ["response", _response(package, value)]
    return None


def _request(package: str, request: Any) -> list[str]:
    """Without its headers, query and body, which hold credentials."""
    url = urlsplit(str(request.url))
    return [package, request.method, storable(url._replace(netloc=url.netloc.rpartition("@")[2], query="").geturl())]


def _response(package: str, response: Any) -> list[Any]:
    pairs = getattr(response.headers, "multi_items", response.headers.items)()
    headers = [[name, replayable(value)] for name, value in pairs if name.lower() not in _DROPPED_HEADERS]
    content = masked_bytes((vars(response).get("_content") or b"")[:CONTENT_BYTES_MAX])  # `content` would read a stream
    request = None
    with suppress(RuntimeError, AttributeError):  # made by hand
        request = _request(package, response.request)
    reason = [response.reason and replayable(str(response.reason))] if package == "requests" else []
    return [package, response.status_code, headers, content, request, *reason]


def decode(tag: str, data: list[Any]) -> Any:
    """The inverse of `encode`. Raises `LookupError` if the package is not loaded."""
    package, *parts = data
    if package not in _PACKAGES:
        raise LookupError(package)
    module = sys.modules[package]
    if tag == "request":
        return module.Request(*parts).prepare() if package == "requests" else module.Request(*parts)
    status, headers, content, request, *reason = parts
    request = request and decode("request", request)
    if package != "requests":
        encoded = [(name.encode(), value.encode()) for name, value in headers]
        return module.Response(status, headers=encoded, content=content, request=request)
    response = module.Response()
    response.status_code = status
    response.headers.update(headers)
    response._content = content  # its pickled form has the same name
    response.encoding = module.utils.get_encoding_from_headers(response.headers)
    response.request = request
    response.url = request and request.url
    [response.reason] = reason
    return response

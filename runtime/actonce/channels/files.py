"""Files to send, and the download of received ones."""

from __future__ import annotations

import mimetypes
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, TypeAlias

import anyio
import httpx

from actonce.channels.attachments import UNKNOWN_TYPE, Attachment, safe_name
from actonce.channels.flows import on_loop, result_of
from actonce.core.errors import ConfigError, NonRetryable, PayloadInvalid, SinkError, SinkRefused
from actonce.features.steps.options import Step
from actonce.sinks import responses
from actonce.sinks.http import mask, origin
from actonce.sinks.http_stream import GateTransport
from actonce.sinks.routes import choose_proxy

FILE_BYTES_MAX = 20 * 2**20
"""What Telegram lets a bot download."""
DOWNLOAD_S = 60.0
SILENCE_S = 10.0
RETRY_WAITS_S = (0.5, 2.0)
RETRY_WAIT_S_MAX = 10.0
REDIRECTS_MAX = 3
MEDIA_TYPE = re.compile(r"[\w.+-]+/[\w.+-]+(;[ -~]*)?", re.ASCII)
MEDIA_TYPES = {"ogg": "audio/ogg", "oga": "audio/ogg", "opus": "audio/ogg", "webp": "image/webp"}
"""Those that decide how a file is shown, and that `mimetypes` does not know on every machine."""

Fetch: TypeAlias = Callable[[Attachment, int], Awaitable[bytes]]
"""Gets the content, up to a size. Raises `SinkError` or `AttachmentTooLarge`."""


class AttachmentError(NonRetryable):
    """An attachment cannot be downloaded. The message says why, and has no URL or token, so a user may see it."""


class AttachmentTooLarge(AttachmentError):
    """An attachment is larger than the limit of the download."""


@dataclass(frozen=True, slots=True)
class File:
    """A file to send: `File("chart.png", content)`.

    Raises:
        PayloadInvalid: it is empty, or a field is malformed.
    """

    name: str
    content: bytes = field(repr=False)
    media_type: str = ""
    """By default it follows from the name."""

    def __post_init__(self) -> None:
        if not all(map(isinstance, (self.name, self.content, self.media_type), (str, bytes, str), strict=False)):
            raise PayloadInvalid("a file is File(name, content), with a str and bytes")
        if not self.content:
            raise PayloadInvalid(f"the file {self.name!r} is empty, which chat services refuse")
        name = safe_name(self.name)
        guessed = MEDIA_TYPES.get(name.rpartition(".")[2].lower()) or mimetypes.guess_type(name)[0]
        media_type = self.media_type or guessed or UNKNOWN_TYPE
        if not MEDIA_TYPE.fullmatch(media_type):
            raise PayloadInvalid(f"{media_type!r} is not a media type, such as 'image/png'")
        object.__setattr__(self, "name", name)
        object.__setattr__(self, "media_type", media_type)


def too_large(bytes_max: int) -> AttachmentTooLarge:
    return AttachmentTooLarge(f"the file is larger than the limit of {bytes_max:,} bytes")


async def download(ctx: Any, fetch: Fetch, attachment: Attachment, bytes_max: int) -> bytes:
    """The flow of `Channel.download`."""
    if not isinstance(attachment, Attachment):
        raise PayloadInvalid(f"download takes one of message.attachments, not a {type(attachment).__name__}")
    if type(bytes_max) not in (int, float) or not 0 < bytes_max <= FILE_BYTES_MAX:
        raise ConfigError(f"bytes_max={bytes_max!r}: use a number of bytes up to {FILE_BYTES_MAX:,}")

    async def get() -> bytes:
        return await _fetch_with_retries(fetch, attachment, bytes_max)

    step = Step("download", key=blake2b(attachment.id.encode(), digest_size=8).hexdigest())
    content: bytes = await (on_loop(ctx, get) if ctx.in_step else result_of(ctx.step(step, get)))
    return content


async def _fetch_with_retries(fetch: Fetch, attachment: Attachment, bytes_max: int) -> bytes:
    if (attachment.size or 0) > bytes_max:
        raise too_large(bytes_max)
    waits_s = list(RETRY_WAITS_S)
    reason = f"it took more than {DOWNLOAD_S:g} s"
    with anyio.move_on_after(DOWNLOAD_S):
        while True:
            try:
                return await fetch(attachment, bytes_max)
            except SinkError as error:
                if not waits_s or getattr(error, "permanent", False):
                    reason = str(error)
                    break
                asked_s = min(getattr(error, "retry_after_s", None) or 0.0, RETRY_WAIT_S_MAX)
            await anyio.sleep(max(waits_s.pop(0), asked_s))
    raise AttachmentError(f"the file {attachment.name!r} cannot be downloaded: {reason}")


def check_host(url: object, *, api_url: str, domains: tuple[str, ...]) -> str:
    """The URL of a file, if it is the service's own. One in a message may be anybody's.

    Raises:
        SinkRefused: permanent; it is not.
    """
    try:
        parsed = httpx.URL(str(url))
    except httpx.InvalidURL:
        parsed = httpx.URL()
    is_in_domain = parsed.scheme == "https" and parsed.host.endswith(tuple(f".{domain}" for domain in domains))
    if not is_in_domain and origin(str(parsed)) != origin(api_url):
        raise SinkRefused("it is not stored at the service", permanent=True)
    return str(url)


async def get_content(
    url: str, *, bytes_max: int, proxy: str | None, headers: Mapping[str, str] | None = None
) -> bytes:
    """GET a file. Errors quote neither the URL nor the response, and `headers` follow no redirect to another site.

    Raises:
        SinkRefused, AttachmentTooLarge
    """
    site = origin(url)
    try:
        for _ in range(REDIRECTS_MAX + 1):
            own = {"Accept-Encoding": "identity", **(headers if headers and origin(url) == site else {})}
            transport = GateTransport(keeps=False, proxy=choose_proxy(proxy, origin(url)))
            client = httpx.AsyncClient(timeout=SILENCE_S, transport=transport, event_hooks={"request": [mask]})
            async with client, client.stream("GET", url, headers=own) as response:
                if not response.has_redirect_location:
                    return await _read_content(response, bytes_max)
                url = str(httpx.URL(url).join(response.headers["location"]))
    except (httpx.RequestError, httpx.InvalidURL) as error:
        raise SinkRefused(type(error).__name__) from None
    raise SinkRefused("too many redirects", permanent=True)


async def _read_content(response: httpx.Response, bytes_max: int) -> bytes:
    if response.status_code != httpx.codes.OK:
        head = responses.Response(status=response.status_code, headers=response.headers, content=b"")
        is_final = responses.classify(head) is responses.Verdict.FAILED
        raise SinkRefused(f"status {head.status}", responses.requested_wait_s(head), permanent=is_final)
    content = bytearray()
    async for chunk in response.aiter_bytes():
        content += chunk
        if len(content) > bytes_max:
            raise too_large(bytes_max)
    return bytes(content)

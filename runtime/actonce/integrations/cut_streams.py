"""Raises where a model's stream breaks off. The providers' clients take a closed connection for the end of the answer.

A stream has broken off if it has neither a finish reason nor a last event such as `[DONE]`. This module checks the
protocols of OpenAI, Anthropic and Gemini, in clients that use httpx.

It reads the server's events, because a framework's result cannot tell a cut stream from a fake model, or from a server
that ends with `[DONE]` and gives no finish reason. Other protocols, and other compressions than gzip, pass unchecked.
"""

from __future__ import annotations

import functools
import re
import zlib
from collections.abc import AsyncIterator, Callable, Iterator
from types import ModuleType
from typing import Any

_MODEL_PATHS = ("/chat/completions", "/responses", "/v1/messages", ":streamGenerateContent")

# A model's own text matches none of these, since JSON escapes its quotes and line breaks.
_END = re.compile(
    rb"[\r\n]data: ?\[DONE\]"
    rb'|"(finish_reason|stop_reason|finishReason|blockReason)": ?"\w'
    rb'|"type": ?"(error|message_stop|response\.(completed|done|incomplete|failed))"'
)
_ERROR = re.compile(rb'"error": ?\{')
_ABORTED = re.compile(rb'"finish_reason": ?"(error|abort|insufficient_system_resource)"')


def check_end(package: ModuleType, request: Any, response: Any, on_lines: Callable[[bytearray], None]) -> None:
    """Have this response of an httpx package raise `ConnectionError` if it is a model's stream and breaks off.

    `on_lines` gets the whole lines of such a stream as they pass.
    """
    is_stream = response.is_success and "text/event-stream" in response.headers.get("content-type", "")
    encoding = response.headers.get("content-encoding", "identity")
    if is_stream and request.url.path.endswith(_MODEL_PATHS) and encoding in ("identity", "gzip"):
        response.stream = _stream_class(package)(response.stream, on_lines, is_gzip=encoding == "gzip")


@functools.cache
def _stream_class(package: ModuleType) -> type:
    """Derive from the package's stream classes, which its responses require."""
    return type("CheckedStream", (_CheckedStream, package.SyncByteStream, package.AsyncByteStream), {})


class _CheckedStream:
    """Passes the bytes of a response on, and looks for the event that ends the answer."""

    def __init__(self, stream: Any, on_lines: Callable[[bytearray], None], *, is_gzip: bool) -> None:
        self._stream = stream
        self._on_lines = on_lines
        self._gzip = zlib.decompressobj(zlib.MAX_WBITS | 16) if is_gzip else None
        self._open_line = bytearray(b"\n")
        self._has_ended = False

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._stream:
            self._add(chunk)
            yield chunk
        self._require_end()

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for chunk in self._stream:
            self._add(chunk)
            yield chunk
        self._require_end()

    def close(self) -> None:
        self._stream.close()

    async def aclose(self) -> None:
        await self._stream.aclose()

    def _add(self, chunk: bytes) -> None:
        text = chunk if self._gzip is None else self._gzip.decompress(chunk)
        lines, line_break, rest = text.rpartition(b"\n")
        if line_break:
            self._read(self._open_line + lines)
            self._open_line = bytearray(line_break)
        self._open_line += rest

    def _read(self, lines: bytearray) -> None:
        self._on_lines(lines)
        if _END.search(lines):
            aborted = _ABORTED.search(lines)
            if aborted and not _ERROR.search(lines):  # the client raises such an error, with the provider's reason
                raise ConnectionError(f"the model's stream broke off, with the finish reason {aborted[1].decode()!r}")
            self._has_ended = True

    def _require_end(self) -> None:
        if self._open_line.rstrip().endswith((b"[DONE]", b"}")):  # some servers leave out the last line break
            self._read(self._open_line)
        if not self._has_ended:
            raise ConnectionError("the model's stream broke off: it has neither a finish reason nor a last event")

"""A sink that stores each effect as one message of a JetStream stream.

The effect's key is in `Nats-Msg-Id`, so the stream drops a resend within its duplicate window and answers with the
first message's sequence number. The sink refuses a stream whose window is shorter than the one that it declares.

A server that restarts rebuilds the window from the messages that it still has. So the sink withdraws its window when it
finds a stream that deletes acknowledged messages or is kept in memory.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from urllib.parse import quote

import anyio
from nats.js.api import RetentionPolicy, StorageType, StreamConfig
from nats.js.errors import APIError, NoStreamResponseError, NotFoundError

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid, SinkRefused, SinkUnknown
from actonce.core.naming import key_text, parse_duration_s
from actonce.core.sink import Gate
from actonce.core.values.typed import to_json
from actonce.jetstream.server import Server, close, subject_token
from actonce_crdt import Json
from actonce_transports import Tls
from actonce_transports.nats_client import NATS_ERRORS, NatsClient, describe_failure, time_limit

FIELD = re.compile(r"\{(\w+)\}")
TOKEN = r"([A-Za-z0-9_-]|\{\w+\})+"
SUBJECT = re.compile(rf"{TOKEN}(\.{TOKEN})*")
SUBJECT_BYTES_MAX = 2048
"""Half of the line that a server reads by default. It closes the connection of a client that sends a longer one."""
HEADERS_BYTES = 64
"""What the two headers take, apart from their values."""
REFUSED_FOR_GOOD = {10054, 10060, 10097}
"""JetStream's error codes: the message is too large, belongs to another stream, or has too large a header."""
REFUSED_FOR_NOW = {10002, 10023, 10077}
"""The account, the server or the stream is full."""


class JetStreamSink:
    """Publishes a body as JSON, or as it is if it is bytes. The receipt is `{"stream": ..., "sequence": ...}`.

    The `Nats-Msg-Id` consists of the subject and the idempotency key, so the stream drops a resend. A server that
    restarts rebuilds its duplicate window from the messages that it still has. So on a stream with work-queue or
    interest retention, or in memory, the sink declares no window, and does not resend an in-doubt post. Pass
    `dedupe_window=0` to avoid the warning about that.
    """

    can_lookup = False
    dedupe_concurrent = True

    def __init__(
        self,
        url: str,
        *,
        subject: str,
        dedupe_window: Duration = "2m",
        timeout: Duration = "5s",
        tls: Tls | None = None,
    ) -> None:
        """
        Args:
            url: `nats://HOST:4222/STREAM`, with commas between the hosts of a cluster. The stream must exist.
            subject: such as "replies", or "replies.{chat}" to take a token from that field of each body. The
                field is percent-encoded.
            dedupe_window: at most the stream's duplicate window. An in-doubt post is resent safely for this long.
            timeout: for connecting, and for the stream's acknowledgement.
            tls: the CA of the servers, and a client certificate.

        Raises:
            ConfigError: an option is invalid.
        """
        if type(subject) is not str or not SUBJECT.fullmatch(subject):
            raise ConfigError(f"subject={subject!r}: use A-Z, a-z, 0-9, '_', '-' and {{field}}, with dots between")
        self.dedupe_window_s = parse_duration_s(dedupe_window, name="dedupe_window", allow_zero=True)
        self.publish_timeout_s = parse_duration_s(timeout, name="timeout")
        self._server = Server(url, tls=tls)
        self.url = self._server.where
        self._subject = subject
        self._client: NatsClient | None = None
        self._connecting: anyio.Lock | None = None

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        """As `Sink.publish`."""
        data = _encode(body)
        subject = self._subject_of(body)
        stream = self._server.stream
        message_id = f"{subject}:{quote(key, safe='/#:', errors='surrogatepass')}"
        client = await self._connected()
        size = len(data) + len(message_id) + len(stream) + HEADERS_BYTES
        if size > client.max_payload:
            reason = f"the message has {size:,} bytes, and the max_payload of {self.url} is {client.max_payload:,}"
            raise SinkRefused(reason, permanent=True)
        if not client.is_connected:
            raise SinkRefused(f"{self.url}: it closed the connection")
        jetstream = client.jetstream(timeout=self.publish_timeout_s)
        gate()  # the client writes before it first yields
        try:
            stored = await jetstream.publish(subject, data, stream=stream, headers={"Nats-Msg-Id": message_id})
        except NoStreamResponseError:
            raise SinkRefused(f"{self.url}: no stream takes {subject!r} now; check its subjects and leader") from None
        except APIError as error:
            reason = f"{self.url}: {error.description} (code {error.err_code})"
            if error.err_code in REFUSED_FOR_GOOD | REFUSED_FOR_NOW:
                raise SinkRefused(reason, permanent=error.err_code in REFUSED_FOR_GOOD) from None
            raise SinkUnknown(reason) from None
        except NATS_ERRORS as error:
            reason = describe_failure(client.last_error or error)
            await close(client)
            raise SinkUnknown(f"{self.url}: {reason}") from None
        return {"stream": stored.stream, "sequence": stored.seq}

    async def lookup(self, key: str) -> Json | None:
        """As `Sink.lookup`."""
        raise SinkUnknown("JetStream cannot find a message by its id")

    async def aclose(self) -> None:
        """As `Sink.aclose`."""
        client = self._client
        self._client = None
        self._connecting = None
        if client is not None:
            await close(client)

    def _subject_of(self, body: Json) -> str:
        def token(field: re.Match[str]) -> str:
            try:
                return subject_token(key_text(body.get(field[1]) if isinstance(body, Mapping) else None))
            except PayloadInvalid as error:
                reason = f"the subject {self._subject!r} needs the field {field[1]!r} of the body: {error}"
                raise SinkRefused(reason, permanent=True) from None

        subject = FIELD.sub(token, self._subject)
        if len(subject) > SUBJECT_BYTES_MAX:
            raise SinkRefused(f"the subject is longer than {SUBJECT_BYTES_MAX:,} bytes", permanent=True)
        return subject

    async def _connected(self) -> NatsClient:
        """Raises SinkRefused: nothing has been sent."""
        if self._connecting is None:
            self._connecting = anyio.Lock()
        try:
            async with time_limit(self.publish_timeout_s), self._connecting:
                if self._client is None or not self._client.is_connected:
                    self._client = await self._connect()
                return self._client
        except NotFoundError:
            raise SinkRefused(f"{self.url}: there is no stream {self._server.stream!r}; create it") from None
        except NATS_ERRORS as error:
            raise SinkRefused(f"{self.url}: {self._server.describe(error)}") from None

    async def _connect(self) -> NatsClient:
        client = await self._server.connect()
        try:
            info = await client.jetstream(timeout=self.publish_timeout_s).stream_info(self._server.stream)
            self._check_window(info.config)
        except BaseException:
            await close(client)
            raise
        return client

    def _check_window(self, config: StreamConfig) -> None:
        """Refuse a try that may rely on a window which the stream does not keep."""
        survives_restart = config.retention == RetentionPolicy.LIMITS and config.storage == StorageType.FILE
        if self.dedupe_window_s and not survives_restart:
            self.dedupe_window_s = 0.0
            raise SinkRefused(
                f"{self.url} forgets duplicates when its server restarts, so from the next try on, no post in doubt is "
                "resent: use a stream with limits retention and file storage, or set dedupe_window=0"
            )
        window_s = config.duplicate_window or 0.0
        if window_s < self.dedupe_window_s:
            raise SinkRefused(
                f"{self.url} drops duplicates for {window_s:g} s, not {self.dedupe_window_s:g} s: "
                "raise its duplicate window, or lower dedupe_window"
            )


def _encode(body: Json) -> bytes:
    if isinstance(body, bytes):
        return body
    try:
        return json.dumps(to_json(body), allow_nan=False, separators=(",", ":")).encode()
    except (ValueError, TypeError, PayloadInvalid) as error:
        raise SinkRefused(f"the body cannot be sent as JSON: {error}", permanent=True) from None

"""The Nostr sink (NIP-01). Effects are signed events, identified by the hash of their content.

A resend from any replica is the same event, byte for byte except for the signature: its time is recorded with the
intent (`stamped`), and its tags hold a digest of the effect's key. So a relay always rejects it as a duplicate, and
readers see one event whichever relays it came through.

A relay that refuses an event with `auth-required` gets a signed answer to its challenge (NIP-42), and the event again.
"""

from __future__ import annotations

import hashlib
import json
import re
import time  # noqa: TID251 - a relay compares the time of an authentication with its own clock
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import anyio
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidURI, WebSocketException
from websockets.uri import parse_uri

from actonce.core.asyncio_stream import all_addresses
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, SinkRefused, SinkUnknown
from actonce.core.naming import as_seconds
from actonce.core.values.payloads import well_formed
from actonce.sinks.routes import choose_proxy, tls_context
from actonce_crdt import Json

ANSWER_BYTES_MAX = 65_536
CLOSE_S = 1.0
"""For the end of a connection whose answer has come."""
TEMPORARY_PREFIXES = ("rate-limited", "error")
"""Prefixes of a relay's rejections that are temporary."""
AUTH_REQUIRED = "auth-required"
AUTH_KIND = 22_242
CHALLENGE_S = 2.0
"""How long a challenge may follow the refusal. Most relays send it first."""
_CONTROL = re.compile(r"[\x00-\x07\x0b\x0e-\x1f]")
_KEY_DIGEST_BYTES = 16


class NostrSink:
    """Sends each effect as one event to one relay.

    For several relays use `Failover(..., one_store=True)`, since an event is the same on all of them.

    Args:
        relay: the relay's address, ws:// or wss://.
        secret_key: the agent's key, as 64 hex digits. The same on all replicas.
        kind: the default event kind; 1 is a short note.
        timeout_s: limit for one whole publish, including the connection.
        proxy: as for `HttpSink`.

    A body is a text, or `{"content": text, "kind": number, "tags": [[text, ...], ...], "created_at": unix seconds}` of
    which only the content is needed. Each publish takes a connection of its own. The sink answers a NIP-42
    challenge with its key. A relay may reject a delayed event as too old.

    It needs the extra `nostr`.
    """

    dedupe_window_s = float("inf")
    dedupe_concurrent = True
    can_lookup = False

    def __init__(
        self, relay: str, secret_key: str, *, kind: int = 1, timeout_s: Duration = 10.0, proxy: str | None = None
    ) -> None:
        try:
            from nostr_sdk import Keys, NostrSdkError
        except ImportError:
            raise ConfigError("NostrSink needs nostr-sdk: run `actonce install nostr`") from None
        try:
            self._uses_tls = parse_uri(relay).secure
        except InvalidURI as error:
            raise ConfigError(f"{relay!r} is not the address of a relay: {error}") from None
        if not re.fullmatch("[0-9a-fA-F]{64}", secret_key):
            raise ConfigError("the secret key of a NostrSink is 64 hex digits (an nsec must be decoded first)")
        self.url = relay
        self.publish_timeout_s = as_seconds(timeout_s, name="timeout_s")
        self._kind = kind
        self._proxy = choose_proxy(proxy, relay)
        try:
            self._keys = Keys.parse(secret_key)
        except NostrSdkError:
            raise ConfigError("the secret key of a NostrSink is no key of secp256k1") from None
        self.public_key: str = self._keys.public_key().to_hex()

    def stamped(self, body: Json, wall_s: float) -> Json:
        """The body with the time of its first post. See `Stamping`."""
        made = {"content": body} if isinstance(body, str) else body
        return {"created_at": int(wall_s), **made} if isinstance(made, dict) else made

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        """Send the event. The receipt is `{"id": ..., "relay": ...}`, even if the relay already had it.

        `gate` runs once connected, right before the event is sent.

        Raises:
            SinkRefused: not accepted. Permanent unless the relay is unreachable, rate-limited or failing.
            SinkUnknown: the event was sent, and the relay did not answer.
        """
        event = self.event(body, key)
        exchange = _Exchange()
        context = ""
        try:
            with anyio.fail_after(self.publish_timeout_s):
                socket = await self._connect()
                try:
                    accepted, why = await exchange.publish(socket, event, gate)
                    if not accepted and _prefix(why) == AUTH_REQUIRED:
                        context = "the relay requires authentication (NIP-42): "
                        accepted, why = await exchange.authenticate(socket, self._auth_event) or (False, why)
                        if accepted:
                            accepted, why = await exchange.publish(socket, event, gate)
                        elif _prefix(why) == "duplicate":  # of the answer to the challenge, not of the effect
                            why = f"error: {why}"
                finally:
                    await _close(socket)
        except (OSError, UnicodeError, WebSocketException, EOFError) as error:  # some names DNS cannot hold
            reason = f"{self.url}: {context}{type(error).__name__}: {error}".rstrip(": ")
            raise SinkUnknown(reason) if exchange.in_flight else SinkRefused(reason) from None
        prefix = _prefix(why)
        if not accepted and prefix != "duplicate":
            raise SinkRefused(f"{self.url}: {context}{why[:200]}", permanent=prefix not in TEMPORARY_PREFIXES)
        return {"id": event["id"], "relay": self.url}

    async def lookup(self, key: str) -> Json | None:
        """Always raises SinkUnknown. A relay has no lookup by key, and needs none, since it rejects duplicates."""
        raise SinkUnknown(f"{self.url} cannot be asked for an effect by its key")

    async def aclose(self) -> None:
        """Nothing is kept open."""

    def event(self, body: Json, key: str) -> dict[str, Any]:
        """The signed event.

        Raises:
            SinkRefused: permanent; the body is not a valid event.
        """
        content, kind, tags, at = self._parts(body)
        digest = hashlib.blake2b(key.encode(errors="surrogatepass"), digest_size=_KEY_DIGEST_BYTES).hexdigest()
        return self._signed(content=content, kind=kind, tags=[*tags, ["actonce", digest]], at=at)

    async def _connect(self) -> ClientConnection:
        options: dict[str, Any] = {"ssl": tls_context()} if self._uses_tls else {}
        if self._proxy is None:
            options |= {"proxy": None, **all_addresses(parse_uri(self.url).host)}
        else:
            options["proxy"] = self._proxy.url
        # With any other `write_limit`, uvloop before 0.23 keeps the event until the loop's turn ends, after the gate.
        return await connect(self.url, max_size=ANSWER_BYTES_MAX, open_timeout=None, write_limit=0, **options)

    def _auth_event(self, challenge: str) -> dict[str, Any]:
        tags = [["relay", self.url], ["challenge", challenge]]
        return self._signed(content="", kind=AUTH_KIND, tags=tags, at=int(time.time()))

    def _signed(self, *, content: str, kind: int, tags: list[Any], at: int) -> dict[str, Any]:
        content = well_formed(content)
        row = [0, self.public_key, at, kind, tags, content]
        try:
            data = json.dumps(row, ensure_ascii=False, separators=(",", ":")).encode()
        except UnicodeEncodeError:
            raise SinkRefused("the tags of a Nostr event must be Unicode text", permanent=True) from None
        name = hashlib.sha256(data).digest()
        return {
            "id": name.hex(),
            "pubkey": self.public_key,
            "created_at": at,
            "kind": kind,
            "tags": tags,
            "content": content,
            "sig": self._keys.sign_schnorr(name),
        }

    def _parts(self, body: Json) -> tuple[str, int, list[Any], int]:
        match body:
            case {"content": str(content), "created_at": int(at), **rest} if set(rest) <= {"kind", "tags"}:
                kind: Any = rest.get("kind", self._kind)
                tags: Any = rest.get("tags", [])
            case _:
                raise SinkRefused(
                    "the body of a Nostr effect is a text, or a content with a kind and tags", permanent=True
                )
        texts = isinstance(tags, list) and all(
            isinstance(tag, list) and tag and all(isinstance(part, str) for part in tag) for tag in tags
        )
        if not texts or type(kind) is not int or not 0 <= kind <= 65_535:
            raise SinkRefused("kind is a number up to 65535, tags are lists of texts", permanent=True)
        if _has_control(content, tags):
            raise SinkRefused("the content holds control characters that a Nostr event cannot", permanent=True)
        return content, kind, tags, at


class _Exchange:
    """The messages of one publish. Its calls return whether the relay accepted an event, and its reason."""

    def __init__(self) -> None:
        self.in_flight = False
        """Whether the effect's event was sent and is not answered yet."""
        self._challenge: str | None = None

    async def publish(
        self, socket: ClientConnection, event: dict[str, Any], gate: Callable[[], None]
    ) -> tuple[bool, str]:
        text = _message("EVENT", event)
        gate()
        self.in_flight = True
        await socket.send(text)  # the first thing that it does is to write to the socket
        answer = await self._answer(socket, event["id"])
        self.in_flight = False
        return answer

    async def authenticate(
        self, socket: ClientConnection, sign: Callable[[str], dict[str, Any]]
    ) -> tuple[bool, str] | None:
        """None if the relay sends no challenge."""
        with anyio.move_on_after(CHALLENGE_S):
            while self._challenge is None:
                await self._receive(socket)
        if self._challenge is None:
            return None
        event = sign(self._challenge)
        await socket.send(_message("AUTH", event))
        return await self._answer(socket, event["id"])

    async def _answer(self, socket: ClientConnection, name: str) -> tuple[bool, str]:
        """Other messages are passed over."""
        while True:
            match await self._receive(socket):
                case ["OK", str(known), bool(accepted), str(why), *_] if known == name:
                    return accepted, why

    async def _receive(self, socket: ClientConnection) -> object:
        text = await socket.recv()
        try:
            message = json.loads(text)
        except ValueError, RecursionError:
            raise EOFError("answers what is no JSON") from None
        match message:
            case ["AUTH", str(challenge), *_]:
                self._challenge = challenge
            case [str(), *_]:
                pass
            case _:
                raise EOFError("answers what is no message of a relay")
        return message


def _message(verb: str, event: dict[str, Any]) -> str:
    return json.dumps([verb, event], ensure_ascii=False, separators=(",", ":"))


def _prefix(why: str) -> str:
    """The machine-readable part of a relay's reason."""
    return why.partition(":")[0].strip()


async def _close(socket: ClientConnection) -> None:
    with anyio.move_on_after(CLOSE_S, shield=True), suppress(OSError, WebSocketException):
        await socket.close()


def _has_control(content: str, tags: list[Any]) -> bool:
    """NIP-01 names the escapes of seven characters; of other control characters two programs make two hashes."""
    return any(_CONTROL.search(text) for text in [content, *(part for tag in tags for part in tag)])

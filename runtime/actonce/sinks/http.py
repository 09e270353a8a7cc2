"""The HTTP sink. An effect has the same `Idempotency-Key` however often, and from whichever replica, it is sent.

The header is that of draft-ietf-httpapi-idempotency-key-header-07; `Actonce-Fence` carries the fence of the task (the
epoch of the claim), so that a sink which remembers the highest it saw can refuse an older one.

A failed request is certainly not performed if its body had not started to be sent, and in doubt otherwise: a server
cannot act on a request whose body it never got, and a body is never empty. `responses` judges what a server answers.
"""

from __future__ import annotations

import inspect
import json
import logging
import math
import re
import ssl
import string
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

import anyio
import httpx

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, SinkRefused, SinkUnknown, told
from actonce.core.limit_headers import COOL_S_MAX, PAUSES, exhausted_s
from actonce.core.naming import as_seconds
from actonce.core.outage_errors import is_replayed
from actonce.core.sink import StoredRefusal, checked_dedupe_concurrent
from actonce.core.trace_context import current_trace_headers
from actonce.core.values.payloads import well_formed
from actonce.sinks import responses
from actonce.sinks.http_stream import GateTransport
from actonce.sinks.responses import Response, Verdict
from actonce.sinks.routes import choose_proxy
from actonce.sinks.sink import check_call
from actonce_crdt import CrdtError, Json, pack_value

log = logging.getLogger("actonce.sinks")

RECEIPT_BYTES_MAX = 40_000
"""A longer response is truncated and kept as text. Stored, it may take three times as much: `PAYLOAD_BYTES_MAX`."""

T = TypeVar("T")

JSON = "application/json"
FORM = "application/x-www-form-urlencoded"

HEADERS_BEGIN = "http11.send_request_headers.started"
BODY_BEGINS = "http11.send_request_body.started"

INVALID_KEY = (400, 422)
"""A service that removes the quotes from keys may answer so to a lookup that has them."""

STORED_REFUSAL = "stored_refusal"
"""What `classify` returns for a refusal that the service repeats from the first request with a key."""

KEY_HEADER = "Idempotency-Key"
HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A token of RFC 9110, section 5.6.2."""
OWN_HEADERS = (
    "Accept-Encoding",
    "Actonce-Fence",
    "Connection",
    "Content-Length",
    "Content-Type",
    "Host",
    "Traceparent",
    "Transfer-Encoding",
)
"""The sink or HTTP itself needs these, so none of them can carry the key."""

VISIBLE = string.ascii_letters + string.digits + string.punctuation.replace("%", "")


class HttpSink:
    """POSTs each effect as JSON to one URL.

    Each request has two headers. `Idempotency-Key` is the same whichever replica sends the post. `Actonce-Fence` is a
    number that grows with each failover, so that a service can reject a late request from a replaced owner.

    Args:
        url: the URL to post to.
        lookup_url: a URL that returns the receipt for a key, such as `https://a.example/posts?key={key}`. 200 with a
            receipt means performed; 404, `null`, `false` or an empty list means not performed; any other answer leaves
            the effect in doubt. Without it, an in-doubt effect cannot be looked up. Put the key in the query: keys
            contain slashes, so many web frameworks would answer 404 for one in the path.
        headers: sent with each request, such as `Authorization`. A `Content-Type` replaces ours: with that of a form a
            dict is sent as a form, in which `{"metadata": {"id": 7}}` becomes `metadata[id]=7`. With any other that is
            not JSON, text is sent as it is.
        timeout_s: limit for one whole publish or lookup, including the connection. A post that takes longer is in
            doubt.
        dedupe_window_s: how long the server rejects a repeated key: 0 for never, `math.inf` for always.
        dedupe_concurrent: the server acts once even if a key is repeated while its first request runs, as Stripe or a
            unique index does. An in-doubt post is then resent at once. Otherwise the sink first waits for `timeout_s`,
            because many services remember a key only when its request has finished. It repeats its lookup meanwhile.
        lookup_lag_s: how much longer than `timeout_s` the service may take to perform a post and show it to a lookup.
            Only then does "not performed" count. If you declare none, Actonce assumes 15 minutes.
        key_header: the header from which the service reads the key, such as PayPal's "PayPal-Request-Id".
        short_key: send and look up 32 hex digits in place of the key, for a service that limits its length or signs.
        quote_key: True sends the header as a structured field, `"key"` with its quotes, as the IETF draft says. A
            lookup then asks without the quotes, and with them if that finds nothing. False sends it bare. The default
            is as True, and logs a warning if there is a `lookup_url`. With another `key_header`, it is False.
        classify: called with the `Response` to each post. It returns "posted", "retry" (certainly not performed, try
            later), "failed" (certainly not performed, give up), "unknown" (in doubt), or None for the default verdict.
            If it raises an error, the post is in doubt. "failed" tells only of this request, so it resolves no doubt
            about an earlier one. "stored_refusal" does: return it for a refusal that the service stores under the key,
            and repeats to every later request.
        found: called with each 2xx `Response` to a lookup. It returns whether the effect was performed, or None if the
            response does not tell. After None or an error, the post stays in doubt. It also gets a bare
            "404 page not found", which may be a proxy's, and which means not performed only if it returns False.
        proxy: the URL of an HTTP proxy, or "env" to follow `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. By default the
            sink connects directly. The proxy's URL must begin with `http://`. `NO_PROXY` may list names, addresses,
            and networks such as `10.0.0.0/8`.
        ssl_context: for a private authority or a client certificate. By default all sinks share one context, which
            trusts the authorities of the system and of certifi, and follows `SSL_CERT_FILE`.

    Characters of a key that the header cannot carry, and `%`, are percent-encoded, in lookups too.

    `classify` and `found` are sync functions. Their argument, an `actonce.sinks.responses.Response`, has the `status`
    and the `headers`, and the first 40 kB of the body as `content`, `text` and `json`. `json` is None if the body is
    not JSON. These two read a service that rejects a post with a 200, and answers a lookup with a count:

        classify=lambda response: "failed" if response.status == 200 and response.json["state"] == "rejected" else None
        found=lambda response: response.json["total"] > 0

    By default a 2xx counts as posted. 425, 429 and 529 are retried, and so is a 403 or 503 with `Retry-After`.
    302, 303, 408, 409 and any other 5xx are in doubt, and any other 3xx or 4xx is refused. A refusal with the header
    `Idempotent-Replayed: true` is a stored one. These are the exceptions:

    - A 200 with `"ok": false` is refused if it has a known error code of Slack, such as `channel_not_found`, or the
      header `X-Slack-Req-Id`. It is retried if its code is `ratelimited`. Otherwise it is in doubt, and so are Slack's
      `internal_error` and `fatal_error`, which may have partly succeeded.
    - A 200 with `"success": false` is in doubt. So is one with GraphQL's `errors` that has no `data`, or only nulls in
      it.
    - A 403 is also retried if its headers show an exhausted rate limit, or its body names Google's `rateLimitExceeded`
      or `userRateLimitExceeded`, or GitHub's "secondary rate limit". If GitHub names no time, the sink waits 60 s.
    - A 503 with nginx's own page is retried, because nginx sends it only for a request that it did not pass on. If your
      `error_page` rewrites 502 or 504 to that page, classify 503 as "unknown".
    - Traefik answers "404 page not found" while a service has no ready server, unless it has `allowEmptyServices`. So
      such a post is retried, and such a lookup is unclear. Go's `http.NotFound` sends the same page. If your service
      means "absent" by it, pass `found=lambda response: response.status == 200`.

    A lookup's 200 is also unclear if it has no content, is `{}` or an HTML page, has over 40 kB of JSON, or reports an
    error. So is one with an empty `result`, `data` or `items` beside other content, or with any empty field outside a
    record that has an id. An unclear lookup is repeated. A 400 or 422 for a key in quotes means not performed.

    Before it tries a post again, the sink waits for as long as the first of these headers says. Matrix and quotas read
    them in the same way:

    - `retry-after-ms`.
    - `Retry-After`, in seconds or as a date.
    - The reset time of a limit that has 0 remaining, in `X-RateLimit-*`, `anthropic-ratelimit-*` or `RateLimit`. It may
      be seconds, a duration such as `6m0s`, a unix time, or ISO 8601. If several limits are used up, the latest reset
      counts.

    A successful response can report 0 remaining too. The sink then holds back its replica's next posts until the reset,
    for at most an hour. That wait does not count as a failed try.
    """

    def __init__(
        self,
        url: str,
        *,
        lookup_url: str | None = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: Duration = 10.0,
        dedupe_window_s: Duration = 0.0,
        dedupe_concurrent: bool = False,
        lookup_lag_s: Duration | None = None,
        key_header: str = KEY_HEADER,
        short_key: bool = False,
        quote_key: bool | None = None,
        classify: Callable[[Response], str | None] | None = None,
        found: Callable[[Response], object] | None = None,
        proxy: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        self._url = checked_url(url)
        self.url = origin(url)
        if lookup_url is not None and "{key}" not in lookup_url:
            raise ConfigError(f"lookup_url {lookup_url!r} has no {{key}} in it")
        self.lookup_url = None if lookup_url is None else checked_url(lookup_url)
        self.can_lookup = lookup_url is not None
        self.dedupe_window_s = as_seconds(dedupe_window_s, name="dedupe_window_s")
        self.dedupe_concurrent = checked_dedupe_concurrent(
            dedupe_concurrent, self.dedupe_window_s, window_option="dedupe_window_s"
        )
        self.publish_timeout_s = as_seconds(timeout_s, name="timeout_s")
        self.lookup_lag_s = as_seconds(lookup_lag_s, name="lookup_lag_s")
        self.short_key = short_key
        self.paused_until = -math.inf
        """See `Pacing`."""
        for name, value in (headers or {}).items():
            if not (name + value).isascii() or not value.isprintable() or value != value.strip():
                raise ConfigError(f"header {name!r} for {self.url} must be ASCII, without the line break of a file")
        self._headers = httpx.Headers(headers)
        self._headers["Accept-Encoding"] = "identity"  # a small answer stays small
        for function in (classify, found):
            if inspect.iscoroutinefunction(function):
                raise ConfigError(f"{function!r} cannot judge the responses of {self.url}: it must not be async")
            if function is not None:
                check_call(function, "response")
        if found is not None and lookup_url is None:
            raise ConfigError(f"`found` judges the answers to lookups, so {self.url} needs a lookup_url")
        self._classify = classify
        self._found = found
        self._proxies = {origin(one): choose_proxy(proxy, origin(one)) for one in (url, lookup_url) if one is not None}
        self._ssl_context = ssl_context
        is_draft_header = str(key_header).lower() == KEY_HEADER.lower()
        self._key_header = KEY_HEADER if is_draft_header else checked_key_header(key_header, self._headers)
        # Only the IETF draft asks for quotes.
        self._quote_key = is_draft_header if quote_key is None else quote_key
        self._must_warn_of_quotes = quote_key is None and self._quote_key and self.can_lookup
        self._client: httpx.AsyncClient | None = None

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        """Send `body`. The receipt is the JSON of a 2xx response, or its text if it is not JSON; never None.

        `gate` runs once connected, before the first byte, and again just before the body, without which no server can
        act. Whatever it raises propagates.

        Raises:
            SinkRefused: certainly not performed: the verdict is "retry" or "failed", or the body never left. A
                stored refusal also says that the first request with this key was not performed.
            SinkUnknown: perhaps performed: the verdict is "unknown", or the response is truncated or missing.
        """
        self._warn_once_of_quotes()
        headers = self._headers.copy()
        if "traceparent" not in headers:
            headers.update(current_trace_headers())
        content = encode_body(body, headers.setdefault("Content-Type", JSON))
        headers[self._key_header] = self._header_key(key)
        headers["Actonce-Fence"] = str(fence)
        sending = SendTracker(gate)
        try:
            with anyio.fail_after(self.publish_timeout_s):
                response = await self._send(sending, headers, content)
        except (httpx.TransportError, TimeoutError) as error:
            reason = f"POST {self.url}: {describe_error(error)}"
            raise SinkUnknown(reason) if sending.body_began else SinkRefused(reason) from None
        reason = f"POST {self.url}: {describe_response(response)}"
        verdict = self._verdict(response, reason)
        if verdict == STORED_REFUSAL:
            raise StoredRefusal(reason)
        match Verdict(verdict):
            case Verdict.POSTED:
                self._pause(exhausted_s(response.headers))
                return receipt_of(response.content)
            case Verdict.RETRY:
                raise SinkRefused(reason, responses.requested_wait_s(response))
            case Verdict.FAILED:
                raise SinkRefused(reason, permanent=True)
            case Verdict.UNKNOWN:
                raise SinkUnknown(reason)

    async def lookup(self, key: str) -> Json | None:
        """The receipt of the first request with this key, or None when the sink never had one.

        Raises SinkUnknown when it cannot be asked, or its answer is ambiguous.
        """
        if self.lookup_url is None:
            raise SinkUnknown(f"{self.url} has no lookup_url")
        what = f"GET {origin(self.lookup_url)}"
        try:
            with anyio.fail_after(self.publish_timeout_s):
                receipt = self._receipt(await self._ask(self.lookup_url, self._wire_key(key)), what)
                if receipt is not None or not self._quote_key:
                    return receipt
                response = await self._ask(self.lookup_url, self._header_key(key))
        except (httpx.TransportError, TimeoutError) as error:
            raise SinkUnknown(f"{what}: {describe_error(error)}") from None
        return None if response.status in INVALID_KEY else self._receipt(response, what)

    async def aclose(self) -> None:
        client = self._client
        self._client = None
        if client is not None:
            await client.aclose()

    async def _ask(self, lookup_url: str, key: str) -> Response:
        url = lookup_url.replace("{key}", quote(key, safe=""))
        async with self._one_client().stream("GET", url, headers=self._headers) as streamed:
            response = await read_response(streamed)
        is_limited = response.status in PAUSES
        self._pause(responses.requested_wait_s(response) if is_limited else exhausted_s(response.headers))
        return response

    def _receipt(self, response: Response, what: str) -> Json | None:
        """Return the receipt in the answer to a lookup, or None if the post is absent."""
        if httpx.codes.is_success(response.status):
            return receipt_of(response.content) if self._is_found(response, what) else None
        is_unclear = responses.is_unrouted(response) and self._is_found(response, what)
        if response.status != httpx.codes.NOT_FOUND or is_unclear:
            raise SinkUnknown(f"{what}: {response.status} {httpx.codes.get_reason_phrase(response.status)}")
        return None

    def _warn_once_of_quotes(self) -> None:
        if self._must_warn_of_quotes:
            self._must_warn_of_quotes = False
            log.warning(
                "the HttpSink for %s sends its Idempotency-Key in quotes, so it must look a post up both with and "
                "without them. Pass quote_key=False, or quote_key=True if the service expects the quotes",
                self.url,
            )

    def _verdict(self, response: Response, reason: str) -> str:
        """Return a `Verdict`, or `STORED_REFUSAL`."""
        try:
            verdict = self._classify(response) if self._classify is not None else None
            if verdict is None:
                verdict = Verdict.RETRY if responses.is_unrouted(response) else responses.classify(response)
            is_stored = verdict == STORED_REFUSAL or (verdict == Verdict.FAILED and is_replayed(response.headers))
            return STORED_REFUSAL if is_stored else Verdict(verdict)
        except Exception as error:
            raise SinkUnknown(f"{reason}; `classify` failed: {told(error)}") from error

    def _is_found(self, response: Response, what: str) -> bool:
        reason = f"{what}: {describe_response(response)}"
        if self._found is None:
            found: object = responses.is_found(response) if response.status == httpx.codes.OK else None
            advice = "; give the sink a `found` function for this service"
        else:
            advice = ""
            try:
                found = self._found(response)
            except Exception as error:
                raise SinkUnknown(f"{reason}; `found` failed: {told(error)}") from error
        if found is None:
            raise SinkUnknown(f"{reason}: this does not tell whether the effect was performed{advice}")
        return bool(found)

    def _pause(self, wait_s: float | None) -> None:
        if wait_s:
            self.paused_until = max(self.paused_until, anyio.current_time() + min(wait_s, COOL_S_MAX))

    async def _send(self, sending: SendTracker, headers: httpx.Headers, content: bytes) -> Response:
        async def attempt(client: httpx.AsyncClient) -> Response:
            extensions = {"trace": sending.trace}
            request = client.stream("POST", self._url, headers=headers, content=content, extensions=extensions)
            async with request as response:
                return await read_response(response)

        return await sending.sent(self._one_client(), self._new_client, attempt)

    def _wire_key(self, key: str) -> str:
        """One to one, of characters that survive a header: a bare value would lose the blanks at its ends."""
        return quote(key, safe=VISIBLE + (" " if self._quote_key else ""))

    def _header_key(self, key: str) -> str:
        wire_key = self._wire_key(key)
        return f'"{escape_key(wire_key)}"' if self._quote_key else wire_key

    def _one_client(self) -> httpx.AsyncClient:
        if self._client is None:  # not before: it belongs to the event loop of its first request
            self._client = self._new_client()
        return self._client

    def _new_client(self) -> httpx.AsyncClient:
        keeps = self.can_lookup or self.dedupe_window_s > 0
        transports = {
            proxy: GateTransport(keeps=keeps, proxy=proxy, ssl_context=self._ssl_context)
            for proxy in self._proxies.values()
        }
        transport = transports.pop(self._proxies[self.url])
        # NO_PROXY may give the host of the lookups another route.
        mounts = {site: transports[proxy] for site, proxy in self._proxies.items() if proxy in transports}
        if mounts:
            mounts[self.url] = transport
        return httpx.AsyncClient(
            timeout=self.publish_timeout_s, transport=transport, mounts=mounts, event_hooks={"request": [mask]}
        )


class SendTracker:
    """Follows one publish through httpx's trace hook (https://www.encode.io/httpcore/extensions/#trace)."""

    def __init__(self, gate: Callable[[], None]) -> None:
        self._gate = gate
        self.reused = True
        self.body_began = False

    async def sent(
        self,
        kept: httpx.AsyncClient,
        new_client: Callable[[], httpx.AsyncClient],
        attempt: Callable[[httpx.AsyncClient], Awaitable[T]],
    ) -> T:
        """What `attempt` returns, which makes one request with our `trace`."""
        try:
            self.reused = True
            return await attempt(kept)
        except httpx.TransportError:
            # A pooled connection may have died unnoticed. A retry is no duplicate if at most headers were sent.
            if self.body_began or not self.reused:
                raise
        self.reused = True
        async with new_client() as fresh:
            return await attempt(fresh)

    async def trace(self, event: str, info: dict[str, Any]) -> None:
        if event == "connection.connect_tcp.started":
            self.reused = False
        elif event in (HEADERS_BEGIN, BODY_BEGINS) and info["request"].method in (b"POST", b"PUT"):
            self._gate()
            self.body_began = event == BODY_BEGINS


def encode_body(body: Any, content_type: str) -> bytes:
    """The body in the form that the content type names: a form, text or bytes as they are, or else JSON.

    Raises:
        SinkRefused: permanent; it has no such form, or would be empty.
    """
    media_type = content_type.partition(";")[0].strip().lower()
    is_json = media_type.endswith(("/json", "+json"))
    try:
        if isinstance(body, str | bytes) and not is_json:
            content = well_formed(body).encode() if isinstance(body, str) else body
        elif media_type == FORM:
            content = urlencode(_form_fields(body)).encode()
        else:
            text = json.dumps(body, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
            content = text.encode(errors="backslashreplace")  # half an emoji becomes its JSON escape
    except (TypeError, ValueError) as error:
        form = "JSON" if is_json else media_type
        raise SinkRefused(f"the body cannot be sent as {form}: {error}", permanent=True) from None
    if not content:  # the server could act on the headers alone, before the gate's last check
        raise SinkRefused("the body is empty", permanent=True)
    return content


def _form_fields(body: object) -> list[tuple[str, str]]:
    """Return the fields of a form. A list of plain values repeats its field, and None leaves it out."""
    if not isinstance(body, dict):
        raise TypeError("a form is a dict")
    fields: list[tuple[str, str]] = []
    for name, value in body.items():
        is_repeated = isinstance(value, list) and not any(isinstance(item, dict | list) for item in value)
        for item in value if is_repeated else [value]:
            fields += _nested_fields(str(name), item)
    return fields


def _nested_fields(name: str, value: object) -> Iterator[tuple[str, str]]:
    """Name the parts of a value in brackets, as in `items[0][price]`."""
    if isinstance(value, dict | list):
        for part, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _nested_fields(f"{name}[{part}]", item)
    elif value is not None:
        yield well_formed(name), well_formed(value) if isinstance(value, str) else json.dumps(value)


def describe_response(response: Response) -> str:
    """The status and the start of the content, on one line."""
    return " ".join([str(response.status), *response.content[:200].decode("utf-8", "replace").split()])


async def read_response(response: httpx.Response) -> Response:
    """Read at most one byte more than RECEIPT_BYTES_MAX of the content."""
    answer = bytearray()
    async for chunk in response.aiter_raw(RECEIPT_BYTES_MAX):
        answer += chunk
        if len(answer) > RECEIPT_BYTES_MAX:
            break
    content = bytes(answer[: RECEIPT_BYTES_MAX + 1])
    return Response(status=response.status_code, headers=response.headers, content=content)


def receipt_of(answer: bytes) -> Json:
    """JSON that the document can hold, else text: the effect is done, so no answer may fail here."""
    text = answer[:RECEIPT_BYTES_MAX].decode("utf-8", "replace")
    if len(answer) > RECEIPT_BYTES_MAX:
        return text
    try:
        receipt: Json = json.loads(text)
        pack_value(receipt)
    except ValueError, RecursionError, CrdtError:
        return text
    return text if receipt is None else receipt


def describe_error(error: Exception) -> str:
    return f"{type(error).__name__}: {error}" if str(error) else type(error).__name__


def escape_key(key: str) -> str:
    """The inside of a string of RFC 9651, section 4.1.6."""
    return key.replace("\\", "\\\\").replace('"', '\\"')


def checked_key_header(name: object, headers: httpx.Headers) -> str:
    """Return the option `key_header`. Raises `ConfigError` if it is no header's name, or that header is taken."""
    if not isinstance(name, str) or not HEADER_NAME.fullmatch(name):
        raise ConfigError("key_header must be the name of a header alone, such as 'PayPal-Request-Id'")
    if name.title() in OWN_HEADERS:
        raise ConfigError(f"key_header={name!r} has another use: name the header from which the service reads the key")
    if name in headers:
        raise ConfigError(f"the sink puts each post's key into {name!r}, so leave that header out of headers=")
    return name


def checked_url(url: str) -> str:
    try:
        parsed = httpx.URL(url.replace("{key}", "key"))
    except (httpx.InvalidURL, TypeError) as error:
        raise ConfigError(f"this is no URL: {error}") from None
    if parsed.scheme not in ("http", "https") or not parsed.host:
        raise ConfigError(f"{url!r} is not an http or https URL")
    return url


def origin(url: str) -> str:
    """The scheme and host only, for messages: the path of a chat service's webhook URL is a secret."""
    parsed = httpx.URL(url)
    return f"{parsed.scheme}://{parsed.netloc.decode()}"


async def mask(request: httpx.Request) -> None:
    """Hide the path from httpx's request log, which many programs enable: see `origin`."""
    request.extensions.setdefault("target", request.url.raw_path)
    request.url = httpx.URL(origin(str(request.url)))

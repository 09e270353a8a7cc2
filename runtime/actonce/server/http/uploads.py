"""Admits the body of a request, and reads it within the `Budget`. Use it on the engine thread."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from actonce.core.errors import Overloaded, PayloadTooLarge
from actonce.core.settings import MIB, REQUEST_BYTES_MAX, Settings
from actonce.server.http.access import Access
from actonce.server.http.allowances import Allowances
from actonce.server.http.budget import UNCOUNTED_BYTES, Budget, Reservation
from actonce.server.http.chats.files import base64_chars
from actonce.server.http.responses import Refused, error_response, response_to
from actonce.server.http.route import RouteTable
from actonce.server.http.sieve import Sieve
from actonce_transports import BodyReader, HttpRequest, HttpResponse

CHAT_REQUEST_BYTES_MAX = 1024 * MIB
"""With the files that are left out. No browser can build a request of half this size."""
SMALL_BODY_BYTES = 16 << 10
"""The transport has a limited number of places for larger ones."""
BRACKET_BYTES = 32
"""What a list or an object counts as. Parsing a million of them would hold up the heartbeats."""
CHUNKED_GROWTH = 4
"""A body of unknown length reserves this many times what has come of it."""

Refuse = Callable[[PayloadTooLarge | Overloaded | Refused], HttpResponse]


class Uploads:
    """The guard of a replica's port."""

    def __init__(
        self, access: Access, table: RouteTable, allowances: Allowances, budget: Budget, settings: Settings
    ) -> None:
        self._budget = budget
        self._access = access
        self._table = table
        self._allowances = allowances
        self._settings = settings

    def admit(self, request: HttpRequest) -> HttpResponse | BodyReader | None:
        """As `HttpGuard`."""
        length = int(request.headers.get("content-length", "0"))
        is_chunked = "transfer-encoding" in request.headers
        if length <= SMALL_BODY_BYTES and not is_chunked:
            return self._access.refuse_head(request)
        caller = self._access.admit(request)
        if isinstance(caller, HttpResponse):
            return self._access.present(request, caller)
        grant = caller.grant
        route = self._table.find(request.method, request.path)
        takes_files = route is not None and route.takes_files and not (is_chunked and grant is not None)
        if not takes_files and ((refusal := self._access.refuse_head(request)) or length > REQUEST_BYTES_MAX):
            return refusal  # or the transport refuses its length
        refuse = partial(self._refuse, request)
        if length > CHAT_REQUEST_BYTES_MAX:
            return refuse(_too_long())
        room = base64_chars(self._settings.chat_files_bytes_max)
        text_bytes_max = 0 if grant is None else self._settings.token_text_bytes_max
        held = ExitStack()
        if grant is not None:
            try:
                held.enter_context(self._allowances.body(grant, length))
            except Overloaded as error:
                return refuse(error)
        body = _SievedBody(Sieve(room), text_bytes_max) if takes_files else _WholeBody()
        reservation = Reservation(self._budget, caller.account)
        held.callback(reservation.close)
        return Upload(body, None if is_chunked else length, reservation, refuse, held)

    def _refuse(self, request: HttpRequest, error: PayloadTooLarge | Overloaded | Refused) -> HttpResponse:
        if isinstance(error, Refused):
            return self._access.present(request, error_response(error.status, str(error), error.headers))
        return self._access.present(request, response_to(error))


class Upload:
    """The `WaitingReader` of one body. While that arrives, which may take minutes, it reserves only a single copy."""

    def __init__(
        self,
        body: _WholeBody | _SievedBody,
        length: int | None,
        reservation: Reservation,
        refuse: Refuse,
        held: ExitStack,
    ) -> None:
        self._body = body
        self._length = length
        self._refuse = refuse
        self._received = 0
        self._needed = 0
        self.reservation = reservation
        self.finish = body.finish
        self.close = held.close

    def must_wait(self) -> bool:
        if self._length is not None:
            self._needed = min(self._length, REQUEST_BYTES_MAX)
        elif self._received > max(self._needed, UNCOUNTED_BYTES):
            self._needed = min(self._received * CHUNKED_GROWTH, REQUEST_BYTES_MAX)
        reservation = self.reservation
        if self._needed <= reservation.size:
            return False
        return not reservation.budget.try_resize(reservation, self._needed, may_overdraw=False)

    async def wait(self) -> HttpResponse | None:
        """A slow client would keep an overdraft for long, so it gets none for an amount that the pool assures."""
        held = self.reservation.size
        may_overdraw = held > 0 or self._needed > self.reservation.budget.assured_bytes
        try:
            await self.reservation.take(self._needed - held, may_overdraw=may_overdraw)
        except Refused as error:
            return self._refuse(error)
        return None

    def feed(self, data: bytes) -> HttpResponse | None:
        self._received += len(data)
        error = _too_long() if self._received > CHAT_REQUEST_BYTES_MAX else self._body.feed(data)
        return None if error is None else self._refuse(error)


class _WholeBody:
    """A body that is kept as it comes."""

    def __init__(self) -> None:
        self._body = bytearray()

    def feed(self, data: bytes) -> PayloadTooLarge | None:
        self._body += data
        return _too_large() if len(self._body) > REQUEST_BYTES_MAX else None

    def finish(self) -> bytes:
        body, self._body = self._body, bytearray()
        return bytes(body)


class _SievedBody:
    """With a `text_bytes_max` of 0, only the limits of all requests apply."""

    def __init__(self, sieve: Sieve, text_bytes_max: int) -> None:
        self._sieve = sieve
        self._text_bytes_max = text_bytes_max
        self.finish = sieve.finish

    def feed(self, data: bytes) -> PayloadTooLarge | None:
        sieve = self._sieve
        sieve.feed(data)
        if sieve.text_bytes + sieve.file_bytes > REQUEST_BYTES_MAX:
            return _too_large()
        if self._text_bytes_max and sieve.text_bytes + sieve.brackets * BRACKET_BYTES > self._text_bytes_max:
            limit = f"{self._text_bytes_max / MIB:g} MiB without its files (--max-token-text)"
            return PayloadTooLarge(f"a chat may have {limit}: start a new one")
        return None


def _too_large() -> PayloadTooLarge:
    return PayloadTooLarge(f"a body has at most {REQUEST_BYTES_MAX:,} bytes")


def _too_long() -> PayloadTooLarge:
    return PayloadTooLarge(f"a request has at most {CHAT_REQUEST_BYTES_MAX // MIB:,} MiB: leave out the oldest files")

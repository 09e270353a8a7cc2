"""Calls methods of the Bot API."""

from __future__ import annotations

from contextlib import suppress
from typing import Any
from urllib.parse import quote

from actonce.channels.api import Api, Rejected
from actonce.channels.files import get_content, too_large
from actonce.core.errors import GateClosed, SinkError, SinkRefused
from actonce.core.extras import needs_extra
from actonce.core.sink import Gate
from actonce.sinks.sink import no_gate

with needs_extra("telegram"):
    from telegram import Bot
    from telegram.error import NetworkError
    from telegram.request import BaseRequest


class BotApi:
    """One bot's methods. Results stay unparsed, because one field that the library cannot parse would fail the call."""

    def __init__(self, api: Api, token: str) -> None:
        self.api = api
        self.id = token.partition(":")[0]
        self._token = token
        self._username: str | None = None

    async def username(self) -> str | None:
        """None while Telegram does not tell, which must not hold messages back."""
        if self._username is None:
            with suppress(SinkError):
                match await self.call("getMe", {}):
                    case {"username": str(username)}:
                        self._username = username
        return self._username

    async def call(
        self, method: str, arguments: dict[str, Any], *, gate: Gate = no_gate, timeout_s: float | None = None
    ) -> Any:
        """Arguments that are None are left out. Raises as `Api.request`."""
        request = _Request(self.api, self._token, gate=gate, timeout_s=timeout_s)
        # It gets a stand-in for the token, which it would log, and warns of a method that it knows by its spelling.
        bot = Bot("0:hidden", base_url=f"{self.api.url}/bot", request=request, get_updates_request=request)
        try:
            return await bot.do_api_request(method.lower(), api_kwargs=arguments)
        except NetworkError as error:  # the library wraps whatever `do_request` raises
            if isinstance(error.__cause__, SinkError | GateClosed):
                raise error.__cause__ from None
            raise

    async def download(self, file_id: str, bytes_max: int) -> bytes:
        """As `files.Fetch`."""
        try:
            path = (await self.call("getFile", {"file_id": file_id})).get("file_path")
        except Rejected as rejected:
            if "file is too big" in rejected.reason:
                raise too_large(bytes_max) from None
            raise
        if not path or path.startswith("/"):
            raise SinkRefused("the Bot API server does not serve it, as with --local", permanent=True)
        url = f"{self.api.url}/file/bot{self._token}/{quote(path)}"
        return await get_content(url, bytes_max=bytes_max, proxy=self.api.proxy_option)


class _Request(BaseRequest):  # type: ignore[misc]
    """The library's interface for HTTP clients, on `Api`."""

    read_timeout = None

    def __init__(self, api: Api, token: str, *, gate: Gate, timeout_s: float | None) -> None:
        self._api = api
        self._token = token
        self._gate = gate
        self._timeout_s = timeout_s

    async def initialize(self) -> None:
        """`Api` connects on demand."""

    async def shutdown(self) -> None:
        """The sink closes `Api`."""

    async def do_request(self, url: str, method: str, request_data: Any, **timeouts: object) -> tuple[int, bytes]:
        target = f"{self._api.url}/bot{self._token}/{url.rpartition('/')[2]}"
        content = {"json": request_data.parameters}
        if request_data.contains_files:
            content = {"data": request_data.json_parameters, "files": request_data.multipart_data}
        response = await self._api.request(method, target, gate=self._gate, timeout_s=self._timeout_s, **content)
        return response.status, response.content

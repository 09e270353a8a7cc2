"""Calls methods of Slack's Web API."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from functools import partial
from typing import Any

import anyio

from actonce.channels.api import Api, RateLimited, Rejected
from actonce.channels.files import File, check_host, get_content, too_large
from actonce.channels.messages import Place
from actonce.core.errors import SinkRefused, SinkUnknown
from actonce.core.extras import needs_extra
from actonce.core.sink import Gate
from actonce.sinks.sink import no_gate

with needs_extra("slack"):
    from slack_sdk.web.async_client import AsyncWebClient

FILE_DOMAINS = ("slack.com", "slack-gov.com")


class WebClient(AsyncWebClient):  # type: ignore[misc]
    """The library's client on `Api`, without its resend after a broken connection."""

    def __init__(self, api: Api, token: str, *, gate: Gate = no_gate) -> None:
        super().__init__(token=token, base_url=f"{api.url}/", retry_handlers=[])
        self.api = api
        self._gate = gate

    async def _request(self, *, http_verb: str, api_url: str, req_args: dict[str, Any]) -> dict[str, Any]:
        options = {name: req_args[name] for name in ("headers", "params", "data", "json") if req_args.get(name)}
        response = await self.api.request(http_verb, api_url, gate=self._gate, **options)
        return {"data": response.json, "headers": response.headers, "status_code": response.status}


async def read_history(
    client: WebClient, place: Place, *, after_s: float, until_s: float | None = None, is_patient: bool = False
) -> AsyncGenerator[dict[str, Any]]:
    """The messages of a place. `is_patient` waits out a rate limit, so that a long history need not start again."""
    read = client.conversations_history
    if place.thread is not None:
        read = partial(client.conversations_replies, ts=place.thread)
    cursor = None
    while True:
        try:
            page = await read(
                channel=place.chat,
                oldest=f"{max(after_s, 0.0):.6f}",
                latest=None if until_s is None else f"{until_s:.6f}",
                include_all_metadata=True,
                limit=200,
                cursor=cursor,
            )
        except RateLimited as limited:
            if not is_patient:
                raise
            await anyio.sleep(limited.wait_s)
            continue
        for raw in page["messages"]:
            yield raw
        cursor = (page.get("response_metadata") or {}).get("next_cursor")
        if not cursor:
            return


async def download(client: WebClient, file_id: str, bytes_max: int) -> bytes:
    """As `files.Fetch`. The event of a shared channel has only the id, so Slack is asked for the rest."""
    try:
        file = (await client.files_info(file=file_id))["file"]
    except Rejected as rejected:
        code = rejected.fields.get("error")
        reason = "the app needs the scope files:read" if code == "missing_scope" else rejected.reason
        raise SinkRefused(reason, permanent=True) from None
    if file.get("size", 0) > bytes_max:
        raise too_large(bytes_max)
    url = None if file.get("is_external") else file.get("url_private_download") or file.get("url_private")
    content = await get_content(
        check_host(url, api_url=client.api.url, domains=FILE_DOMAINS),
        bytes_max=bytes_max,
        proxy=client.api.proxy_option,
        headers={"Authorization": f"Bearer {client.token}"},
    )
    if len(content) != file.get("size") and content.lstrip()[:14].lower() == b"<!doctype html":
        raise SinkRefused("Slack sent its sign-in page", permanent=True)
    return content


async def upload(client: WebClient, file: File) -> str:
    """Upload a file that nobody sees yet, and return its id. Slack discards it unless it is shared.

    Raises:
        SinkRefused
    """
    try:
        ticket = await client.files_getUploadURLExternal(filename=file.name, length=len(file.content))
        await client.api.request("POST", ticket["upload_url"], content=file.content, is_json=False)
    except SinkUnknown as error:
        raise SinkRefused(error.reason) from None
    return str(ticket["file_id"])

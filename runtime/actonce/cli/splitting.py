"""Connects a `Split` to real replicas, their directory and a terminal."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial

import anyio
from msgspec import msgpack

from actonce.client.exchange import Exchange, Request
from actonce.client.network import AsyncNetwork, NoAnswer
from actonce.client.refusals import Refusal
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.cells import Phase
from actonce.core.errors import ConfigError, NotSettled
from actonce.core.http_protocol import MSGPACK
from actonce.features.cells import messages
from actonce.features.cells.directory import Directory
from actonce.features.cells.sides import Side
from actonce.features.cells.split import DRAINING, RETRY_S, TIMEOUT_S, Progress, Split
from actonce.locks.directory import open_directory
from actonce_transports import Tls, TransportError
from actonce_transports.address import parse_address

COUNT_EVERY_S = 2.0
REPEAT_EVERY_S = 30.0
INSPECT_S = 5.0
COPY_S = 60.0
"""Time limits of one request. A page of the copy may hold the largest value."""


class ProgressLines:
    """Prints each change as a line, and a changing count or a repeat only now and then."""

    def __init__(self, echo: Callable[[str], None]) -> None:
        self._echo = echo
        self._began = anyio.current_time()
        self._printed_at = -math.inf
        self._printed = self._latest = Progress("", "")

    def __call__(self, progress: Progress) -> None:
        is_count = progress.step == self._printed.step and progress.step in (Phase.COPYING, DRAINING)
        if not is_count and self._latest != self._printed:
            self._print(self._latest)
        self._latest = progress
        pause_s = REPEAT_EVERY_S if progress == self._printed else COUNT_EVERY_S if is_count else 0
        if anyio.current_time() >= self._printed_at + pause_s:
            self._print(progress)

    def _print(self, progress: Progress) -> None:
        self._printed, self._printed_at = progress, anyio.current_time()
        self._echo(f"{self._printed_at - self._began:6.1f} s  {progress.step:8}  {progress.text}")


async def ask[Answer](exchange: Exchange, address: str, request: messages.Request, answer: type[Answer]) -> Answer:
    """`Ask` over HTTP."""
    body = msgpack.encode({"data": msgpack.encode(request)})
    step = Request(method="POST", path="/cells/split", body=body, content_type=MSGPACK, expect=("data",))
    step.check_size()
    limit_s = INSPECT_S if isinstance(request, messages.Inspect) else COPY_S
    try:
        found = await exchange.ask(parse_address(address), step, patience_s=limit_s)
    except (NoAnswer, TransportError) as error:
        raise NotSettled(str(error)) from None
    except Refusal as refusal:
        if refusal.status == 401:
            raise ConfigError(f"{address} needs another secret: give all cells one, and --secret-file here") from None
        raise refusal.error from None
    return msgpack.decode(found.value["data"], type=answer)


@asynccontextmanager
async def open_split(
    source: Sequence[str],
    target: Sequence[str],
    *,
    progress: Callable[[Progress], None],
    secret: bytes | None,
    tls: Tls | None = None,
    directory: str | None = None,
    nats_tls: Tls | None = None,
    pause_s: float | None = None,
    timeout_s: float = TIMEOUT_S,
) -> AsyncIterator[Split]:
    """The source names the agent, and the directory unless that is given."""
    network = AsyncNetwork(tls)
    send = partial(ask, Exchange(network, secret))
    try:
        report = await _first_report(Side(send, source), progress, timeout_s)
        if not report.cell:
            raise ConfigError(f"replica {report.replica} is in no cell: restart its mesh with --cell and --directory")
        async with aclosing(open_directory(directory or report.directory, tls=nats_tls)) as service:
            yield Split(
                directory=Directory(service, report.agent, lambda: parse_secrets(secret) if secret else ()),
                ask=send,
                source=source,
                target=target,
                progress=progress,
                pause_s=pause_s,
                timeout_s=timeout_s,
            )
    finally:
        await network.close()


async def _first_report(side: Side, progress: Callable[[Progress], None], timeout_s: float) -> messages.Report:
    ends = anyio.current_time() + timeout_s
    while True:
        try:
            return await side.any()
        except NotSettled as error:
            if anyio.current_time() >= ends:
                raise
            progress(Progress("waiting", str(error)))
        await anyio.sleep(RETRY_S)

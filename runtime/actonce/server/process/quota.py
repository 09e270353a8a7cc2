"""`ctx.quota` in a worker process. The permits are held in the replica."""

from __future__ import annotations

from collections.abc import Mapping
from types import TracebackType
from typing import Any

from actonce.core.durations import Duration
from actonce.core.outage_errors import is_outage, is_unserved
from actonce.features.quotas.api import Spend, Spending
from actonce.server.process.link import Link


class WorkerSpend(Spend):
    """See `Spend`."""

    def __init__(self, link: Link, number: int) -> None:
        self._link = link
        self._number = number

    def used(self, **units: int) -> None:
        self._link.call("spend", self._number, "used", **units)

    def unsent(self) -> None:
        self._link.call("spend", self._number, "unsent")

    def cool(self, seconds: Duration, *, everything: bool = False) -> None:
        self._link.call("spend", self._number, "cool", seconds, everything=everything)

    def answered(self, status: int, headers: Mapping[str, str], *, everything: bool = False) -> None:
        self._link.call("spend", self._number, "answered", int(status), dict(headers.items()), everything=everything)


class WorkerSpending(Spending):
    """See `Spending`."""

    def __init__(self, link: Link, name: str, *, unsent: tuple[type[BaseException], ...], options: Any) -> None:
        self._link = link
        self._number = link.new_number()
        self._unsent = unsent
        link.call("quota", self._number, name, **options)

    async def __aenter__(self) -> Spend:
        link = self._link
        try:
            await link.perform(link.declare("enter_quota", link.scope(), self._number))
        except BaseException:  # the replica may have granted the permits just then
            link.notify("exit_quota", self._number, failed=True, is_unsent=True)
            raise
        return WorkerSpend(link, self._number)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None and is_outage(error):
            self._link.notify("spend", self._number, "_observe_outage", is_unserved=is_unserved(error))
        self._link.notify(
            "exit_quota", self._number, failed=error is not None, is_unsent=isinstance(error, self._unsent)
        )

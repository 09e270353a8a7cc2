"""A name with several IP addresses, in virtual time: which of them is reached."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from actonce.sim.loop import VirtualLoop
from actonce_transports import Reach, dialer
from actonce_transports.address import parse_address

PEER = parse_address("peer.example:7420")
SILENT, REFUSING, OPEN = "2001:db8::1", "192.0.2.1", "192.0.2.2"


class Net(VirtualLoop):
    """One address never answers, one refuses, one accepts."""

    async def create_connection(self, factory: object, host: str, port: int) -> Any:  # type: ignore[override]
        if host == SILENT:
            await asyncio.Event().wait()
        if host == REFUSING:
            raise ConnectionRefusedError(111, "refused")
        return host, None


@pytest.fixture
def reached(monkeypatch: pytest.MonkeyPatch) -> Callable[..., object]:
    """Connect to a name that resolves to these: which one that was."""

    def connect(*hosts: str) -> object:
        async def resolve(address: object) -> list[str]:
            return list(hosts)

        monkeypatch.setattr(dialer, "_resolve", resolve)
        with asyncio.Runner(loop_factory=Net) as runner:
            return runner.run(dialer.connect(PEER, asyncio.Protocol, within_s=3.0, anywhere=True))

    return connect


def test_an_address_that_does_not_answer_does_not_hide_the_next(reached: Callable[..., object]) -> None:
    """Such as that of IPv6, where only the way of IPv4 is open."""
    assert reached(SILENT, OPEN) == OPEN
    assert reached(SILENT, REFUSING, OPEN) == OPEN


@pytest.mark.parametrize("hosts", [(SILENT,), (SILENT, SILENT), (SILENT, REFUSING), (REFUSING, SILENT)])
def test_who_does_not_answer_has_not_refused(reached: Callable[..., object], hosts: tuple[str, ...]) -> None:
    with pytest.raises(dialer.Unreached) as caught:
        reached(*hosts)
    assert caught.value.reach is Reach.SILENT


def test_all_have_refused(reached: Callable[..., object]) -> None:
    with pytest.raises(dialer.Unreached, match="nobody listens") as caught:
        reached(REFUSING, REFUSING)
    assert caught.value.reach is Reach.REFUSED


def test_a_name_is_not_found_where_no_thread_can_be_started() -> None:
    """Nor can it on a virtual loop. Any other error would end whoever looks whether a peer is dead."""
    with asyncio.Runner(loop_factory=Net) as runner, pytest.raises(dialer.Unreached, match="thread") as caught:
        runner.run(dialer.connect(PEER, asyncio.Protocol, within_s=3.0, anywhere=True))
    assert caught.value.reach is Reach.SILENT

"""Contract tests that every sink must pass, including third-party sinks:

    class TestMine(SinkContract):
        @pytest.fixture
        def bench(self) -> Iterator[SinkBench]:
            yield MyBench()

A `SinkBench` runs a service and injects the faults that a test needs. A sink is held to what it declares: lookups are
tested if it has them, and repeated keys if it deduplicates. Only this module and the lock service contract import
pytest.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

import anyio
import pytest

from actonce.core.errors import GateClosed, SinkError, SinkRefused, SinkUnknown
from actonce.core.sink import Sink, Stamping, declared_lookup_lag_s, look_up
from actonce_crdt import Json, pack_value

__all__ = ["SinkBench", "SinkContract"]

SLACK_S = 5.0
KEYS = (
    *("reply/message-1/#1", "cron:digest:2026-11-21T07:00:00Z/#2", 'a "b" c\\d', " blank ", "ä/日本/🙂", "k%23#"),
    "x" * 400,
)
MADE_UP_KEY = "reply/message-1/#1/never-sent"


class SinkBench(Protocol):
    """A fresh local instance of the service behind a sink."""

    def body(self, number: int) -> Json:
        """Return a body that the service accepts, different for each number."""
        ...

    def run(self, test: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `test` in a fresh event loop, with the service running."""
        ...

    def sink(self, timeout_s: float = 10.0) -> Sink:
        """Return a new sink for the service, as another process would have, with this timeout."""
        ...

    def done(self) -> Sequence[tuple[str, Json]]:
        """Return (identifier, body) for every effect performed so far, duplicates included."""
        ...

    def hang(self) -> None:
        """Make the service accept requests and never answer them."""
        ...

    def stop(self) -> None:
        """Stop the service, so that connections fail."""
        ...


class SinkContract:
    """A test suite that finds false declarations in a sink.

    Subclass it as `Test...`, and give it a pytest fixture `bench` that returns a `SinkBench` for your service.
    """

    @pytest.fixture
    def bench(self) -> SinkBench:
        raise NotImplementedError("a subclass says what it tests")

    def test_it_declares_what_it_can(self, bench: SinkBench) -> None:
        async def test() -> None:
            sink = bench.sink()
            assert sink.publish_timeout_s > 0
            assert sink.dedupe_window_s >= 0
            assert sink.can_lookup in (True, False)
            lag_s = declared_lookup_lag_s(sink)
            assert lag_s is None or lag_s >= 0
            await sink.aclose()

        bench.run(test)

    def test_an_effect_is_done_once_and_its_receipt_can_be_stored(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench) as sink:
                gates: list[int] = []
                body = _stamped(sink, bench.body(0))
                receipt = await sink.publish(body, KEYS[0], 3, lambda: gates.append(len(bench.done())))
                pack_value(receipt)
                assert receipt is not None, "None is what a look-up says of an effect that was not done"
                assert len(bench.done()) == 1
                assert gates, "the gate was not asked"
                assert set(gates) == {0}, "the effect was done before the gate let it pass"

        bench.run(test)

    def test_nothing_is_done_behind_a_closed_gate(self, bench: SinkBench) -> None:
        async def test() -> None:
            def closed() -> None:
                raise GateClosed("superseded")

            async with _Using(bench) as sink:
                body = _stamped(sink, bench.body(0))
                with pytest.raises(GateClosed):
                    await sink.publish(body, KEYS[0], 3, closed)
                assert not bench.done()
                await sink.publish(body, KEYS[0], 3, _opened)
                assert len(bench.done()) == 1

        bench.run(test)

    def test_any_key_will_do(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench) as sink:
                for number, key in enumerate(KEYS):
                    body = _stamped(sink, bench.body(number))
                    receipt = await sink.publish(body, key, 3, _opened)
                    if sink.can_lookup:
                        assert await look_up(sink, key, body) == receipt, key
                assert len(bench.done()) == len(KEYS)

        bench.run(test)

    def test_whoever_comes_later_finds_what_was_done(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench) as first, _Using(bench) as second:
                if not first.can_lookup:
                    with pytest.raises(SinkUnknown):
                        await first.lookup(KEYS[0])
                    return
                body = _stamped(first, bench.body(0))
                assert await look_up(second, KEYS[0], body) is None
                receipt = await first.publish(body, KEYS[0], 3, _opened)
                assert await look_up(second, KEYS[0], body) == receipt
                assert await look_up(second, KEYS[1], body) is None

        bench.run(test)

    def test_the_lookup_passes_its_control(self, bench: SinkBench) -> None:
        """Actonce trusts a lookup only if it misses a made-up key, and finds the latest post among the others."""

        async def test() -> None:
            async with _Using(bench) as sink:
                if not sink.can_lookup:
                    return
                for number, key in enumerate(KEYS[:2]):
                    body = _stamped(sink, bench.body(number))
                    receipt = await sink.publish(body, key, 3, _opened)
                    # The body is that of a real post, so a sink that compares only bodies is found out.
                    assert await look_up(sink, MADE_UP_KEY, body) is None, "it has found a key that was never sent"
                    assert await look_up(sink, key, body) == receipt, "it has missed the latest post"

        bench.run(test)

    def test_a_repeated_key_is_refused_if_that_is_declared(self, bench: SinkBench) -> None:
        """This holds across sinks and for concurrent sends, and each sender gets the same receipt."""

        async def test() -> None:
            async with _Using(bench) as first, _Using(bench) as second:
                if not first.dedupe_window_s:
                    return
                body = _stamped(first, bench.body(0))
                receipts = list[Json]()

                async def publish(sink: Sink) -> None:
                    for _ in range(2):
                        try:
                            receipts.append(await sink.publish(body, KEYS[0], 3, _opened))
                        except SinkUnknown:  # the other one is at it
                            receipts.append(await sink.publish(body, KEYS[0], 3, _opened))

                async with anyio.create_task_group() as group:
                    for sink in (first, second):
                        group.start_soon(publish, sink)
                assert [receipt == receipts[0] for receipt in receipts] == [True] * 4
                assert len(bench.done()) == 1
                await second.publish(_stamped(first, bench.body(1)), KEYS[1], 3, _opened)
                assert len(bench.done()) == 2

        bench.run(test)

    def test_a_body_that_cannot_be_sent_is_refused_for_good(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench) as sink:
                with pytest.raises(SinkRefused) as caught:
                    await sink.publish(float("nan"), KEYS[0], 3, _opened)
                assert caught.value.permanent
                assert not bench.done()

        bench.run(test)

    def test_no_answer_is_no_refusal(self, bench: SinkBench) -> None:
        """A timeout raises SinkUnknown within the declared time."""

        async def test() -> None:
            async with _Using(bench, timeout_s=0.3) as sink:
                bench.hang()
                with anyio.fail_after(sink.publish_timeout_s + SLACK_S), pytest.raises(SinkUnknown):
                    await sink.publish(_stamped(sink, bench.body(0)), KEYS[0], 3, _opened)
                if sink.can_lookup:
                    with anyio.fail_after(sink.publish_timeout_s + SLACK_S), pytest.raises(SinkUnknown):
                        await look_up(sink, KEYS[0], _stamped(sink, bench.body(0)))

        bench.run(test)

    def test_where_nobody_is_nothing_was_done(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench, timeout_s=1.0) as sink:
                bench.stop()
                with pytest.raises(SinkError) as caught:
                    await sink.publish(_stamped(sink, bench.body(0)), KEYS[0], 3, _opened)
                assert isinstance(caught.value, SinkRefused), "nothing left, so nothing can have been done"
                assert not caught.value.permanent, "it may come back"

        bench.run(test)

    def test_a_publish_that_is_cancelled_leaves_the_sink_usable(self, bench: SinkBench) -> None:
        async def test() -> None:
            async with _Using(bench) as sink:
                with anyio.CancelScope() as scope:
                    await sink.publish(_stamped(sink, bench.body(0)), KEYS[0], 3, scope.cancel)
                await sink.publish(_stamped(sink, bench.body(1)), KEYS[1], 3, _opened)
                assert len(bench.done()) in (1, 2)

        bench.run(test)


class _Using:
    """Provides a sink and closes it twice at the end, which must be harmless."""

    def __init__(self, bench: SinkBench, timeout_s: float = 10.0) -> None:
        self._sink = bench.sink(timeout_s)

    async def __aenter__(self) -> Sink:
        return self._sink

    async def __aexit__(self, *error: object) -> None:
        await self._sink.aclose()
        await self._sink.aclose()


def _opened() -> None:
    """A gate that lets everything pass."""


def _stamped(sink: Sink, body: Json) -> Json:
    """As the outbox records it."""
    return sink.stamped(body, 1_700_000_000.0) if isinstance(sink, Stamping) else body

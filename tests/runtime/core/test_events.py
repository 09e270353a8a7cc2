"""Events are delivered at once and in order; a port has exactly one provider."""

import pytest

from actonce.core.events import Event, Port


def test_subscribers_run_in_order_before_emit_returns():
    calls = []
    event = Event()
    event.subscribe(lambda value: calls.append(("first", value)))
    event.subscribe(lambda value: calls.append(("second", value)))
    event.emit(7)
    assert calls == [("first", 7), ("second", 7)]


def test_an_error_reaches_the_emitter_and_skips_later_subscribers():
    calls = []
    event = Event()
    event.subscribe(lambda value: 1 / value)
    event.subscribe(calls.append)
    with pytest.raises(ZeroDivisionError):
        event.emit(0)
    assert calls == []


def test_a_port_has_exactly_one_provider():
    port = Port()
    with pytest.raises(RuntimeError, match="no provider"):
        port.get()
    port.register("first")
    with pytest.raises(RuntimeError, match="already has a provider"):
        port.register("second")
    assert port.get() == "first"

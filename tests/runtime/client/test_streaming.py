"""A client's stream, on scripted replicas that break off at the worst moments."""

import base64

import msgpack
import pytest
from tests.runtime.client.scripted import Scripted, always, reply

import actonce
from actonce.client.network import Fault

END = b'id: end\nevent: end\ndata: {"ok": true}\n\n'
RESET = b'id: b-0\nevent: reset\ndata: {"attempt": 2}\n\n'
VALUES = ["one", b"\xff", None]


def message(event_id, value):
    return b'id: %s\nevent: message\ndata: "%s"\n\n' % (event_id.encode(), base64.b64encode(msgpack.packb(value)))


def stream(*parts):
    return 200, {"content-type": "text/event-stream"}, parts


def after(offset):
    return b"".join(message(f"a-{number}", value) for number, value in enumerate(VALUES, 1) if number > offset) + END


def resume(request):
    return stream(b": keep-alive\n\n", after(int(request.headers.get("last-event-id", "a-0")[2:])))


@pytest.mark.parametrize("ending", [Fault.TIMED_OUT, Fault.CLOSED, None])
def test_a_stream_that_is_cut_at_any_byte_continues_elsewhere(ending):
    for cut in range(len(after(0))):
        network = Scripted(a=always(stream(after(0)[:cut], ending)), b=resume)
        assert list(network.client().stream("talk/k")) == VALUES
        assert (network.hosts(), network.open) == ("ab", 0)


def test_a_reset_separates_two_generations():
    network = Scripted(
        a=always(stream(message("a-1", "old"), message("a-2", "cut")[:-1])),
        b=always(stream(RESET, Fault.CLOSED)),
        c=always(stream(message("b-1", "new"), END)),
    )
    assert list(network.client().stream("talk/k")) == ["old", actonce.StreamReset(2), "new"]
    assert [sent.headers.get("last-event-id") for _, _, sent in network.sent] == [None, "a-1", "b-0"]


def test_lost_events_are_an_error_after_those_that_came():
    network = Scripted(a=always(stream(message("a-1", 1) + b'id: end\nevent: lost\ndata: {"error": "gone"}\n\n')))
    events = network.client().stream("talk/k")
    assert next(events) == 1
    with pytest.raises(actonce.StreamLost, match="gone"):
        next(events)
    assert (network.hosts(), network.open) == ("a", 0)


@pytest.mark.parametrize("parts", [(), (b"id: a-1\n",)])
def test_a_replica_that_only_ever_breaks_off_is_given_up(parts):
    network = Scripted(a=always(stream(*parts)))
    with pytest.raises(actonce.Unreachable):
        list(network.client().stream("talk/k"))
    assert len(network.sent) < 50


def named(name, *, owner):
    def answer(request):
        if request.method == "POST":
            return reply(202, {"task": "talk/k", "new": True}, actonce_replica=name, actonce_owner=owner)
        return 200, {"content-type": "text/event-stream", "actonce-replica": name}, [after(0)]

    return answer


def chat(client, turns):
    for _ in range(turns):
        assert list(client.submit("talk", None).stream()) == VALUES


@pytest.mark.parametrize(("owner", "hosts"), [("a", "aaaaaa"), ("c", "abacac"), ("unlisted", "abacaa"), ("", "aaaaaa")])
def test_a_client_finds_the_owner_among_its_addresses_and_submits_where_it_did(owner, hosts):
    network = Scripted(**{name: named(name, owner=owner) for name in "abc"})
    chat(network.client(), 3)
    assert network.hosts() == hosts


@pytest.mark.parametrize("was_up", [True, False])
def test_an_owner_that_does_not_answer_delays_one_stream(was_up):
    network = Scripted(a=named("a", owner="b"), b=named("b", owner="b"))
    client = network.client()
    chat(client, int(was_up))
    network.sent.clear()
    network.replicas["b"] = always(Fault.TIMED_OUT)
    for pause_s in (0, 30, 60):
        network.pass_time(pause_s)
        chat(client, 1)
    assert network.hosts() == ("abaaaaba" if was_up else "abaaaaa")


def test_a_reader_that_stops_closes_its_connection():
    network = Scripted(a=resume)
    events = network.client().stream("talk/k")
    next(events)
    events.close()
    assert network.open == 0

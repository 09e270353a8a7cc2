"""Which replica a client asks, when, and what it makes of the answers. All in virtual time."""

from itertools import pairwise
from urllib.parse import parse_qs, urlsplit

import pytest
from tests.runtime.client.scripted import Scripted, accept, always, body_of, in_turn, refusal, reply

import actonce
from actonce.client.network import Fault
from actonce.client.router import BREAKER_S_MAX

DOWN = always(Fault.NOT_CONNECTED)
FROZEN = always(Fault.TIMED_OUT)
UNKNOWN = refusal(404, "no task 'echo/k' is known here")
CANCELLED = reply(200, {"task": "echo/k", "state": "cancelled"})
DONE = reply(200, {"task": "echo/k", "ok": True, "result": 7})


def overloaded(seconds):
    body = {"error": "too many", "limit": "open_tasks", "retry_after_s": seconds}
    return reply(429, body, actonce_error="Overloaded", retry_after=str(seconds))


def pending(network):
    """Holds each long poll to its end."""

    def replica(message):
        network.time += float(parse_qs(urlsplit(message.target).query)["wait"][0])
        return refusal(404, "task 'echo/k' has no outcome yet")

    return replica


def lagging(network, *, ready, until=float("inf")):
    def replica(message):
        if message.target == "/readyz":
            return reply(200 if ready else 503, {"ready": ready})
        return UNKNOWN if network.time < until else CANCELLED

    return replica


@pytest.mark.parametrize("trouble", [*Fault, refusal(503, "not stored and replicated"), (502, {}, [b"Bad Gateway"])])
def test_a_submission_fails_over_with_one_key(trouble):
    network = Scripted(a=always(trouble), b=accept)
    client = network.client()
    handle = client.submit("echo", 1)
    [key] = {body_of(message)["key"] for _, _, message in network.sent}
    assert (handle.id, handle.new, network.hosts()) == (f"echo/{key}", True, "ab")
    assert network.time < 3
    assert client.submit("echo", 1).id != handle.id
    assert network.hosts() == "abb"


def test_a_generated_key_is_new_though_the_first_attempt_got_through():
    network = Scripted(a=always(Fault.CLOSED), b=always(reply(200, {"task": "echo/k", "new": False})))
    assert network.client().submit("echo", 1).new
    assert not network.client().submit("echo", 1, key="k").new


def test_a_slow_replica_gets_more_time():
    network = Scripted(a=lambda message: accept(message) if message.timeout_s > 7 else Fault.TIMED_OUT)
    assert network.client().submit("echo", 1, key="k").id == "echo/k"


def test_an_outage_is_retried_with_backoff_until_the_time_is_up():
    network = Scripted(a=DOWN, b=DOWN)
    with pytest.raises(actonce.Unreachable, match=r"nobody answers at a:1; nobody answers at b:1$"):
        network.client().submit("echo", 1)
    pauses = [later - earlier for earlier, later in pairwise(at for at, host, _ in network.sent if host == "a")]
    assert pauses[:4] == sorted(pauses[:4])
    assert 30 - BREAKER_S_MAX <= network.time <= 30
    assert len(network.sent) < 30


def test_an_open_breaker_fails_fast_and_closes_after_a_probe():
    network = Scripted(a=DOWN)
    client = network.client(timeout_s=0.5)
    for _ in range(50):
        with pytest.raises(actonce.Unreachable, match="nobody answers at a:1"):
            client.submit("echo", 1)
    assert len(network.sent) == 5
    network.replicas["a"] = accept
    network.pass_time(BREAKER_S_MAX)
    client.submit("echo", 1)
    client.submit("echo", 1)
    assert [message.target for _, _, message in network.sent[5:]] == ["/healthz", "/submit", "/submit"]


def test_an_interrupted_probe_does_not_keep_the_breaker_open():
    def interrupt(message):
        raise KeyboardInterrupt

    network = Scripted(a=DOWN)
    client = network.client()
    with pytest.raises(actonce.Unreachable):
        client.submit("echo", 1)
    network.replicas["a"] = interrupt
    with pytest.raises(KeyboardInterrupt):
        client.submit("echo", 1)
    network.replicas["a"] = accept
    assert client.submit("echo", 1).new


def test_an_unconfirmed_submission_names_its_key():
    network = Scripted(a=FROZEN)
    with pytest.raises(actonce.NotSettled, match="may yet be done") as raised:
        network.client().submit("echo", 1)
    assert f"key={body_of(network.sent[0][2])['key']!r}" in str(raised.value)
    assert network.time <= 32


def test_retry_after_is_obeyed():
    network = Scripted(a=in_turn(overloaded(7), reply(202, {"task": "echo/k", "new": True})))
    network.client().submit("echo", 1)
    assert [round(at) for at, _, _ in network.sent] == [0, 7]


def test_an_overload_that_outlasts_the_call_is_raised_at_once():
    network = Scripted(a=always(overloaded(60)), b=always(overloaded(60)))
    with pytest.raises(actonce.Overloaded) as raised:
        network.client().submit("echo", 1)
    assert (raised.value.limit, raised.value.retry_after_s, network.hosts()) == ("open_tasks", 60, "ab")
    assert network.time < 1


@pytest.mark.parametrize("answer", [overloaded(60), refusal(503, "echo takes no new tasks")])
def test_nothing_stored_is_not_promised_after_an_unanswered_attempt(answer):
    network = Scripted(a=in_turn(Fault.CLOSED, Fault.NOT_CONNECTED), b=always(answer))
    with pytest.raises(actonce.NotSettled, match="may yet be done: submit it again with key='k'"):
        network.client().submit("echo", 1, key="k")


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (refusal(401, "this mesh has a secret"), actonce.ConfigError),
        (refusal(403, "a replica without a secret answers programs on its own host only"), actonce.ConfigError),
        (refusal(400, "priority=2000: use an integer"), actonce.PayloadInvalid),
        (
            refusal(400, "the payload has 200,000 bytes; the limit is 131,072 bytes", "PayloadTooLarge"),
            actonce.PayloadTooLarge,
        ),
        ((413, {}, [b"a body has at most 1048576 bytes\n"]), actonce.PayloadTooLarge),
        (refusal(422, "key 'k' was used before", "KeyReused"), actonce.KeyReused),
        (refusal(503, "echo takes no new tasks", "Draining"), actonce.Draining),
        (refusal(400, "anything", "MemoryFull"), actonce.MemoryFull),
    ],
)
def test_what_cannot_succeed_is_sent_once(answer, error):
    network = Scripted(a=always(answer), b=accept)
    with pytest.raises(error):
        network.client().submit("echo", 1)
    assert network.hosts() == "a"


def test_an_unknown_kind_is_offered_to_each_replica_once():
    unknown = always(refusal(404, "agent 'kevin' has no handler for 'echo'; it has: none", "UnknownKind"))
    assert Scripted(a=unknown, b=accept).client().submit("echo", 1).new
    network = Scripted(a=unknown, b=DOWN, c=unknown)
    with pytest.raises(actonce.UnknownKind):
        network.client().submit("echo", 1)
    assert network.hosts() == "abc"


def test_a_follower_is_passed_over_and_a_member_is_waited_for():
    follower = always(refusal(409, "replica 'a' only follows, and takes nothing in", "NotAMember"))
    network = Scripted(a=follower, b=in_turn(Fault.NOT_CONNECTED, reply(202, {"task": "echo/k", "new": True})))
    assert network.client().submit("echo", 1).new
    assert network.hosts() == "abb"
    with pytest.raises(actonce.NotAMember):
        Scripted(a=follower).client().submit("echo", 1)


def test_an_unknown_task_is_asked_of_the_others():
    assert Scripted(a=always(UNKNOWN), b=always(CANCELLED)).client().cancel("echo/k") == "cancelled"


@pytest.mark.parametrize(("ready", "until"), [(True, 0.5), (False, 20.0)])
def test_a_lagging_replica_gets_time_to_learn_of_a_task(ready, until):
    network = Scripted(b=DOWN)
    network.replicas["a"] = lagging(network, ready=ready, until=until)
    assert network.client().cancel("echo/k") == "cancelled"


def test_an_acknowledged_task_is_waited_for_longer():
    network = Scripted(a=accept)
    handle = network.client().submit("echo", 1, key="k")
    network.replicas["a"] = lagging(network, ready=True, until=10.0)
    assert handle.cancel() == "cancelled"


def test_only_a_replica_that_has_caught_up_makes_a_task_unknown():
    network = Scripted(b=DOWN)
    network.replicas["a"] = lagging(network, ready=True)
    with pytest.raises(actonce.NoSuchTask):
        network.client().cancel("echo/k")
    assert network.time < 3
    assert network.client().explain("echo/k") is None
    network.replicas["a"] = lagging(network, ready=False)
    with pytest.raises(actonce.NotSettled, match="a:1 has not caught up"):
        network.client().explain("echo/k")


def test_a_long_poll_survives_a_frozen_replica():
    network = Scripted(a=FROZEN, b=always(DONE))
    assert network.client().result("echo/k", 5) == 7
    assert network.time < 3


def test_a_replica_that_never_sees_the_outcome_does_not_hide_it():
    network = Scripted(a=None, b=always(DONE))
    network.replicas["a"] = pending(network)
    assert network.client().result("echo/k") == 7


@pytest.mark.parametrize("timeout_s", [0, 0.3, 100])
def test_a_result_is_waited_for_as_long_as_asked(timeout_s):
    network = Scripted(a=DOWN)
    network.replicas["b"] = pending(network)
    with pytest.raises(TimeoutError, match=f"task 'echo/k' has no outcome after {timeout_s} s$"):
        network.client().result("echo/k", timeout_s)
    assert network.time == pytest.approx(timeout_s, abs=0.05)
    assert len(network.sent) < 30


def test_an_outage_ends_only_a_wait_without_a_limit_of_its_own():
    network = Scripted(a=DOWN)
    with pytest.raises(actonce.Unreachable):
        network.client().result("echo/k")
    with pytest.raises(TimeoutError, match="after 100 s: no replica answers"):
        network.client().result("echo/k", 100)
    back = network.time + 70
    network.replicas["a"] = lambda message: DONE if network.time > back else Fault.NOT_CONNECTED
    assert network.client().result("echo/k", 100) == 7


def test_a_crowded_replica_is_asked_until_it_has_the_outcome():
    network = Scripted(a=lambda message: DONE if network.time > 100 else refusal(503, "too many clients wait here"))
    assert network.client().result("echo/k") == 7


def test_another_service_is_not_taken_for_a_replica():
    network = Scripted(a=always(reply(200, {"hello": "world"})))
    with pytest.raises(actonce.Unreachable, match="a:1 is not a replica"):
        network.client().submit("echo", 1)

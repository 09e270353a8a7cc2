"""The JetStream sink, against a real server."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.agents import new_agent
from tests.nats_cluster import WAIT_S, NatsCluster
from tests.runtime.jetstream.streams import connected, stored
from tests.runtime.server.embedded import sees

from actonce import ConfigError, Failover, Replica, SinkRefused, SinkUnknown
from actonce.jetstream import JetStreamSink
from actonce.sinks.contract_suite import SinkContract


class Bench:
    def __init__(self, server):
        self.server = server
        self._sinks = []
        self.ask(lambda jetstream: jetstream.add_stream(name="out", subjects=["out.*"], max_msg_size=10_000))

    def ask(self, question):
        """In a thread, since `done` is called from inside the sink's loop."""

        async def ask():
            async with connected(self.server) as jetstream:
                return await question(jetstream)

        with ThreadPoolExecutor(1) as pool:
            return pool.submit(asyncio.run, ask()).result()

    def body(self, number):
        return {"chat": "c", "number": number}

    def run(self, test):
        asyncio.run(test())

    def sink(self, timeout_s=10.0, *, stream="out", subject="out.{chat}", **options):
        self._sinks.append(JetStreamSink(self.server.url(stream), subject=subject, timeout=timeout_s, **options))
        return self._sinks[-1]

    def messages(self):
        return self.ask(lambda jetstream: stored(jetstream, "out"))

    def done(self):
        return [(message.headers["Nats-Msg-Id"], json.loads(message.data)) for message in self.messages()]

    def hang(self):
        """The server takes the connection and freezes before the message."""
        for sink in self._sinks:

            async def connect_and_freeze(connect=sink._connected, sink=sink):
                sink.publish_timeout_s, timeout_s = 10.0, sink.publish_timeout_s
                client = await connect()
                sink.publish_timeout_s = timeout_s
                self.server.freeze()
                return client

            sink._connected = connect_and_freeze

    def stop(self):
        self.server.kill()


@pytest.fixture
def bench(tmp_path):
    with NatsCluster(tmp_path, jetstream=True, config="max_payload: 20000") as server:
        yield Bench(server)


@pytest.mark.slow
class TestContract(SinkContract):
    @pytest.fixture
    def bench(self, bench):
        return bench


def post(sink, body, key="k", gate=lambda: None):
    async def once():
        try:
            return await sink.publish(body, key, 1, gate)
        finally:
            await sink.aclose()

    return asyncio.run(once())


def test_a_field_is_one_token_whatever_it_holds(bench):
    assert post(bench.sink(), {"chat": "a.b *>\u00e4"}) == {"stream": "out", "sequence": 1}
    post(bench.sink(subject="out.raw"), b"\xff")
    assert [(message.subject, message.data) for message in bench.messages()] == [
        ("out.a%2Eb%20%2A%3E%C3%A4", b'{"chat":"a.b *>\\u00e4"}'),
        ("out.raw", b"\xff"),
    ]


def test_refusals(bench):
    for options, body, reason, permanent in [
        ({}, {"room": 1}, "needs the field 'chat'", True),
        ({}, {"chat": "c", "text": "x" * 15_000}, "exceeds maximum", True),
        ({}, {"chat": "c", "text": "x" * 19_970}, "max_payload", True),
        ({"stream": "missing"}, {"chat": "c"}, "no stream 'missing'", False),
        ({"subject": "elsewhere"}, {"chat": "c"}, "no stream takes", False),
        ({"dedupe_window": "1h"}, {"chat": "c"}, "drops duplicates for 120 s", False),
    ]:
        with pytest.raises(SinkRefused, match=reason) as caught:
            post(bench.sink(**options), body)
        assert caught.value.permanent == permanent, reason
    assert not bench.done()


@pytest.mark.parametrize("config", [{"retention": "workqueue"}, {"retention": "interest"}, {"storage": "memory"}])
def test_a_stream_that_forgets_at_a_restart_has_no_window(bench, config):
    bench.ask(lambda jetstream: jetstream.add_stream(name="jobs", **config))
    sink = bench.sink(stream="jobs", subject="jobs")
    failover = Failover(sink, one_store=True)
    with pytest.raises(SinkRefused, match="forgets duplicates") as caught:
        post(sink, {})
    assert not caught.value.permanent
    assert sink.dedupe_window_s == failover.dedupe_window_s == 0
    assert post(sink, {})["sequence"] == 1
    assert post(bench.sink(stream="jobs", subject="jobs", dedupe_window=0), {}, key="other")["sequence"] == 2


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_work_queue_gets_new_posts_but_none_in_doubt(bench, tmp_path):
    """The doubt is there before the sink has seen the stream, as after a takeover."""
    bench.ask(lambda jetstream: jetstream.add_stream(name="jobs", retention="workqueue"))
    sink = bench.sink(1.0, stream="jobs", subject="jobs")

    async def lose_the_answer(body, key, fence, gate):
        del sink.publish
        gate()
        raise SinkUnknown("no answer")

    sink.publish = lose_the_answer
    agent = new_agent("bot")
    agent.sink("jobs", sink)

    @agent.task("send")
    async def send(ctx, text):
        await ctx.post("jobs", text)

    async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
        paused = await replica.submit("send", "in doubt")
        await sees(replica, lambda engine: bool(engine.doubts.of(paused.id)))
        await (await replica.submit("send", "new")).result(WAIT_S)
    messages = bench.ask(lambda jetstream: stored(jetstream, "jobs", at_least=1))
    assert [message.data for message in messages] == [b'"new"']


def test_the_message_leaves_in_the_turn_of_the_gate(bench):
    """A handler that blocks the loop right after the gate must not delay the message until the claim is stale."""
    seen = []

    def block_the_loop():
        seen.extend(bench.ask(lambda jetstream: stored(jetstream, "out", at_least=1)))

    post(bench.sink(), {"chat": "c"}, gate=lambda: asyncio.get_running_loop().call_soon(block_the_loop))
    assert len(seen) == 1


@pytest.mark.parametrize("subject", ["", "a b", "a.*", "a..b", "a.{", None])
def test_an_invalid_subject(subject):
    with pytest.raises(ConfigError, match="subject="):
        JetStreamSink("nats://127.0.0.1/out", subject=subject)

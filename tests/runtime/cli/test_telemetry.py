"""Traces and logs of `actonce run`: real processes, a kill, and a local OTLP receiver."""

import json
import signal
import subprocess
import sys
import threading

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider
from tests.agents import new_agent
from tests.processes import SOURCES, await_voters, replica_of
from tests.scripted_server import Response, ScriptedServer

from actonce import Replica, SyncClient
from actonce.cli.telemetry import exporter_names, exporting_spans

WAIT_S = 120
AGENT = """
import asyncio, logging, os
from opentelemetry import trace
from actonce import Agent, HttpSink
agent = Agent("kevin")
agent.sink("room", HttpSink(os.environ["ROOM"]))
tracer = trace.get_tracer("bot")

def think():
    with tracer.start_as_current_span("model"):
        return os.getpid()

@agent.task("reply")
def reply(ctx, payload):
    if ctx.step("think", think) == os.getpid():
        ctx.from_thread(asyncio.Event().wait)
    logging.getLogger("bot").info("took over")
    ctx.post("room", payload)
"""
WITHOUT = """
import asyncio, sys
from actonce import Agent, Replica
from actonce.cli.telemetry import exporting_spans
agent = Agent("kevin")

@agent.task("reply")
async def reply(ctx, payload):
    await ctx.step("think", int)

async def main():
    async with Replica(agent, name="a", data="data", listen="127.0.0.1:0", new=True) as replica:
        await (await replica.submit("reply", None)).result(100)

with exporting_spans(agent="kevin", replica="a"):
    asyncio.run(main())
print([name for name in sys.modules if name.startswith("opentelemetry")])
"""


class Receiver(ScriptedServer):
    """Takes OTLP at /v1/traces, and posts anywhere else."""

    def __init__(self):
        super().__init__(self._receive, concurrent=True)
        self.spans = []
        self.services = set()
        self.traceparents = []
        self.changed = threading.Condition()

    def named(self, name):
        return [span for span in self.spans if span.name == name]

    def wait_for(self, name):
        with self.changed:
            return self.changed.wait_for(lambda: self.named(name), WAIT_S)[0]

    def _receive(self, request):
        with self.changed:
            if request.path != "/v1/traces":
                self.traceparents.append(request.headers["traceparent"])
            else:
                for batch in ExportTraceServiceRequest.FromString(request.body).resource_spans:
                    self.services.add(attribute(batch.resource, "service.name"))
                    self.spans += [span for scope in batch.scope_spans for span in scope.spans]
            self.changed.notify_all()
        return Response(headers={"content-length": 0})


@pytest.fixture
def receiver():
    with Receiver() as server:
        yield server


def attribute(holder, name):
    return next(one.value.string_value for one in holder.attributes if one.key == name)


@pytest.mark.slow
def test_the_trace_of_a_client_survives_a_kill(receiver, tmp_path, monkeypatch):
    (tmp_path / "bot.py").write_text(AGENT)
    monkeypatch.setenv("ROOM", f"{receiver.url}/posts")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", receiver.url)
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
    with replica_of(tmp_path, "a", "--new", "--log-level", "info") as a:
        addresses = [a.event("listening")["address"]]
        with (
            replica_of(tmp_path, "b", "--join", addresses[0], "--log-level", "info") as b,
            replica_of(tmp_path, "c", "--join", addresses[0], "--witness") as witness,
        ):
            addresses.append(b.settled())
            await_voters(3, {a: addresses[0], b: addresses[1], witness: witness.settled()})
            with SyncClient(addresses, timeout_s=WAIT_S) as client:
                with TracerProvider().get_tracer("caller").start_as_current_span("request") as request:
                    handle = client.submit("reply", "hello", key="k")
                owner = attribute(receiver.wait_for("step think"), "actonce.replica")
                victim, survivor = (a, b) if owner == "a" else (b, a)
                victim.kill()
                handle.result(WAIT_S)
            survivor.signal(signal.SIGTERM)
            status, out, err = survivor.ended()
    trace_id = f"{request.get_span_context().trace_id:032x}"
    assert status == 0
    assert receiver.services == {"kevin"}
    assert {span.trace_id.hex() for span in receiver.spans} == {trace_id}
    steps = [attribute(span, "actonce.outcome") for span in receiver.named("step think")]
    assert (steps[0], steps[-1]) == ("ok", "replayed")
    assert receiver.wait_for("model").parent_span_id == receiver.wait_for("step think").span_id
    attempt = next(span for span in receiver.named("attempt reply") if attribute(span, "actonce.outcome") == "ok")
    post = receiver.wait_for("post room")
    assert int.from_bytes(attempt.parent_span_id) == request.get_span_context().span_id
    assert post.parent_span_id == attempt.span_id
    assert [header[:-3] for header in receiver.traceparents] == [f"00-{trace_id}-{post.span_id.hex()}"]

    name = attribute(attempt, "actonce.replica")
    logs = [json.loads(line) for line in err.splitlines()]
    assert {line["replica"] for line in logs} == {name}
    (own,) = [line for line in logs if line["logger"] == "bot"]
    assert (own["task"], own["trace_id"], own["span_id"]) == ("reply/k", trace_id, attempt.span_id.hex())
    assert json.loads(out.splitlines()[-1]) == {"event": "left", "replica": name}


@pytest.mark.anyio
async def test_an_embedded_replica_stores_the_current_span(tmp_path):
    agent = new_agent("kevin")

    @agent.task("reply")
    async def reply(ctx, payload):
        pass

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        with TracerProvider().get_tracer("caller").start_as_current_span("request") as request:
            await replica.submit("reply", None, key="k")
        assert f"{request.get_span_context().trace_id:032x}" in str((await replica.explain("reply/k"))["story"])


@pytest.mark.slow
def test_opentelemetry_is_not_imported_unless_it_is_used(tmp_path):
    environment = {"PYTHONPATH": ":".join(SOURCES)}
    command = [sys.executable, "-c", WITHOUT]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=WAIT_S)
    assert done.stdout == "[]\n", done.stderr


@pytest.mark.parametrize(
    ("variables", "names"),
    [
        ({}, []),
        ({"EXPORTER_OTLP_ENDPOINT": ""}, []),
        ({"EXPORTER_OTLP_TRACES_ENDPOINT": "x"}, ["otlp_proto_http"]),
        ({"TRACES_EXPORTER": "otlp, console", "EXPORTER_OTLP_PROTOCOL": "grpc"}, ["otlp_proto_grpc", "console"]),
        ({"EXPORTER_OTLP_ENDPOINT": "x", "TRACES_EXPORTER": "none"}, []),
        ({"EXPORTER_OTLP_ENDPOINT": "x", "SDK_DISABLED": "TRUE"}, []),
    ],
)
def test_the_standard_variables_choose_the_exporters(variables, names):
    assert exporter_names({f"OTEL_{name}": value for name, value in variables.items()}) == names


def test_an_unknown_exporter_is_reported_and_stops_nothing(monkeypatch, caplog):
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "pigeon")
    with exporting_spans(agent="kevin", replica="a"):
        assert "no exporter 'pigeon' is installed" in caplog.text


@pytest.mark.parametrize(("value", "warns"), [("tracecontext", False), ("tracecontext,baggage", True), ("b3", True)])
def test_a_propagator_that_tasks_do_not_use_is_reported(monkeypatch, caplog, value, warns):
    monkeypatch.setenv("OTEL_PROPAGATORS", value)
    with exporting_spans(agent="kevin", replica="a"):
        assert ("OTEL_PROPAGATORS" in caplog.text) == warns

"""The spans of tasks in the simulator, recorded by OpenTelemetry's SDK."""

import json

import anyio
import pytest
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON, ParentBased, TraceIdRatioBased
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.telemetry.metered import Room

from actonce import LAN
from actonce.core.trace_context import current_trace_headers
from actonce.facade.commands import Commands
from actonce.features.telemetry.service import Telemetry
from actonce.server.http.api import HttpApi
from actonce.server.otel_tracer import OtelTracer
from actonce_transports import HttpRequest

TRACE = 0x4BF92F3577B34DA6A3CE929D0E0E4736
CALLER = 0x00F067AA0BA902B7
TRACEPARENT = f"00-{TRACE:032x}-{CALLER:016x}-01"
SECRET = "hunter2"


class Traced(Lab):
    def __init__(self, names="a", *, sampler=ALWAYS_ON, is_on=True, **options):
        self.exporter = InMemorySpanExporter()
        self.provider = TracerProvider(sampler=ParentBased(sampler), shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.is_on = is_on
        self.passed_on = []
        super().__init__(self.make_agent(), names, **options)

    def make_agent(self):
        agent = new_agent("kevin")
        agent.sink("room", Room())
        agent.webhook("events", kind="child", id_header="webhook-id")
        own = self.provider.get_tracer("own")

        def think():
            with own.start_as_current_span("model"):
                return SECRET

        @agent.task("long", retries=1)
        async def long(ctx, payload):
            await ctx.step("think", think)
            await ctx.post("room", SECRET)
            if ctx.attempt == 1:
                raise ValueError(SECRET)
            await ctx.sleep(LAN.unload_after_s + 2)
            await ctx.gather(await ctx.spawn("child", SECRET))

        @agent.task("slow")
        async def slow(ctx, payload):
            await ctx.step("think", think)
            await anyio.sleep(5)

        @agent.task("sync")
        def sync(ctx, payload):
            ctx.step("think", think)

        agent.task("chat", conversation=lambda payload: "ada")(sync)

        @agent.task("parent")
        async def parent(ctx, payload):
            await ctx.gather(await ctx.spawn("child", None))

        @agent.task("child")
        async def child(ctx, payload):
            self.passed_on.append(current_trace_headers())

        return agent

    def start(self, name, *, new=False):
        engine = super().start(name, new=new)
        if self.is_on:
            Commands(engine).trace_with(lambda: OtelTracer(self.provider))
        return engine

    async def post(self, path, body, **headers):
        headers = {"host": "127.0.0.1:7420", "content-type": "application/json", **headers}
        return await HttpApi(self.engine("a"))(HttpRequest("POST", path, {}, headers, json.dumps(body).encode(), True))

    async def submit_with(self, kind, **headers):
        return (await self.post("/submit", {"kind": kind, "key": "k", "payload": SECRET}, **headers)).status

    async def finish(self):
        assert await self.until(lambda: not any(engine.claims.open for engine in self.live()), 600)
        await self.lapse(0.1)
        return self.exporter.get_finished_spans()


def named(spans, name):
    return [span for span in spans if span.name == name]


def outcomes(spans, name):
    return [span.attributes["actonce.outcome"] for span in named(spans, name)]


def parent_of(spans, span):
    return next(one.name for one in spans if one.context.span_id == span.parent.span_id)


def test_one_trace_across_a_retry_a_wait_and_a_child():
    async def scenario():
        lab = Traced()
        await lab.form()
        assert await lab.submit_with("long", traceparent=TRACEPARENT, tracestate="vendor=1") == 202
        assert await lab.submit_with("long", traceparent=TRACEPARENT.replace("4bf9", "ffff")) == 200
        spans = await lab.finish()
        assert {span.context.trace_id for span in spans} == {TRACE}
        assert outcomes(spans, "attempt long") == ["failed", "suspended", "ok"]
        assert {span.parent.span_id for span in named(spans, "attempt long")} == {CALLER}
        assert [span.attributes.get("error.type") for span in named(spans, "attempt long")] == [
            "ValueError",
            None,
            None,
        ]
        assert outcomes(spans, "step think") == ["ok", "replayed", "replayed"]
        assert [span.attributes["actonce.replayed"] for span in named(spans, "post room")] == [False, True, True]
        assert [parent_of(spans, span) for span in named(spans, "model")] == ["step think"]
        (child,) = named(spans, "attempt child")
        assert parent_of(spans, child) == "attempt long"
        assert lab.passed_on == [
            {"traceparent": f"00-{TRACE:032x}-{child.context.span_id:016x}-01", "tracestate": "vendor=1"}
        ]
        assert not any(SECRET in span.to_json() for span in spans)

    run(scenario)


@pytest.mark.parametrize("traceparent", [TRACEPARENT, "00-nonsense"])
def test_a_takeover_stays_in_the_trace(traceparent):
    async def scenario():
        lab = Traced("ab")
        await lab.form()
        assert await lab.submit_with("slow", traceparent=traceparent) == 202
        await lab.lapse(1)
        owner = lab.state("slow/k").claim.claimant[0]
        is_stored = traceparent == TRACEPARENT
        assert (lab.state("slow/k").trace is not None) == is_stored
        lab.kill(owner)
        spans = await lab.finish()
        first, second = named(spans, "step think")
        assert first.attributes["actonce.replica"] == owner != second.attributes["actonce.replica"]
        assert outcomes(spans, "step think") == ["ok", "replayed"]
        (trace_id,) = {span.context.trace_id for span in spans}
        assert (trace_id == TRACE) == is_stored
        if not is_stored:
            (root,) = named(spans, "task slow")
            assert root.parent is None
            assert parent_of(spans, named(spans, "attempt slow")[-1]) == "task slow"

    run(scenario)


def test_ids_that_depend_on_the_replica_are_caught(bug_patch):
    derive = Telemetry._derived_context
    bug_patch.setattr(Telemetry, "_derived_context", lambda self, task: derive(self, task + self.replica))
    with pytest.raises(ValueError, match="too many values"):
        test_a_takeover_stays_in_the_trace("")


def test_a_sync_handler_nests_its_spans():
    async def scenario():
        lab = Traced()
        await lab.form()
        lab.put("sync")
        spans = await lab.finish()
        assert [(span.name, parent_of(spans, span)) for span in spans if span.parent] == [
            ("model", "step think"),
            ("step think", "attempt sync"),
            ("attempt sync", "task sync"),
        ]

    run(scenario)


@pytest.mark.parametrize("hook", ["on_start", "on_end"])
def test_a_span_processor_that_raises_fails_no_task(hook, caplog):
    async def scenario():
        lab = Traced()
        lab.provider.add_span_processor(type("Broken", (SpanProcessor,), {hook: lambda *_, **__: 1 / 0})())
        await lab.form()
        assert await lab.outcome("parent") == (True, None)
        assert lab.state("parent/k").attempt == 0
        await lab.finish()

    run(scenario)
    assert "ZeroDivisionError" in caplog.text


def test_a_webhook_joins_the_trace_of_its_sender():
    async def scenario():
        lab = Traced()
        await lab.form()
        assert (await lab.post("/hook/events", {}, traceparent=TRACEPARENT, **{"webhook-id": "1"})).status == 202
        (span,) = await lab.finish()
        assert (span.context.trace_id, span.parent.span_id) == (TRACE, CALLER)

    run(scenario)


def test_a_trace_is_sampled_whole_or_not_at_all():
    async def scenario():
        lab = Traced(sampler=TraceIdRatioBased(0.5))
        await lab.form()
        await lab.submit_with("child", traceparent=TRACEPARENT[:-1] + "0")
        assert not await lab.finish()
        for number in range(20):
            lab.put("parent", key=str(number))
        traces = {}
        for span in await lab.finish():
            traces.setdefault(span.context.trace_id, set()).add(span.name)
        assert 0 < len(traces) < 20
        assert all(names == {"task parent", "attempt parent", "attempt child"} for names in traces.values())

    run(scenario)


def test_a_replica_without_a_tracer_passes_the_context_on_and_invents_none():
    async def scenario():
        lab = Traced(is_on=False)
        await lab.form()
        await lab.submit_with("parent", traceparent=TRACEPARENT)
        await lab.finish()
        lab.put("parent", key="untraced")
        assert not await lab.finish()
        assert lab.passed_on == [{"traceparent": TRACEPARENT}, {}]

    run(scenario)


def test_an_attempt_has_the_conventional_attributes():
    async def scenario():
        lab = Traced()
        await lab.form()
        await lab.submit_with("chat")
        (span,) = named(await lab.finish(), "attempt chat")
        names = ("gen_ai.agent.name", "messaging.destination.name", "messaging.message.id")
        assert [span.attributes[name] for name in names] == ["kevin", "chat", "chat/k"]

    run(scenario)

"""The tracer of a real replica, on OpenTelemetry's API. Only `server/tracing.py` imports this, once it is in use."""

from __future__ import annotations

import copy
import logging
import time  # noqa: TID251 - spans are timed by the real clock
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from opentelemetry import context as otel_context
from opentelemetry import trace

from actonce.core.trace_context import Attributes, TraceContext, Tracer

log = logging.getLogger("actonce")

NOT_RECORDED = "a span was not recorded, because a sampler or a span processor raised"
"""Earlier SDKs let their errors through, and they must not fail a task."""
SCOPE = "actonce"
NANOSECONDS = 1_000_000_000


def global_tracer() -> Tracer | None:
    """A tracer of the program's provider; None until it has set one."""
    provider = trace.get_tracer_provider()
    if isinstance(provider, trace.ProxyTracerProvider | trace.NoOpTracerProvider):
        return None
    return OtelTracer(provider)


def as_current_span(context: TraceContext) -> AbstractContextManager[object]:
    """Make a remote span the parent of those that begin in the block."""
    return trace.use_span(_stand_in(context), record_exception=False, set_status_on_exception=False)


class OtelTracer:
    """`Tracer` on one provider."""

    def __init__(self, provider: trace.TracerProvider) -> None:
        self._tracer = provider.get_tracer(SCOPE)

    def begin(self, name: str, attributes: Attributes, *, parent: TraceContext, is_nested: bool) -> OtelSpan:
        """As in `Tracer`."""
        above = otel_context.get_current() if is_nested else otel_context.Context()
        if trace.get_current_span(above).get_span_context().trace_id != parent.trace_id:
            above = trace.set_span_in_context(_stand_in(parent), above)
        kind = trace.SpanKind.INTERNAL if is_nested else trace.SpanKind.CONSUMER
        span = trace.get_current_span(above)
        try:
            span = self._tracer.start_span(name, context=above, kind=kind, attributes=attributes)
        except Exception:
            log.exception(NOT_RECORDED)
            span = trace.NonRecordingSpan(span.get_span_context())
        return OtelSpan(span, parent=parent, token=otel_context.attach(trace.set_span_in_context(span, above)))

    def is_sampled(self, name: str, trace_id: int) -> bool:
        """As in `Tracer`. The API has no sampler, so this asks that of the SDK if it finds one."""
        sampler = getattr(self._tracer, "sampler", None)
        if sampler is None:
            return True
        try:
            return bool(sampler.should_sample(otel_context.Context(), trace_id, name).decision.is_sampled())
        except Exception:
            log.exception(NOT_RECORDED)
            return False

    def record_root(
        self, name: str, attributes: Attributes, *, context: TraceContext, start_s: float, error_type: str
    ) -> None:
        """As in `Tracer`. Only the SDK's own tracer lets us choose the ids; with another, the trace has no root."""
        if not hasattr(self._tracer, "id_generator"):
            return
        tracer: Any = copy.copy(self._tracer)
        tracer.id_generator = _FixedIds(context)
        start_ns = min(int(start_s * NANOSECONDS), time.time_ns())
        try:
            span = tracer.start_span(name, context=otel_context.Context(), attributes=attributes, start_time=start_ns)
        except Exception:
            log.exception(NOT_RECORDED)
        else:
            _end(span, error_type)


class OtelSpan:
    """`Span` of an `OtelTracer`."""

    def __init__(self, span: trace.Span, *, parent: TraceContext, token: Any) -> None:
        self._span = span
        self._parent = parent
        self._token = token

    @property
    def context(self) -> TraceContext:
        """As in `Span`."""
        found = self._span.get_span_context()
        if not found.is_valid:  # the SDK is disabled
            return self._parent
        return TraceContext(
            trace_id=found.trace_id, span_id=found.span_id, flags=int(found.trace_flags), state=self._parent.state
        )

    def end(self, attributes: Attributes, *, error_type: str) -> None:
        """As in `Span`."""
        otel_context.detach(self._token)
        self._span.set_attributes(attributes)
        _end(self._span, error_type)


@dataclass(frozen=True, slots=True)
class _FixedIds:
    """An `IdGenerator` of the SDK, for one span."""

    context: TraceContext

    def generate_trace_id(self) -> int:
        return self.context.trace_id

    def generate_span_id(self) -> int:
        return self.context.span_id

    def is_trace_id_random(self) -> bool:
        return False


def _stand_in(context: TraceContext) -> trace.Span:
    return trace.NonRecordingSpan(
        trace.SpanContext(
            trace_id=context.trace_id,
            span_id=context.span_id,
            is_remote=True,
            trace_flags=trace.TraceFlags(context.flags),
            trace_state=trace.TraceState.from_header([context.state]) if context.state else None,
        )
    )


def _end(span: trace.Span, error_type: str) -> None:
    if error_type:
        span.set_attribute("error.type", error_type)
        span.set_status(trace.StatusCode.ERROR)
    try:
        span.end()
    except Exception:
        log.exception(NOT_RECORDED)

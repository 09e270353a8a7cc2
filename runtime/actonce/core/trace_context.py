"""W3C trace context (https://www.w3.org/TR/trace-context/), and what a replica needs of a tracer.

OpenTelemetry is never imported here: it is used only if the program has imported it.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Protocol, TypeAlias

OTEL_API = "opentelemetry.trace"
SAMPLED = 0x01
KNOWN_FLAGS = 0x03
"""`SAMPLED`, and the flag of a random trace id. Others must not be passed on."""
STATE_CHARS_MAX = 512
STATE_ENTRIES_MAX = 32
LONG_ENTRY_CHARS = 128

Attributes: TypeAlias = Mapping[str, str | int | bool]

_TRACEPARENT = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?")


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceContext:
    """Names a span, so that others can become its children."""

    trace_id: int
    span_id: int
    flags: int = SAMPLED
    state: str = ""

    @property
    def traceparent(self) -> str:
        """The value of the header."""
        return f"00-{self.trace_id:032x}-{self.span_id:016x}-{self.flags:02x}"


class Span(Protocol):
    """A span that is the current one until it ends."""

    @property
    def context(self) -> TraceContext: ...

    def end(self, attributes: Attributes, *, error_type: str) -> None:
        """Call it in the task or thread that began the span. An `error_type` marks it as failed."""
        ...


class Tracer(Protocol):
    """Records spans. Any thread but the engine's, since an exporter may block."""

    def begin(self, name: str, attributes: Attributes, *, parent: TraceContext, is_nested: bool) -> Span:
        """Begin a span. If `is_nested`, a current span of the same trace takes the place of `parent`."""
        ...

    def is_sampled(self, name: str, trace_id: int) -> bool:
        """Whether a trace that begins with this span is recorded."""
        ...

    def record_root(
        self, name: str, attributes: Attributes, *, context: TraceContext, start_s: float, error_type: str
    ) -> None:
        """Record a root span with the ids of `context`, from unix time `start_s` until now."""
        ...


inherited: ContextVar[TraceContext | None] = ContextVar("actonce_trace", default=None)
"""Inside a handler, the context of its task. It is passed on even by a replica that records no spans."""


def parse_trace_context(traceparent: str | None, tracestate: str | None = None) -> TraceContext | None:
    """None if `traceparent` is missing or malformed. A `tracestate` that no header could carry is dropped."""
    found = _TRACEPARENT.fullmatch(traceparent.strip(" \t")) if traceparent else None
    if found is None:
        return None
    version, trace_id, span_id, flags, rest = found.groups()
    if version == "ff" or (version == "00" and rest) or not int(trace_id, 16) or not int(span_id, 16):
        return None
    return TraceContext(
        trace_id=int(trace_id, 16),
        span_id=int(span_id, 16),
        flags=int(flags, 16) & KNOWN_FLAGS,
        state=_checked_state(tracestate or ""),
    )


def _checked_state(state: str) -> str:
    """One that is too long loses whole entries: the long ones first, and then from the end."""
    state = state.replace("\t", " ")
    if not state.isascii() or not state.isprintable():
        return ""
    entries = [entry.strip() for entry in state.split(",") if entry.strip()][:STATE_ENTRIES_MAX]
    while len(",".join(entries)) > STATE_CHARS_MAX:
        long = [index for index, entry in enumerate(entries) if len(entry) > LONG_ENTRY_CHARS]
        del entries[max(long, default=-1)]
    return ",".join(entries)


def read_trace_headers(headers: Mapping[str, str]) -> TraceContext | None:
    """The context of a request whose header names are in lower case."""
    return parse_trace_context(headers.get("traceparent"), headers.get("tracestate"))


def current_trace_context() -> TraceContext | None:
    """That of OpenTelemetry's current span, or else that of the task whose handler runs here."""
    get_current_span = getattr(sys.modules.get(OTEL_API), "get_current_span", None)
    if get_current_span is None or not (found := get_current_span().get_span_context()).is_valid:
        return inherited.get()
    return TraceContext(
        trace_id=found.trace_id,
        span_id=found.span_id,
        flags=found.trace_flags & KNOWN_FLAGS,
        state=_checked_state(found.trace_state.to_header()),
    )


def current_trace_headers() -> dict[str, str]:
    """The headers that pass the current context on; none without one."""
    context = current_trace_context()
    if context is None:
        return {}
    return {"traceparent": context.traceparent, **({"tracestate": context.state} if context.state else {})}

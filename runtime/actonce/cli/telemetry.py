"""The logs and the export of spans of `actonce run`."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib.metadata import entry_points
from typing import Any

import click

from actonce.core.extras import needs_extra
from actonce.core.logs import JsonLogFormatter
from actonce.server.tracing import find_tracer

log = logging.getLogger("actonce")


ENDPOINT_VARIABLES = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
PROTOCOL_VARIABLES = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
OTLP_EXPORTERS = {"http/protobuf": "otlp_proto_http", "grpc": "otlp_proto_grpc"}
"""Protocol -> the entry point of its exporter."""


def log_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--log-format` and `--log-level`."""
    log_format = click.option(
        "--log-format",
        type=click.Choice(["text", "json"]),
        help="Format of the log on stderr, the agent's own included. JSON lines name their replica, task and trace.  "
        "[default: json with --json, else text]",
    )
    log_level = click.option(
        "--log-level",
        type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
        help="Lowest level that is logged.  [default: warning]",
    )
    return log_format(log_level(command))


def set_up_logging(
    text_handler: logging.Handler, *, replica: str, log_format: str | None, log_level: str | None, as_json: bool
) -> None:
    """Configure the root logger. What the agent's module has configured stays, unless an option overrides it."""
    handler = text_handler
    if log_format == "json" or (log_format is None and as_json):
        handler = logging.StreamHandler()
        handler.setFormatter(JsonLogFormatter(replica=replica))
    if log_format is not None:
        logging.basicConfig(handlers=[handler], force=True)
    else:
        logging.basicConfig(level=logging.WARNING, handlers=[handler])
    if log_level is not None:
        logging.root.setLevel(log_level.upper())


@contextmanager
def exporting_spans(*, agent: str, replica: str) -> Iterator[None]:
    """Export spans as the `OTEL_*` variables say, unless the agent's module has set a tracer provider.

    A mistake in them is logged and stops nothing, because a platform may set them for every process.
    """
    propagators = os.environ.get("OTEL_PROPAGATORS", "").strip()
    if propagators.lower() not in ("", "tracecontext"):
        log.warning("OTEL_PROPAGATORS=%s: tasks always carry traceparent and tracestate, and nothing else", propagators)
    provider = None
    try:
        names = exporter_names(os.environ)
        if names and find_tracer() is None:
            provider = _install_provider(names, agent=agent, replica=replica)
    except Exception as error:
        log.warning("OTEL_* variables ask for traces, but none are exported: %s", error)
    try:
        yield
    finally:
        if provider is not None:
            provider.shutdown()


def exporter_names(variables: Mapping[str, str]) -> list[str]:
    """The entry points of the span exporters that these variables ask for.

    Raises:
        ValueError: the protocol is unknown.
    """
    if variables.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return []
    default = "otlp" if any(map(variables.get, ENDPOINT_VARIABLES)) else "none"
    names = [name.strip().lower() for name in (variables.get("OTEL_TRACES_EXPORTER") or default).split(",")]
    protocol = next(filter(None, map(variables.get, PROTOCOL_VARIABLES)), "http/protobuf").strip().lower()
    if "otlp" in names and protocol not in OTLP_EXPORTERS:
        raise ValueError(f"the OTLP protocol {protocol!r} is not supported: use {' or '.join(OTLP_EXPORTERS)}")
    return [OTLP_EXPORTERS[protocol] if name == "otlp" else name for name in names if name not in ("", "none")]


def _install_provider(names: list[str], *, agent: str, replica: str) -> Any:
    with needs_extra("otel"):
        from opentelemetry import trace
        from opentelemetry.sdk.resources import OTELResourceDetector, Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor

    exporters = [_load_exporter(name) for name in names]
    defaults = Resource.create({"service.name": agent, "service.instance.id": replica})
    provider = TracerProvider(resource=defaults.merge(OTELResourceDetector().detect()), shutdown_on_exit=False)
    for exporter in exporters:
        provider.add_span_processor(BatchSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return provider


def _load_exporter(name: str) -> Any:
    for entry_point in entry_points(group="opentelemetry_traces_exporter", name=name):
        return entry_point.load()()
    package = f"opentelemetry-exporter-{name.replace('_', '-')}"
    advice = f"run pip install {package}" if name in OTLP_EXPORTERS.values() else "check OTEL_TRACES_EXPORTER"
    raise LookupError(f"no exporter {name!r} is installed: {advice}")

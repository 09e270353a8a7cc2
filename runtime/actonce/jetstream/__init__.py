"""NATS JetStream as a source of tasks and a sink. Needs the extra `nats`. See runtime/docs/operations/cells.md."""

from actonce.core.extras import needs_extra

with needs_extra("nats"):
    from actonce.jetstream.sink import JetStreamSink
    from actonce.jetstream.source import JetStreamSource

__all__ = ["JetStreamSink", "JetStreamSource"]

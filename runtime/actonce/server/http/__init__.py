"""The HTTP API on the port of a replica: tasks, memory, control, webhooks and metrics."""

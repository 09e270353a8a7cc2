"""Agent turns over HTTP, on three guarded replicas and on a Restate cluster: at full speed, and during a fault."""
